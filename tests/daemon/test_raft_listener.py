"""The Raft listener authenticates members by certificate, and operators by role."""

import logging
import os
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest
import trio
import trio.testing

from dnslb.cli.certificates.ca import CertificateAuthority, CertificateRequest, create_ca
from dnslb.cli.framework.certificate_roles_lifetimes import Role
from dnslb.config.config import RaftConfig
from dnslb.config.syntax.flag_types import Address
from dnslb.control.metrics.families import Counters
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.listeners.raft import RaftListener
from dnslb.net.clock import wall_s
from dnslb.net.http.messages import ServerRequest
from dnslb.net.listeners import ListenError, PeerIdentity, open_tcp_listeners
from dnslb.net.tls import TlsError, describe_handshake_error
from tests.daemon.raft_listener_harness import (
    STATUS_REQUEST,
    RaftListenerHarness,
    config,
    connect_tcp,
    dial_tls,
    ensure_tls_files,
    running_listener,
    send_request,
)
from tests.doubles.operations import make_status

RAFT_MAGIC_BYTES = b"\x00dnslb\x00\x01"
SYNC_REQUEST = b'POST /v1/commands HTTP/1.0\r\nHost: x\r\nContent-Length: 15\r\n\r\n{"kind":"sync"}'


@pytest.fixture(scope="module")
def pki_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("pki")
    create_ca(directory, 30, wall_s())
    return directory


def make_listener(raft_config: RaftConfig, name: str = "fra-1") -> RaftListener:
    return RaftListener(raft_config, name, Path("unused"), Counters())


@pytest.mark.slow
async def test_members_authenticate_each_other_by_certificate(pki_dir: Path) -> None:
    async with running_listener(config(ensure_tls_files(pki_dir, "fra-1"))) as raft_port:
        peer_listener = make_listener(config(ensure_tls_files(pki_dir, "fra-2")), "fra-2")
        await peer_listener.open()
        stream = await peer_listener.tls.with_tls(connect_tcp)(raft_port.address)
        await stream.send_all(RAFT_MAGIC_BYTES)
        assert await stream.receive_some() == RAFT_MAGIC_BYTES
        assert peer_listener.tls.verify_peer(stream, "fra-1") is None
        assert peer_listener.tls.verify_peer(stream, "fra-2") == (
            "the certificate is for member 'fra-1', not for 'fra-2'"
        )
        await trio.aclose_forcefully(stream)
        await peer_listener.aclose()
    assert raft_port.peer_verification_results == [
        ("the certificate is for member 'fra-2', not for 'fra-1'", None)
    ]


@pytest.mark.slow
async def test_certificate_without_member_role_is_not_accepted_as_member(pki_dir: Path) -> None:
    async with running_listener(config(ensure_tls_files(pki_dir, "fra-1"))) as raft_port:
        non_member_roles: tuple[Role, ...] = ("operator", "viewer", "agent")
        for role in non_member_roles:
            stream = await dial_tls(raft_port.address, ensure_tls_files(pki_dir, role, role))
            await stream.send_all(RAFT_MAGIC_BYTES)
            assert await stream.receive_some() == RAFT_MAGIC_BYTES
            await trio.aclose_forcefully(stream)
            assert all(
                reason and f"has role {role}, but the role member is" in reason
                for reason in raft_port.peer_verification_results[-1]
            )
    plaintext_stream, _ = trio.testing.memory_stream_pair()
    assert (
        raft_port.listener.tls.verify_peer(plaintext_stream, "fra-1")
        == "the connection does not use TLS"
    )


