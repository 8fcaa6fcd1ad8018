"""Reads ``expect``, the healthy HTTP status codes of a check.

A list with a text has one item for each code or range, as in ``["200-299", 503]``. A list of only
numbers has pairs of lowest and highest, as in ``[200, 299]``.
"""

import re
from collections.abc import Sequence
from itertools import batched, chain

from dnslb.config.syntax.errors import describe_value
from dnslb.config.syntax.flag_types import ValueKind
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import InvalidValue

_RANGE_RE = re.compile(r"([1-5][0-9]{2})(?: *[-–] *([1-5][0-9]{2}))?")
_CLASS_RE = re.compile(r"([1-5])xx", re.IGNORECASE)
_TEXT_SHOWN_LENGTH_MAX = 80
_OTHER_CHECKS_HINT = "A tcp:// or tls:// check takes expect-text"
_EXPECTED_LIST = 'expected a list of status codes and ranges, such as ["200-299", 503]'
_EXPECTED_ITEM = 'a status code from 100 to 599, or a range such as "200-299"'


def _parse_range(text: str) -> tuple[int, int]:
    if match := _CLASS_RE.fullmatch(text):
        return int(f"{match[1]}00"), int(f"{match[1]}99")
    if (match := _RANGE_RE.fullmatch(text)) and match[1] <= (match[2] or match[1]):
        return int(match[1]), int(match[2] or match[1])
    raise ValueError


STATUS_RANGE: ValueKind[tuple[int, int]] = ValueKind("N", _EXPECTED_ITEM, _parse_range, (int, str))


def describe_mistyped_expect(value: object) -> str:
    """Return the error for a value that is no list, or is a text of another kind; otherwise ""."""
    if type(value) is int:
        code = value if 100 <= value <= 599 else 200
        return f'{_EXPECTED_LIST}; for {code} alone, write ["{code}"]'
    text = value[0] if isinstance(value, list) and len(value) == 1 else value
    if not isinstance(text, str):
        return ""
    if _RANGE_RE.fullmatch(text) or _CLASS_RE.fullmatch(text):
        # A mail or FTP server's greeting begins with such a number too.
        advice = f"write expect = {toml_value([text])}. {_OTHER_CHECKS_HINT}"
        return "" if isinstance(value, list) else f"{_EXPECTED_LIST}; {advice}"
    if re.fullmatch(r"[0-9x, -]*", text):
        return f"{_EXPECTED_LIST}, with one item for each"
    is_shown = text.isprintable() and len(text) <= _TEXT_SHOWN_LENGTH_MAX
    return (
        f"{_EXPECTED_LIST}; to require text in an HTTP response, write body = "
        f"{toml_value(text if is_shown else 'TEXT')}. {_OTHER_CHECKS_HINT}"
    )


def to_status_ranges(items: Sequence[tuple[int, int]], raw_value: object) -> tuple[int, ...]:
    """Return the value of `Monitor.expect` for the parsed ``items`` of ``raw_value``."""
    if isinstance(raw_value, list) and any(isinstance(item, str) for item in raw_value):
        return tuple(chain.from_iterable(items))
    codes = tuple(low for low, _ in items)
    pairs = list(batched(codes, 2, strict=False))
    if not pairs or any(len(pair) < 2 or pair[0] > pair[1] for pair in pairs):
        raise InvalidValue(
            "expected pairs of lowest and highest status code, such as [200, 299], or a list with "
            f'a range in quotes, such as ["200-299", 401], {describe_value(raw_value)}'
        )
    for low, high in pairs:
        # Whoever lists one server error rarely means to accept the others too.
        if low < 500 <= high < 599:
            raise InvalidValue(
                f"the pair {low}, {high} is a range, so it would accept every error up to {high}; "
                f'for these two codes, write ["{low}", "{high}"], and for the range, '
                f'["{low}-{high}"]'
            )
    return codes
