"""Parsing of site names. A site is a group of endpoints that can fail or be drained together."""

import re
from functools import lru_cache

from dnslb.errors import InvalidValue

_SELECTOR_PREFIX = "site:"
_SITE_NAME_RE = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}")


@lru_cache(maxsize=1024)
def to_site(text: str) -> str:
    """Return ``text`` as a lower-case site name, or raise `InvalidValue`."""
    site = text.strip().lower()
    if not _SITE_NAME_RE.fullmatch(site):
        raise InvalidValue(
            "invalid site name: expected at most 63 letters, digits, dots, hyphens and "
            "underscores, such as fra or eu-west-1a"
        )
    return site


def site_selector(site: str) -> str:
    """Return the selector by which operator commands refer to a site, such as ``site:fra``."""
    return f"{_SELECTOR_PREFIX}{site}"


def site_in(selector: str) -> str | None:
    """Return the site name in a selector such as ``site:fra``, or None for any other text.

    Raises `InvalidValue` if the site name is invalid.
    """
    selector = selector.strip()
    if selector[: len(_SELECTOR_PREFIX)].lower() != _SELECTOR_PREFIX:
        return None
    return to_site(selector[len(_SELECTOR_PREFIX) :])