@pytest.mark.slow
async def test_api_access_follows_certificate_role(pki_dir: Path) -> None:
    async with running_listener(config(ensure_tls_files(pki_dir, "fra-1"))) as raft_port:
        cases: list[tuple[Role, bytes, bytes]] = [
            ("operator", b" 200 ", b" 200 "),
            ("viewer", b" 200 ", b" 403 "),
            ("member", b" 200 ", b" 403 "),
            ("agent", b" 403 ", b" 403 "),
        ]
        for role, read_status, write_status in cases:
            tls_paths = ensure_tls_files(pki_dir, role, role)
            for request, expected_status in (
                (STATUS_REQUEST, read_status),
                (SYNC_REQUEST, write_status),
            ):
                response = await send_request(await dial_tls(raft_port.address, tls_paths), request)
                assert expected_status in response.partition(b"\r\n")[0]
    assert [command.by for command, _ in raft_port.operations.commands] == ["operator"]


@pytest.mark.slow
async def test_certificate_from_unknown_ca_is_rejected_and_logged_once(
    pki_dir: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create_ca(tmp_path, 30, wall_s())
    foreign_paths = ensure_tls_files(tmp_path, "fra-2", ca=pki_dir / "ca.crt")
    async with running_listener(config(ensure_tls_files(pki_dir, "fra-1"))) as raft_port:
        for _ in range(3):
            stream = await dial_tls(raft_port.address, foreign_paths)
            with pytest.raises(trio.BrokenResourceError) as exc_info:
                await stream.receive_some()
            assert describe_handshake_error(exc_info.value) == (
                "the peer rejected our certificate, because it does not trust our CA"
            )
            await trio.aclose_forcefully(stream)
    assert raft_port.counters.refused_client_counts[("raft", "handshake_failed")] == 3
    messages = [
        record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING
    ]
    assert len(messages) == 1
    assert "the client's certificate comes from an unknown CA" in messages[0]


@pytest.mark.slow
async def test_renewed_certificate_is_used_for_new_connections(
    pki_dir: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create_ca(tmp_path, 30, wall_s())
    tls_paths = ensure_tls_files(tmp_path, "fra-1")
    assert tls_paths.crt is not None
    async with running_listener(config(tls_paths)) as raft_port:
        tls_paths.crt.write_text("half a f")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(assert_status_request_succeeds, raft_port)
        assert "not a PEM file" in str(raft_port.listener.tls.server_ctx.problem)
        assert caplog.records == [], "the alert is logged instead"
        tls_paths.crt.unlink()
        os.unlink(str(tls_paths.key))
        ensure_tls_files(tmp_path, "fra-1")
        await assert_status_request_succeeds(raft_port)
        assert raft_port.listener.tls.server_ctx.problem is None


async def assert_status_request_succeeds(raft_port: RaftListenerHarness) -> None:
    stream = await raft_port.listener.tls.with_tls(connect_tcp)(raft_port.address)
    assert b" 200 " in await send_request(stream, STATUS_REQUEST)


async def test_without_tls_api_is_local_and_read_only(caplog: pytest.LogCaptureFixture) -> None:
    async with running_listener(config()) as raft_port:
        stream = await raft_port.listener.tls.with_tls(connect_tcp)(raft_port.address)
        await stream.send_all(RAFT_MAGIC_BYTES)
        assert await stream.receive_some() == RAFT_MAGIC_BYTES
        await stream.aclose()
        assert b" 200 " in await send_request(await connect_tcp(raft_port.address), STATUS_REQUEST)
        response = await send_request(await connect_tcp(raft_port.address), SYNC_REQUEST)
        assert b'"kind":"control-socket","socket":"/run/dnslb/here.sock"' in response
        remote_request = ServerRequest("GET", "/v1/status", peer=PeerIdentity(("192.0.2.1", 1)))
        assert (
            await raft_port.handlers(remote_request, access_policy=raft_port.listener.access_policy)
        ).status == 403
    assert raft_port.peer_verification_results == [(None, None)]
    assert raft_port.operations.commands == []
    assert caplog.records == []


async def test_insecure_mode_logs_warning(caplog: pytest.LogCaptureFixture) -> None:
    async with running_listener(config(is_insecure=True)):
        pass
    assert "--raft-insecure: anyone who can reach 127.0.0.1:0 can impersonate" in caplog.text


async def test_insecure_warning_mentions_binding_to_all_addresses(
    caplog: pytest.LogCaptureFixture,
) -> None:
    hostname_config = replace(
        config(is_insecure=True), address=Address("node.example", 1), bind=Address("", 0)
    )
    with patch("dnslb.daemon.listeners.raft.open_tcp_listeners", return_value=[]) as open_mock:
        await make_listener(hostname_config).open()
    open_mock.assert_awaited_once_with(0, "")
    assert "anyone who can reach port 0 on any address of this machine can" in caplog.text


async def test_missing_certificate_or_port_in_use_fails_startup(
    pki_dir: Path, tmp_path: Path
) -> None:
    with pytest.raises(TlsError, match="none cannot be read"):
        await make_listener(
            config(ensure_tls_files(pki_dir, "fra-1", crt=tmp_path / "none"))
        ).open()
    (occupying_listener,) = await open_tcp_listeners(0)
    port = occupying_listener.socket.getsockname()[1]
    with pytest.raises(ListenError, match="already in use"):
        await make_listener(config(port=port)).open()
    await occupying_listener.aclose()


# --------------------------------------------------------------------------- our own certificate


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "role", "hosts", "instance_id", "message"),
    [
        ("a", "member", ("127.0.0.1",), "b", "is for member 'a', not for 'b'"),
        ("c", "viewer", (), "c", "it is not valid for this purpose"),
        ("d", "member", ("192.0.2.1",), "d", "it is not valid for 127.0.0.1"),
    ],
)
async def test_certificate_that_peers_would_reject_fails_startup(
    pki_dir: Path, name: str, role: Role, hosts: tuple[str, ...], instance_id: str, message: str
) -> None:
    if not (pki_dir / f"{name}.crt").exists():
        CertificateAuthority(pki_dir, wall_s()).issue_to_files(
            CertificateRequest(name, role, hosts)
        )
    with pytest.raises(TlsError) as exc_info:
        await make_listener(config(ensure_tls_files(pki_dir, name)), instance_id).open()
    assert str(exc_info.value).startswith(str(pki_dir / f"{name}.crt"))
    assert message in str(exc_info.value)
    suggested_args = str(exc_info.value).partition("dnslb pki issue ")[2].split()
    for suffix in ("crt", "key"):
        (pki_dir / f"{suggested_args[0]}.{suffix}").unlink(missing_ok=True)
    assert suggested_args[1:4] == ["--role", "member", "--host"]
    CertificateAuthority(pki_dir, wall_s()).issue_to_files(
        CertificateRequest(suggested_args[0], "member", (suggested_args[4],))
    )
    make_listener(
        config(ensure_tls_files(pki_dir, suggested_args[0])), instance_id
    ).tls.load_certificates()


