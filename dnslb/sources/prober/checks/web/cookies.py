"""The cookies of one health check's redirects (RFC 6265). No I/O.

Some sites set a cookie and redirect until the client returns it. Cookies never outlive a check, so
every check starts as a new client.

`http.cookiejar` predates RFC 6265, and drops cookies that browsers keep, such as those with
``Version="1"``, an empty ``Domain`` or a localised month in ``Expires``. A working website would
then fail on all its servers with a redirect loop.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from dnslb.model.checks.response_origin import parse_http_date
from dnslb.net.clock import wall_s

COOKIES_MAX = 50
COOKIE_BYTES_MAX = 4096
"""The number and size of cookies that RFC 6265 6.1 requires a client to support.

Additional or larger cookies are ignored.
"""

_CONTROL_CHARS = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_EXPIRED_MAX_AGE_PATTERN = re.compile(r"-[0-9]+|0+")


class Cookie(NamedTuple):
    """A stored cookie. Its text is in Latin-1, which preserves the bytes that the server sent."""

    name: str
    domain: str
    path: str
    value: str
    includes_subdomains: bool
    is_secure: bool


def store_cookies(
    jar: tuple[Cookie, ...], set_cookie_values: Iterable[str], host: str, target: str
) -> tuple[Cookie, ...]:
    """Return ``jar`` updated with the Set-Cookie values of the response from ``host``."""
    cookies_by_key = {cookie[:3]: cookie for cookie in jar}
    for line in set_cookie_values:
        pair, *attribute_texts = line.split(";")
        name, separator, value = (part.strip(" \t") for part in pair.partition("="))
        if not name or not separator or len(pair) > COOKIE_BYTES_MAX or _CONTROL_CHARS.search(pair):
            continue
        attribute_parts = (attribute.partition("=") for attribute in attribute_texts)
        attributes = {key.strip().lower(): text.strip() for key, _, text in attribute_parts}
        domain = attributes.get("domain", "").removeprefix(".").lower()
        if domain and not _is_within(host, domain):
            continue
        path = attributes.get("path", "")
        if not path.startswith("/"):
            path = target.partition("?")[0].rpartition("/")[0] or "/"
        cookie = Cookie(name, domain or host, path, value, bool(domain), "secure" in attributes)
        if _has_expired(attributes):
            cookies_by_key.pop(cookie[:3], None)
        elif cookie[:3] in cookies_by_key or len(cookies_by_key) < COOKIES_MAX:
            cookies_by_key[cookie[:3]] = cookie
    return tuple(cookies_by_key.values())


def cookie_header(jar: Iterable[Cookie], host: str, target: str, *, is_https: bool) -> str:
    """Return the Cookie header value for a request; "" if no cookie applies."""
    path = target.partition("?")[0]
    return "; ".join(
        f"{cookie.name}={cookie.value}"
        for cookie in sorted(jar, key=lambda cookie: -len(cookie.path))
        if host == cookie.domain or (cookie.includes_subdomains and _is_within(host, cookie.domain))
        if path == cookie.path or path.startswith(cookie.path.removesuffix("/") + "/")
        if is_https or not cookie.is_secure
    )


def _is_within(host: str, domain: str) -> bool:
    return host == domain or host.endswith(f".{domain}")


def _has_expired(attributes: dict[str, str]) -> bool:
    if "max-age" in attributes:
        return _EXPIRED_MAX_AGE_PATTERN.fullmatch(attributes["max-age"]) is not None
    expiry = parse_http_date(attributes.get("expires", ""))
    return expiry is not None and expiry <= wall_s()
