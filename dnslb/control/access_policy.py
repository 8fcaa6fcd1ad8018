"""Decides which control API requests a client may make, by the roles in its certificate. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_address

from dnslb.api.version import PREFIX
from dnslb.control.request_parsing import parse_cluster_command
from dnslb.net.http.messages import ServerRequest
from dnslb.net.listeners import PeerIdentity

OPERATOR_ROLE = "operator"
READ_ROLES = frozenset((OPERATOR_ROLE, "viewer", "member"))
READ_ONLY_RAFT_COMMANDS = frozenset(
    (
        *("applied_index", "get_configuration", "last_contact", "last_index", "leader"),
        *("state", "stats", "verify_leader"),
    )
)


class AccessDenied(Exception):
    """The client is not authorized to make this request (HTTP 403).

    ``kind`` and ``details`` are added to the error response.
    """

    def __init__(self, message: str, kind: str = "denied", **details: str) -> None:
        super().__init__(message)
        self.kind = kind
        self.details: Mapping[str, str] = details


@dataclass(frozen=True, slots=True)
class AccessPolicy:
    """Authorizes requests on a network port by the roles in the client's certificate.

    Any request that is not known to be read-only requires the operator role. No role implies
    another. The control socket does not use this class; its file mode controls access.
    """

    socket_path: str
    """Path of the control socket, which error messages point to."""
    allows_plaintext: bool = False
    """Whether to serve remote clients without TLS (``--raft-insecure``)."""

    def authorize(self, request: ServerRequest) -> None:
        """Raise `AccessDenied` if the client may not make this request, or `Malformed` if it cannot
        be parsed.
        """
        is_write = not is_read_only(request)
        if request.peer.certificate_names is None:
            self._check_plaintext(request.peer, is_write)
        else:
            _check_roles(request.peer, request.peer.certificate_names.roles, is_write)

    def _check_plaintext(self, peer: PeerIdentity, is_write: bool) -> None:
        if not (self.allows_plaintext or _is_loopback(peer)):
            raise AccessDenied(
                "this member has no TLS certificate, so it accepts only local clients. Run "
                "the command on its host. For remote access, create certificates with dnslb pki "
                "init, and set --raft-ca, --raft-crt and --raft-key on all members"
            )
        if is_write:
            raise AccessDenied(
                "without TLS, this port is read-only: send commands through the control "
                f"socket {self.socket_path} on the member's host",
                "control-socket",
                socket=self.socket_path,
            )


def _check_roles(peer: PeerIdentity, roles: frozenset[str], is_write: bool) -> None:
    if roles & (READ_ROLES if not is_write else {OPERATOR_ROLE}):
        return
    role_text = f"role {', '.join(sorted(roles))}" if roles else "no role"
    role_hint = OPERATOR_ROLE if is_write else f"viewer or {OPERATOR_ROLE}"
    access = "has read-only access" if roles & READ_ROLES else "has no access"
    raise AccessDenied(
        f"{peer} {access}: its certificate has {role_text}, but this request requires {role_hint}. "
        f"Issue such a certificate with: dnslb pki issue NAME --role {role_hint.split()[0]}"
    )


def is_read_only(request: ServerRequest) -> bool:
    """Return whether the request is read-only. Raises `Malformed` for an invalid Raft command."""
    if request.method in ("GET", "HEAD"):
        return True
    if (request.method, request.path) == ("POST", f"{PREFIX}/preview"):
        return True
    if (request.method, request.path) != ("POST", f"{PREFIX}/raft"):
        return False
    return parse_cluster_command(request.body, "").name in READ_ONLY_RAFT_COMMANDS


def _is_loopback(peer: PeerIdentity) -> bool:
    return peer.address is not None and ip_address(peer.address[0].split("%")[0]).is_loopback
