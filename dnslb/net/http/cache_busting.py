"""The query parameter that makes each request of an HTTP check miss every cache.

The parameter is part of the check's path, so it needs no field in any wire format.
"""

from dnslb.model.checks.check_secrets import CACHE_BUSTER

_QUERY_SUFFIXES = (f"?{CACHE_BUSTER}", f"&{CACHE_BUSTER}")


def has_unique_query(path: str) -> bool:
    """Return whether ``path`` ends with the parameter that gets a new value in each request."""
    return path.endswith(_QUERY_SUFFIXES)


def with_unique_query(path: str) -> str:
    """Return ``path`` with the parameter that gets a new value in each request."""
    return path if has_unique_query(path) else f"{path}{'&' if '?' in path else '?'}{CACHE_BUSTER}"
