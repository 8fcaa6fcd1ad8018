"""Options of http and https checks: method, headers, expected body and TLS verification."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal

from dnslb.errors import InvalidValue, require_one_of
from dnslb.model.fingerprint import fingerprint_fields
from dnslb.model.redaction import header_secrets

type Method = Literal["GET", "HEAD", "OPTIONS", "POST"]
METHODS: tuple[Method, ...] = ("GET", "HEAD", "OPTIONS", "POST")
REGEX_PREFIX = "regex:"
"""The prefix that marks ``body`` as a regular expression."""
BODY_LENGTH_MAX = 1000
HEADERS_MAX = 50
type ClientCertificate = tuple[str, str]
"""The paths of a client certificate and its key, on the machine that runs the check."""
AGENT_CERTIFICATE: ClientCertificate = ("", "")
"""Stands for the client certificate on a remote agent's own command line.

Agents never receive paths, so that an upstream cannot make them present any key that they can read.
"""
_HEADER_NAME_PATTERN = re.compile(r"[A-Za-z0-9!#$%&'*+^_`|~-]{1,100}")
"""An RFC 9110 header name, but without dots, which would create a nested table in TOML."""
_HEADER_VALUE_PATTERN = re.compile(r"[\x20-\x7e]{0,4096}")
_FRAMING_HEADERS = ("connection", "content-length", "transfer-encoding", "upgrade", "te", "trailer")
_RESERVED_HEADERS = {
    "host": "use host-header instead",
    **dict.fromkeys(_FRAMING_HEADERS, "dnslb sets it automatically"),
}


@dataclass(frozen=True, slots=True)
class SourcedValue:
    """A possibly secret value together with its origin, such as a file path.

    Only ``source`` is displayed and included in digests.
    """

    source: str
    value: str = field(repr=False)

    def fingerprint(self) -> str:
        """Return the text that digests hash, without the value, which may be a secret."""
        return fingerprint_fields("Sourced", {"source": self.source})


def secret_header_texts(headers: Iterable[tuple[str, SourcedValue]]) -> set[str]:
    """Return the secrets in headers that came from ``env:``, ``file:`` or credentials."""
    values = (header.value for _, header in headers if header.source != header.value)
    return {text for value in values for text in header_secrets(value) if text}


@dataclass(frozen=True, slots=True)
class HttpOptions:
    """The request and response options of an http or https check."""

    method: Method = "GET"
    headers: tuple[tuple[str, SourcedValue], ...] = ()
    body: str = ""
    """Text that the response body must contain, or a regex prefixed with `REGEX_PREFIX`.
    """
    ca: SourcedValue | None = None
    """PEM certificates to trust instead of the system's CAs."""
    server_name: str | None = None
    """The name that the server's certificate must match; None uses the Host header."""
    client_certificate: ClientCertificate | None = None
    """The certificate to present to servers that require mutual TLS."""
    confines_credentials: bool = False
    """Whether redirects are followed only to the check's own port, 80 and 443.

    It is not part of the monitor's id or fingerprint, which are stored.
    """

    def __post_init__(self) -> None:
        require_one_of("method", self.method, METHODS)
        if len(self.headers) > HEADERS_MAX:
            raise InvalidValue(f"too many headers: the limit is {HEADERS_MAX}")
        names = [name.lower() for name, _ in self.headers]
        if len(set(names)) < len(names):
            raise InvalidValue("a header is listed twice")
        for name, value in self.headers:
            if not _HEADER_NAME_PATTERN.fullmatch(name):
                raise InvalidValue(f"{name[:80]!r} is not a valid header name")
            if (reason := _RESERVED_HEADERS.get(name.lower())) is not None:
                raise InvalidValue(f"the header {name} cannot be set here: {reason}")
            if not _HEADER_VALUE_PATTERN.fullmatch(value.value):
                raise InvalidValue(
                    f"the value of the header {name} must be printable ASCII, at most 4096 "
                    "characters"
                )
        if len(self.body) > BODY_LENGTH_MAX:
            raise InvalidValue(f"body has more than {BODY_LENGTH_MAX} characters")
        if self.body and self.method == "HEAD":
            raise InvalidValue(
                "body cannot be used with method HEAD, because a HEAD response has no body to match"
            )
        if (expression := self.body_regex) is not None:
            if not expression:
                raise InvalidValue(f"the regular expression after {REGEX_PREFIX} is empty")
            try:
                re.compile(expression)
            except (re.error, OverflowError, RecursionError) as error:
                raise InvalidValue(f"invalid regular expression: {error}") from error

    def fingerprint(self) -> str:
        """Return the text that digests hash; see `dnslb.model.fingerprint`."""
        fields: dict[str, object] = {
            "method": self.method,
            "headers": self.headers,
            "body": self.body,
            "ca": self.ca,
            "server_name": self.server_name,
        }
        if self.client_certificate is not None:
            fields["client_certificate"] = self.client_certificate
        return fingerprint_fields("HttpOptions", fields)

    @property
    def text(self) -> str:
        """The literal text that the response body must contain; "" if none is configured."""
        return "" if self.body.startswith(REGEX_PREFIX) else self.body

    @property
    def body_regex(self) -> str | None:
        """The regular expression to search for in the response body; None if none is configured."""
        is_regex = self.body.startswith(REGEX_PREFIX)
        return self.body.removeprefix(REGEX_PREFIX) if is_regex else None


DEFAULT_HTTP_OPTIONS = HttpOptions()