async def test_certificate_from_another_ca_fails_startup(pki_dir: Path, tmp_path: Path) -> None:
    create_ca(tmp_path, 30, wall_s())
    with pytest.raises(TlsError, match="it is not signed by"):
        await make_listener(
            config(ensure_tls_files(tmp_path, "fra-1", ca=pki_dir / "ca.crt"))
        ).open()


@pytest.mark.slow
async def test_replacement_certificate_of_another_member_is_not_loaded(
    pki_dir: Path, tmp_path: Path
) -> None:
    create_ca(tmp_path, 30, wall_s())
    tls_paths = ensure_tls_files(tmp_path, "fra-1")
    other_member_paths = ensure_tls_files(tmp_path, "fra-2")
    alerts = ActiveAlerts(wall_s, lambda: None)
    async with running_listener(config(tls_paths)) as raft_port:
        for own_path, other_path in (
            (tls_paths.crt, other_member_paths.crt),
            (tls_paths.key, other_member_paths.key),
        ):
            assert own_path is not None
            assert other_path is not None
            other_path.replace(own_path)
        raft_port.listener.tls.check_certificate(alerts, wall_s())
        (alert,) = alerts.merge_into(make_status()).attention
        assert (alert.severity, alert.kind) == ("warning", "certificate-not-in-force")
        assert "the certificate is for member 'fra-2', not for 'fra-1'" in alert.sentence
        # As a client, too, it goes on with the old one.
        stream = await raft_port.listener.tls.with_tls(connect_tcp)(raft_port.address)
        await stream.send_all(RAFT_MAGIC_BYTES)
        assert await stream.receive_some() == RAFT_MAGIC_BYTES
        await trio.aclose_forcefully(stream)
        assert raft_port.peer_verification_results[-1][0] is None


