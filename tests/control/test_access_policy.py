"""Which requests each role may make over the network."""

import json

import pytest

from dnslb.api.codec import Malformed
from dnslb.control.access_policy import (
    READ_ONLY_RAFT_COMMANDS,
    AccessDenied,
    AccessPolicy,
    is_read_only,
)
from dnslb.net.http.messages import ServerRequest
from dnslb.net.listeners import PeerIdentity
from dnslb.net.tls import CertificateNames
from dnslbctl.usage.raft_usage import COMMANDS

SOCKET_PATH = "/run/dnslb/here.sock"
PORT = AccessPolicy(SOCKET_PATH)
LOCAL_PEER = PeerIdentity(address=("127.0.0.1", 9))
REMOTE_PEER = PeerIdentity(address=("192.0.2.9", 9))
STATUS = ("GET", "/v1/status", b"")
SYNC_REQUEST = ("POST", "/v1/commands", b'{"kind":"sync"}')
LEADER_REQUEST = ("POST", "/v1/raft", b'{"command":"leader"}')
REMOVE_REQUEST = ("POST", "/v1/raft", b'{"command":"remove_server","arguments":["a","0"]}')
type RequestSpec = tuple[str, str, bytes]


def request(spec: RequestSpec, peer: PeerIdentity) -> ServerRequest:
    method, path, body = spec
    return ServerRequest(method, path, body=body, peer=peer)


def peer_with_roles(*roles: str) -> PeerIdentity:
    uris = tuple(f"urn:dnslb:role:{role}" for role in roles)
    return PeerIdentity(("192.0.2.9", 9), certificate_names=CertificateNames("alice", (), uris))


def expect_denied(
    spec: RequestSpec, peer: PeerIdentity, policy: AccessPolicy = PORT
) -> AccessDenied:
    with pytest.raises(AccessDenied) as exc_info:
        policy.authorize(request(spec, peer))
    return exc_info.value


@pytest.mark.parametrize(
    ("roles", "can_read", "can_write"),
    [
        (("operator",), True, True),
        (("viewer",), True, False),
        (("member",), True, False),
        (("agent",), False, False),
        ((), False, False),
        (("Operator",), False, False),
        (("admin", "agent"), False, False),
        (("agent", "operator"), True, True),
        (("member", "viewer"), True, False),
    ],
)
def test_role_determines_read_and_write_access(
    roles: tuple[str, ...], can_read: bool, can_write: bool
) -> None:
    for spec, is_allowed in (
        (STATUS, can_read),
        (LEADER_REQUEST, can_read),
        (SYNC_REQUEST, can_write),
        (REMOVE_REQUEST, can_write),
    ):
        if is_allowed:
            PORT.authorize(request(spec, peer_with_roles(*roles)))
        else:
            assert expect_denied(spec, peer_with_roles(*roles)).kind == "denied"


def test_denial_names_actual_and_required_role() -> None:
    assert str(expect_denied(SYNC_REQUEST, peer_with_roles("viewer"))) == (
        "'alice' at 192.0.2.9:9 has read-only access: its certificate has role viewer, but this "
        "request requires operator. Issue such a certificate with: "
        "dnslb pki issue NAME --role operator"
    )
    assert str(expect_denied(STATUS, peer_with_roles("agent"))) == (
        "'alice' at 192.0.2.9:9 has no access: its certificate has role agent, but this "
        "request requires viewer or operator. Issue such a certificate with: "
        "dnslb pki issue NAME --role viewer"
    )
    assert "has no role, but" in str(expect_denied(STATUS, peer_with_roles()))


def test_loopback_grants_no_extra_access_to_certificate() -> None:
    peer = PeerIdentity(
        ("127.0.0.1", 9), certificate_names=CertificateNames("a", (), ("urn:dnslb:role:agent",))
    )
    assert expect_denied(STATUS, peer).kind == "denied"


@pytest.mark.parametrize("host", ["127.0.0.1", "127.9.9.9", "::1"])
def test_without_tls_local_clients_have_read_only_access(host: str) -> None:
    peer = PeerIdentity((host, 9))
    PORT.authorize(request(STATUS, peer))
    PORT.authorize(request(LEADER_REQUEST, peer))
    for spec in (SYNC_REQUEST, REMOVE_REQUEST):
        error = expect_denied(spec, peer)
        assert (error.kind, error.details) == ("control-socket", {"socket": SOCKET_PATH})
        assert f"send commands through the control socket {SOCKET_PATH}" in str(error)


@pytest.mark.parametrize(
    "peer",
    [REMOTE_PEER, PeerIdentity(("fe80::1%eth0", 9)), PeerIdentity(("10.0.0.1", 9)), PeerIdentity()],
)
def test_without_tls_remote_clients_are_denied(peer: PeerIdentity) -> None:
    for spec in (STATUS, LEADER_REQUEST, SYNC_REQUEST):
        error = expect_denied(spec, peer)
        assert (error.kind, error.details) == ("denied", {})
        assert "has no TLS certificate, so it accepts only local clients" in str(error)


def test_insecure_mode_grants_remote_clients_read_only_access() -> None:
    policy = AccessPolicy(SOCKET_PATH, allows_plaintext=True)
    policy.authorize(request(STATUS, REMOTE_PEER))
    assert expect_denied(SYNC_REQUEST, REMOTE_PEER, policy).kind == "control-socket"
    assert expect_denied(STATUS, peer_with_roles("agent"), policy).kind == "denied"


# ------------------------------------------------------------------------- questions and commands


def test_every_raft_command_is_classified_as_read_or_write() -> None:
    assert set(COMMANDS) - READ_ONLY_RAFT_COMMANDS == {
        *("add_nonvoter", "add_voter", "apply_log", "await", "barrier", "demote_voter", "forget"),
        *("leadership_transfer", "leadership_transfer_to_server", "remove_server"),
        *("shutdown", "snapshot"),
    }
    assert set(COMMANDS) >= READ_ONLY_RAFT_COMMANDS


@pytest.mark.parametrize(
    ("method", "path", "command", "expects_read_only"),
    [
        ("GET", "/v1/anything", "", True),
        ("HEAD", "/v1/status", "", True),
        ("POST", "/v1/raft", "stats", True),
        ("POST", "/v1/raft", "STATS", False),
        ("POST", "/v1/raft", "unheard_of", False),
        ("POST", "/v1/raft/", "stats", False),
        ("POST", "/v1/%72aft", "stats", False),
        ("POST", "/v1/commands", "stats", False),
        ("POST", "/v1/preview", "", True),
        ("PUT", "/v1/preview", "", False),
        ("PUT", "/v1/raft", "stats", False),
        ("DELETE", "/v1/status", "", False),
        ("OPTIONS", "*", "", False),
    ],
)
def test_unrecognized_request_is_classified_as_write(
    method: str, path: str, command: str, expects_read_only: bool
) -> None:
    body = json.dumps({"command": command}).encode() if command else b""
    assert is_read_only(ServerRequest(method, path, body=body)) is expects_read_only


@pytest.mark.parametrize("body", [b"", b"[]", b'{"command":1}', b'{"command":"stats","x":1}'])
def test_unparsable_raft_request_is_malformed(body: bytes) -> None:
    with pytest.raises(Malformed):
        PORT.authorize(request(("POST", "/v1/raft", body), LOCAL_PEER))
