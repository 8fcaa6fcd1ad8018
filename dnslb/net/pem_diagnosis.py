"""Locates truncated or badly concatenated blocks in a PEM file; OpenSSL reports only "PEM lib"."""

import re

_PEM_BOUNDARY_PATTERN = re.compile(rb"-----(BEGIN|END) ([A-Z0-9 ]+)-----")


def describe_broken_block(content: bytes, *, allow_inline_begin: bool = False) -> str | None:
    """Describe the first broken PEM block as ``line 12: ...``, or return None if all are intact.

    Set ``allow_inline_begin`` if the consumer accepts a BEGIN marker in the middle of a line.
    """
    open_block: tuple[int, str] | None = None
    for match in _PEM_BOUNDARY_PATTERN.finditer(content):
        line_number = content.count(b"\n", 0, match.start()) + 1
        label = match[2].decode().lower()
        if match[1] == b"END":
            open_block = None
            continue
        if open_block is not None:
            break
        open_block = line_number, label
        starts_line = match.start() == 0 or content[match.start() - 1 : match.start()] in b"\r\n"
        if not (starts_line or allow_inline_begin):
            return f"line {line_number}: the {label} must begin on a new line"
    if open_block is None:
        return None
    return f"line {open_block[0]}: the {open_block[1]} that begins here has no END line"
