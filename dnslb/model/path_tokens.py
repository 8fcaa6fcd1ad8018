"""Finds the parts of an HTTP request's path that may be secret: tokens and parameters."""

import re

_PARAMETERS_RE = re.compile(r"([?;])")
"""The start of a query, or of a path parameter such as ``;jsessionid=``."""
TOKEN_LENGTH_MIN = 16


def split_parameters(path: str) -> tuple[str, str, str]:
    """Split a path at its first ``?`` or ``;``, as `str.partition` does."""
    parts = _PARAMETERS_RE.split(path, maxsplit=1)
    return (parts[0], parts[1], parts[2]) if len(parts) > 1 else (path, "", "")


def is_token(segment: str) -> bool:
    """Return whether a segment of a path looks random, unlike ``health-check-v2.php``."""
    if len(segment) < TOKEN_LENGTH_MIN:
        return False
    digit_count = sum(map(str.isdigit, segment))
    return digit_count >= 2 or (digit_count == 1 and segment != segment.lower())


def abbreviate_path(path: str) -> str:
    """Return an HTTP request's path with ``...`` for each token, and for its parameters."""
    location, separator, _ = split_parameters(path)
    shown = "/".join("..." if is_token(segment) else segment for segment in location.split("/"))
    return f"{shown}{separator}..." if separator else shown
