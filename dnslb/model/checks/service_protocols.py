"""The services whose protocol a TCP check can speak, such as ``redis://`` and ``smtp://``.

Such a monitor has the protocol ``tcp``, and names the service in a separate field. Stored overrides
and digests refer to it by its ``tcp://`` URL, and the Go healthagent only connects to it.
"""

from collections.abc import Mapping
from typing import Literal, get_args

TlsService = Literal["amqps", "imaps", "ldaps", "mqtts", "pop3s", "sips", "smtps"]
"""The services whose connections start with a TLS handshake."""
HalfCloseService = Literal["amqp", "mongodb", "rdp", "sip", "xmpp"]
"""The services whose check sends nothing, and waits for the server to close the connection too."""
Service = Literal[
    "ftp",
    "imap",
    "ldap",
    "mqtt",
    "mysql",
    "pop3",
    "postgres",
    "redis",
    "smtp",
    "ssh",
    HalfCloseService,
    TlsService,
]
SERVICES: tuple[Service, ...] = get_args(Service)
TLS_SERVICES: frozenset[Service] = frozenset(get_args(TlsService))
HALF_CLOSE_SERVICES: frozenset[Service] = frozenset(get_args(HalfCloseService))
SCRIPTABLE_SERVICES: frozenset[Service] = frozenset(
    {"ftp", "pop3", *HALF_CLOSE_SERVICES, *TLS_SERVICES}
)
"""The schemes that are a ``tcp`` check in a load balancer with ``send`` or ``expect-text``."""
Role = Literal["primary", "replica"]
ROLES: tuple[Role, ...] = get_args(Role)
SMTP_GREETING_TIMEOUT_S = 10.0
"""How long an SMTP check may wait for the greeting, even if its timeout is shorter.

Mail servers delay it on purpose to catch spam bots, Postfix's postscreen by 6 s.
"""

_SERVICE_BY_SCHEME: Mapping[str, Service] = {
    **{service: service for service in SERVICES},
    "postgresql": "postgres",
    "submission": "smtp",
}


def service_for_scheme(scheme: str) -> Service | None:
    """Return the service for a URL scheme, or None if dnslb does not speak its protocol."""
    return _SERVICE_BY_SCHEME.get(scheme.lower())


def service_of_url(url: str) -> Service | None:
    """Return the service that an endpoint URL names, as the operator wrote it."""
    return service_for_scheme(url.strip().partition("://")[0])
