"""Finds strings in a text that may spell each of their characters with an escape. No I/O.

Every encoder escapes other characters, so the text is decoded instead of listing the encoders'
outputs. One pass decodes URL, HTML and backslash escapes in any mixture. The number of passes is
fixed, so the cost is linear in the length of the text.
"""

import html
import json
import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache

type Span = tuple[int, int]
"""The start and end of a part of a text, as in a slice."""

_NESTING_MAX = 3
_BYTE = r"(?:%|\\x)"
_HEX = "[0-9a-fA-F]"
_CONTINUATION = f"(?:{_BYTE}[89abAB]{_HEX})"
_ESCAPE = re.compile(
    rf"""
      {_BYTE} (?: [cdCD]{_HEX} {_CONTINUATION}  # UTF-8 of two to four bytes, or else one byte
                | [eE]{_HEX} {_CONTINUATION}{{2}}
                | [fF][0-4] {_CONTINUATION}{{3}}
                | {_HEX}{{2}} )
    | \\u[dD][89abAB]{_HEX}{{2}} \\u[dD][c-fC-F]{_HEX}{{2}}  # a surrogate pair
    | \\u{_HEX}{{4}}
    | \\U00 (?: 0{_HEX} | 10 ) {_HEX}{{4}}
    | \\ [\\/"'bfnrt]
    | & \#? [0-9a-zA-Z]{{1,32}} ;
    """,
    re.VERBOSE,
)


def decodings(text: str) -> Iterator[str]:
    """Yield ``text``, and what it becomes with each level of escapes that is decoded.

    A plus sign becomes a space in all of them, because a query string uses one for the other.
    """
    yield text.replace("+", " ")
    for _ in range(_NESTING_MAX):
        decoded = _ESCAPE.sub(lambda match: _decode(match[0]), text)
        if decoded == text:
            return
        text = decoded
        yield text.replace("+", " ")


def find_in_decodings(text: str, find: Callable[[str], Iterable[Span]]) -> list[Span]:
    """Call ``find`` on each of the `decodings`, and return its results as spans of ``text``."""
    spans: list[Span] = []
    for level in reversed(list(decodings(text))):
        spans = [*_spans_before_decoding(level, spans), *find(level)]
    return sorted(spans)


def _spans_before_decoding(text: str, spans: list[Span]) -> list[Span]:
    """Convert spans of the next decoding of ``text`` to spans of ``text`` itself."""
    if not spans:
        return []
    decoded_starts = []
    shifts = [0]
    for match in _ESCAPE.finditer(text):
        decoded_starts.append(match.start() - shifts[-1])
        shifts.append(shifts[-1] + len(match[0]) - len(_decode(match[0])))

    def convert(position: int) -> int:
        return position + shifts[bisect_left(decoded_starts, position)]

    return [(convert(start), convert(end)) for start, end in spans]


@lru_cache(maxsize=1024)
def _decode(escape: str) -> str:
    """Return the character that an escape stands for, or the escape itself if it is invalid."""
    if escape.startswith("&"):
        char = html.unescape(escape)
    elif escape.startswith(("%", r"\x")):
        data = bytes.fromhex(re.sub(_BYTE, "", escape))
        char = data.decode("latin-1" if len(data) == 1 else "utf-8", errors="replace")
    elif escape.startswith(r"\U"):
        char = escape.encode().decode("unicode_escape")
    elif escape == r"\'":
        char = "'"
    else:
        char = json.loads(f'"{escape}"')
    return char if len(char) == 1 else escape
