"""Reads a configuration file as text, for the TOML and YAML parsers."""

from dnslb.config.syntax.errors import read_error_text
from dnslb.errors import Problem
from dnslb.net.system.file_io_timeouts import read_file


def read_text_file(path: str, name: str, bytes_max: int) -> str | Problem:
    """Return the text of a file, or the error that prevents it, which calls the file ``name``."""
    try:
        content = read_file(path, bytes_max)
    except (OSError, ValueError) as error:
        reason = (error.strerror or error) if isinstance(error, OSError) else "invalid file name"
        return Problem(name, read_error_text(name, reason), is_self_contained=True)
    if len(content) > bytes_max:
        return Problem(name, f"is larger than {bytes_max // 1024 // 1024} MiB")
    if b"\0" in content:  # UTF-16 without a byte-order mark can be valid UTF-8.
        return Problem(name, "contains NUL bytes; save the file as UTF-8")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line_number = error.object.count(b"\n", 0, error.start) + 1
        return Problem(f"{name}:{line_number}", "invalid UTF-8; save the file as UTF-8")
