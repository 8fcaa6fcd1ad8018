"""Shows what to write if ``expect`` has text or a single status code instead of ranges."""

import re

from dnslb.config.syntax.toml_values import toml_value

_STATUS_RE = re.compile(r"([1-5][0-9]{2})(?: *- *([1-5][0-9]{2}))?")
_STATUS_CLASS_RE = re.compile(r"([1-5])xx", re.IGNORECASE)
_TEXT_SHOWN_LENGTH_MAX = 80
_OTHER_CHECKS_HINT = "A tcp:// or tls:// check takes expect-text"
_EXPECTED_RANGE = "expected a range of status codes, such as [200, 299]"


def describe_mistyped_expect(value: object) -> str:
    """Return the error for a value of ``expect`` that is one number or one text; otherwise ""."""
    if type(value) is int:
        code = value if 100 <= value <= 599 else 200
        return f"{_EXPECTED_RANGE}; for {code} alone, write [{code}, {code}]"
    text = value[0] if isinstance(value, list) and len(value) == 1 else value
    if not isinstance(text, str):
        return ""
    if match := _STATUS_RE.fullmatch(text):
        # A mail or FTP server's greeting begins with such a number too.
        return (
            f"{_EXPECTED_RANGE}; write expect = [{match[1]}, {match[2] or match[1]}]. "
            f"{_OTHER_CHECKS_HINT}"
        )
    if match := _STATUS_CLASS_RE.fullmatch(text):
        return f"{_EXPECTED_RANGE}; write expect = [{match[1]}00, {match[1]}99]"
    if re.fullmatch(r"[0-9x, -]*", text):
        return f"{_EXPECTED_RANGE}, without quotation marks"
    is_shown = text.isprintable() and len(text) <= _TEXT_SHOWN_LENGTH_MAX
    return (
        f"{_EXPECTED_RANGE}; to require text in an HTTP response, write body = "
        f"{toml_value(text if is_shown else 'TEXT')}. {_OTHER_CHECKS_HINT}"
    )
