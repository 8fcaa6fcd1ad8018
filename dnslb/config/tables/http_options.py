"""Parses the headers, credentials and CA file of HTTP health checks and webhooks."""

import re
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any
lazy import ssl

from dnslb.config.syntax.flag_types import SensitiveValueError, ValueKind, table_of
from dnslb.config.syntax.value_parsing import (
    Secret,
    is_world_readable,
    read_configured_file,
    read_secret,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.http_options import SourcedValue, secret_header_texts
from dnslb.net.pem_diagnosis import describe_broken_block
lazy from dnslb.net.trust import Trust, new_client_context

CA_BYTES_MAX = 256 * 1024
_SECRET_HEADERS = frozenset({"authorization", "proxy-authorization", "cookie"})
_PEM_CERT_RE = re.compile(rb"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def _parse_header(text: str) -> tuple[str, str]:
    name, separator, value = text.partition("=")
    if not separator:
        raise SensitiveValueError(f"expected {HEADERS_KIND.expected}")
    return name.strip(), value.strip()


HEADERS_KIND: ValueKind[Any] = table_of(
    "NAME=VALUE",
    'a table such as { Authorization = "env:TOKEN", X-Probe = "dnslb" }',
    _parse_header,
)


def read_headers(
    raw_headers: tuple[tuple[str, str], ...], environ: Mapping[str, str]
) -> tuple[tuple[str, SourcedValue], ...]:
    """Return the headers with their ``env:`` and ``file:`` references resolved.

    Raises `InvalidValue`, also for a credential header that is written in plain text.
    """
    headers = []
    for name, text in raw_headers:
        if text.startswith(("env:", "file:")):
            try:
                headers.append((name, SourcedValue(text, read_secret(text, environ).reveal())))
            except InvalidValue as error:
                raise InvalidValue(f"{name}: {error}") from error
        elif name.lower() in _SECRET_HEADERS:
            raise InvalidValue(
                f"the {name} header must not be written in plain text; use env:NAME or file:PATH"
            )
        else:
            headers.append((name, SourcedValue(text, text)))
    return tuple(headers)


LOGIN_KEYS = ("user", "password", "token")
"""The keys that are combined into the Authorization header."""
AUTHORIZATION_HEADER = "Authorization"


def authorization_header_value(
    user: str | None, password: Secret | None, token: Secret | None, environ: Mapping[str, str]
) -> str | None:
    """Return the Authorization header value for Basic (RFC 7617) or Bearer (RFC 6750) credentials.

    Returns None without credentials. Raises `InvalidValue` if they are incomplete or conflicting.
    """
    if token is not None:
        if user is not None or password is not None:
            advice = "use only one authentication method"
            raise InvalidValue(f"token cannot be combined with user and password; {advice}")
        text = token.reveal()
        # RFC 6750 allows no space in a token, so a value with one already includes its scheme.
        return text if " " in text else f"Bearer {text}"
    if user is None and password is None:
        return None
    if user is None or password is None:
        missing_key = "password" if user else "user"
        raise InvalidValue(f"user and password must be set together, but {missing_key} is missing")
    name = read_secret(user, environ).reveal()
    if ":" in name:
        raise InvalidValue("user must not contain a colon (HTTP Basic authentication, RFC 7617)")
    return f"Basic {b64encode(f'{name}:{password.reveal()}'.encode()).decode()}"


def secrets_in_headers(headers: Iterable[tuple[str, SourcedValue]]) -> set[Secret]:
    """Return the secrets in headers that came from ``env:``, ``file:`` or credentials."""
    return set(map(Secret, secret_header_texts(headers)))


def world_readable_files(headers: Iterable[tuple[str, SourcedValue]]) -> Iterator[Path]:
    """Yield the world-readable files among those that header values are read from."""
    for _, header_value in headers:
        if header_value.source.startswith("file:"):
            path = Path(header_value.source.removeprefix("file:"))
            if is_world_readable(path):
                yield path


def health_check_secrets(loadbalancers: Iterable[LoadBalancer]) -> set[Secret]:
    """Return the secrets in health check headers and passwords, which logs must not show."""
    http_options = {
        e.monitor.http for lb in loadbalancers for e in lb.configured_endpoints if e.monitor.http
    }
    passwords = {e.monitor.password for lb in loadbalancers for e in lb.configured_endpoints}
    secrets = secrets_in_headers({header for options in http_options for header in options.headers})
    return secrets | {Secret(password.value) for password in passwords if password is not None}


def read_ca(path: Path) -> tuple[SourcedValue, str | None]:
    """Read the certificates from a PEM file, dropping any other content.

    Also returns a warning if a certificate is incomplete. Raises `InvalidValue`.
    """
    content = read_configured_file(path, CA_BYTES_MAX, repr(str(path)))
    if len(content) > CA_BYTES_MAX:
        raise InvalidValue(f"{str(path)!r} is larger than {CA_BYTES_MAX} bytes")
    pem = b"\n".join(_PEM_CERT_RE.findall(content)).decode("ascii")
    if not pem:
        raise InvalidValue(f"{str(path)!r} contains no PEM certificate")
    try:
        new_client_context(Trust.OWN_CAS).load_verify_locations(cadata=pem)
    except ssl.SSLError as error:
        raise InvalidValue(f"{str(path)!r} contains a corrupt certificate") from error
    warning = describe_broken_block(content, allow_inline_begin=True)
    return SourcedValue(str(path), pem), warning and f"{str(path)!r}, {warning}, and is ignored"