DAY_S = 86_400.0


@pytest.mark.slow
async def test_expiring_certificate_raises_alert_in_advance(pki_dir: Path, tmp_path: Path) -> None:
    now = wall_s()
    create_ca(tmp_path, 400, now)
    alerts = ActiveAlerts(wall_s, lambda: None)
    CertificateAuthority(tmp_path, now).issue_to_files(
        CertificateRequest("fra-1", "member", ("127.0.0.1",), 200)
    )
    async with running_listener(config(ensure_tls_files(tmp_path, "fra-1"))) as raft_port:
        for elapsed_days, severity, message in (
            (0, "", ""),
            (169, "", ""),
            (171, "warning", "expires at 20"),
            (199.9, "warning", "expires at 20"),
            (200.1, "critical", "expired at 20"),
            (-1, "critical", "is not valid before 20"),
            (10, "", ""),
        ):
            raft_port.listener.tls.check_certificate(alerts, now + elapsed_days * DAY_S)
            firing_alerts = alerts.merge_into(make_status()).attention
            assert [alert.severity for alert in firing_alerts] == ([severity] if severity else [])
            assert all(
                message in alert.sentence and alert.subject == "fra-1" for alert in firing_alerts
            )


@pytest.mark.parametrize(("elapsed_days", "has_alert"), [(7, False), (9, True)])
async def test_short_lived_certificate_alerts_only_close_to_expiry(
    tmp_path: Path, elapsed_days: int, has_alert: bool
) -> None:
    now = wall_s()
    create_ca(tmp_path, 400, now)
    CertificateAuthority(tmp_path, now).issue_to_files(
        CertificateRequest("fra-1", "member", ("127.0.0.1",), 10)
    )
    alerts = ActiveAlerts(wall_s, lambda: None)
    async with running_listener(config(ensure_tls_files(tmp_path, "fra-1"))) as raft_port:
        raft_port.listener.tls.check_certificate(alerts, now + elapsed_days * DAY_S)
        assert bool(alerts.merge_into(make_status()).attention) is has_alert


@pytest.mark.slow
async def test_expired_certificate_raises_alert_but_allows_startup(tmp_path: Path) -> None:
    issued_wall = wall_s() - 20 * DAY_S
    create_ca(tmp_path, 400, issued_wall)
    CertificateAuthority(tmp_path, issued_wall).issue_to_files(
        CertificateRequest("fra-1", "member", ("127.0.0.1",), 10)
    )
    async with running_listener(config(ensure_tls_files(tmp_path, "fra-1"))) as raft_port:
        alerts = ActiveAlerts(wall_s, lambda: None)
        raft_port.listener.tls.check_certificate(alerts, wall_s())
        assert [alert.severity for alert in alerts.merge_into(make_status()).attention] == [
            "critical"
        ]


async def test_no_certificate_alerts_without_tls() -> None:
    async with running_listener(config()) as raft_port:
        alerts = ActiveAlerts(wall_s, lambda: None)
        raft_port.listener.tls.check_certificate(alerts, wall_s())
        assert alerts.merge_into(make_status()).attention == make_status().attention
