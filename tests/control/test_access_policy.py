"""Which requests each role may make over the network."""

from __future__ import annotations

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

SOCKET = "/run/dnslb/here.sock"
PORT = AccessPolicy(SOCKET)
HERE = PeerIdentity(address=("127.0.0.1", 9))
AWAY = PeerIdentity(address=("192.0.2.9", 9))
STATUS = ("GET", "/v1/status", b"")
SYNC = ("POST", "/v1/commands", b'{"kind":"sync"}')
LEADER = ("POST", "/v1/raft", b'{"command":"leader"}')
REMOVE = ("POST", "/v1/raft", b'{"command":"remove_server","arguments":["a","0"]}')
Asked = tuple[str, str, bytes]


def request(asked: Asked, peer: PeerIdentity) -> ServerRequest:
    method, path, body = asked
    return ServerRequest(method, path, body=body, peer=peer)


def having(*roles: str) -> PeerIdentity:
    uris = tuple(f"urn:dnslb:role:{role}" for role in roles)
    return PeerIdentity(("192.0.2.9", 9), certificate=CertificateNames("alice", (), uris))


def denial(asked: Asked, peer: PeerIdentity, port: AccessPolicy = PORT) -> AccessDenied:
    with pytest.raises(AccessDenied) as denied:
        port.check(request(asked, peer))
    return denied.value


@pytest.mark.parametrize(
    ("roles", "looks", "steers"),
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
    roles: tuple[str, ...], looks: bool, steers: bool
) -> None:
    for asked, allowed in ((STATUS, looks), (LEADER, looks), (SYNC, steers), (REMOVE, steers)):
        if allowed:
            PORT.check(request(asked, having(*roles)))
        else:
            assert denial(asked, having(*roles)).kind == "denied"


def test_denial_names_actual_and_required_role() -> None:
    assert str(denial(SYNC, having("viewer"))) == (
        "'alice' at 192.0.2.9:9 has read-only access: its certificate has role viewer, but this "
        "request requires operator. Issue such a certificate with: "
        "dnslb pki issue NAME --role operator"
    )
    assert str(denial(STATUS, having("agent"))) == (
        "'alice' at 192.0.2.9:9 has no access: its certificate has role agent, but this "
        "request requires viewer or operator. Issue such a certificate with: "
        "dnslb pki issue NAME --role viewer"
    )
    assert "has no role, but" in str(denial(STATUS, having()))


def test_loopback_grants_no_extra_access_to_certificate() -> None:
    peer = PeerIdentity(
        ("127.0.0.1", 9), certificate=CertificateNames("a", (), ("urn:dnslb:role:agent",))
    )
    assert denial(STATUS, peer).kind == "denied"


@pytest.mark.parametrize("host", ["127.0.0.1", "127.9.9.9", "::1"])
def test_without_tls_local_clients_have_read_only_access(host: str) -> None:
    peer = PeerIdentity((host, 9))
    PORT.check(request(STATUS, peer))
    PORT.check(request(LEADER, peer))
    for asked in (SYNC, REMOVE):
        denied = denial(asked, peer)
        assert (denied.kind, denied.more) == ("control-socket", {"socket": SOCKET})
        assert f"send commands through the control socket {SOCKET}" in str(denied)


@pytest.mark.parametrize(
    "peer", [AWAY, PeerIdentity(("fe80::1%eth0", 9)), PeerIdentity(("10.0.0.1", 9)), PeerIdentity()]
)
def test_without_tls_remote_clients_are_denied(peer: PeerIdentity) -> None:
    for asked in (STATUS, LEADER, SYNC):
        denied = denial(asked, peer)
        assert (denied.kind, denied.more) == ("denied", {})
        assert "has no TLS certificate, so it accepts only local clients" in str(denied)


def test_insecure_mode_grants_remote_clients_read_only_access() -> None:
    port = AccessPolicy(SOCKET, insecure=True)
    port.check(request(STATUS, AWAY))
    assert denial(SYNC, AWAY, port).kind == "control-socket"
    assert denial(STATUS, having("agent"), port).kind == "denied"


# ------------------------------------------------------------------------- questions and commands


def test_every_raft_command_is_classified_as_read_or_write() -> None:
    assert set(COMMANDS) - READ_ONLY_RAFT_COMMANDS == {
        *("add_nonvoter", "add_voter", "apply_log", "await", "barrier", "demote_voter", "forget"),
        *("leadership_transfer", "leadership_transfer_to_server", "remove_server"),
        *("shutdown", "snapshot"),
    }
    assert set(COMMANDS) >= READ_ONLY_RAFT_COMMANDS


@pytest.mark.parametrize(
    ("method", "path", "command", "question"),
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
    method: str, path: str, command: str, question: bool
) -> None:
    body = json.dumps({"command": command}).encode() if command else b""
    assert is_read_only(ServerRequest(method, path, body=body)) is question


@pytest.mark.parametrize("body", [b"", b"[]", b'{"command":1}', b'{"command":"stats","x":1}'])
def test_unparsable_raft_request_is_malformed(body: bytes) -> None:
    with pytest.raises(Malformed):
        PORT.check(request(("POST", "/v1/raft", body), HERE))
