"""The receiver authenticates agents by certificate, name and configuration."""

import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import httpx
import pytest
import trio
import trio.testing

from dnslb.cli.certificates.ca import (
    CertificateAuthority as OwnAuthority,
    CertificateRequest,
    create_ca,
)
from dnslb.cli.framework.certificate_roles_lifetimes import Role
from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.tls import TlsFiles, client_context
from dnslb.sources.receiver import refusals
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.receiver.harness import (
    HTTP_MONITOR,
    IPV6_MONITOR,
    TCP_MONITOR,
    ReceiverHarness,
    running_receiver,
    status,
)


@pytest.fixture
async def receiver_harness(tmp_path: Path) -> AsyncIterator[ReceiverHarness]:
    async with running_receiver(
        ReceiverHarness(tmp_path, HTTP_MONITOR, TCP_MONITOR, IPV6_MONITOR)
    ) as harness:
        yield harness


# ---------------------------------------------------------------------------------- who is heard


async def test_agent_name_may_match_certificate_dns_name(receiver_harness: ReceiverHarness) -> None:
    tls_files = receiver_harness.authority.issue("ams-1.example.org", common_name="something else")
    async with receiver_harness.client(tls_files, "ams-1.example.org") as client:
        assert (await client.post("", json=[])).status_code == 200
    assert receiver_harness.reports[0].agent == "ams-1.example.org"


async def test_agent_cannot_report_under_another_name(
    receiver_harness: ReceiverHarness, caplog: pytest.LogCaptureFixture
) -> None:
    tls_files = receiver_harness.authority.issue(common_name="ams-1.example.org")
    async with receiver_harness.client(tls_files, "fra-1") as client:
        for _ in range(2):
            response = await client.post("", json=[])
            assert response.status_code == 403
            assert response.text == "The certificate is not for agent fra-1.\n"
    assert receiver_harness.reports == []
    assert receiver_harness.receiver.counters["refused_wrong_name"] == 2
    (alert,) = receiver_harness.alerts._alerts.values()
    message = "identifies as agent fra-1, but its certificate is for ams-1.example.org"
    assert message in alert.sentence
    assert caplog.records == [], "the alert is logged instead"


@pytest.mark.slow
async def test_rejected_agent_raises_alert_with_reason(
    receiver_harness: ReceiverHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def alert_texts() -> dict[str, str]:
        return {
            subject: alert.sentence
            for (_, subject), alert in receiver_harness.alerts._alerts.items()
        }

    monkeypatch.setattr(refusals, "POLL_S", 0.01)
    wrong_name_cert = receiver_harness.authority.issue(common_name="ams-1.example.org")
    async with receiver_harness.client(wrong_name_cert, "fra-1") as client:
        await client.post("", json=[])
    assert alert_texts() == {
        "fra-1": "refused reports from 127.0.0.1, which identifies as agent fra-1, but its "
        "certificate is for ams-1.example.org"
    }
    async with receiver_harness.client() as client:
        await client.post("", json=[])
    assert alert_texts() == {}, "the same machine has the right certificate now"
    unlisted_agent_cert = receiver_harness.authority.issue(common_name="waw-1")
    async with receiver_harness.client(unlisted_agent_cert, "waw-1") as client:
        await client.post("", json=[])
    assert "that is not listed in `agents`" in alert_texts()["waw-1"]
    monkeypatch.setattr(refusals, "ALERT_S", 0.0)
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while alert_texts():
        assert time.monotonic() < deadline, alert_texts()
        await trio.sleep(0.01)


async def test_request_without_a_name_gets_400(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client(name=None) as client:
        assert (await client.get("")).status_code == 400
        assert (await client.get("", headers={"X-Agent-Name": ""})).status_code == 400
    assert receiver_harness.receiver.counters["refused_no_name"] == 2


async def test_duplicate_agent_name_header_returns_403(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client(name=None) as client:
        headers = [("X-Agent-Name", "fra-1"), ("X-Agent-Name", "fra-1")]
        assert (await client.post("", headers=headers, json=[])).status_code == 403


@pytest.mark.parametrize("name", ["monitors", "fra-2"])
async def test_unconfigured_agent_is_rejected(receiver_harness: ReceiverHarness, name: str) -> None:
    """Not even the name under which healthd keeps its monitor list."""
    async with receiver_harness.client(
        receiver_harness.authority.issue(common_name=name), name
    ) as client:
        for _ in range(3):
            response = await client.post("", json=[status(HTTP_MONITOR, False)])
            assert response.status_code == 403
            assert (
                response.text
                == f"Agent {name} is not listed in `agents` in dnslb's configuration.\n"
            )
        (alert,) = receiver_harness.alerts._alerts.values()
        assert f"as agent {name}, a name that is not listed in `agents`" in alert.sentence
        receiver_harness.agents = receiver_harness.agents | {name}
        assert (await client.post("", json=[status(HTTP_MONITOR, False)])).status_code == 200
        receiver_harness.agents = receiver_harness.agents - {name}
        assert (await client.get("")).status_code == 403
    assert receiver_harness.receiver.counters["refused_not_configured"] == 4
    assert [report.agent for report in receiver_harness.reports] == [name]


@pytest.mark.slow
@pytest.mark.parametrize("role", ["viewer", "operator", "member"])
async def test_certificate_from_dnslb_ca_needs_agent_role_to_vote(
    tmp_path: Path, role: Role
) -> None:
    """Each role has an owner who is called like a configured agent."""
    harness = ReceiverHarness(tmp_path, HTTP_MONITOR)
    create_ca(tmp_path / "pki", 30, time.time())
    ca_file = harness.authority.ca_file
    ca_file.write_bytes(ca_file.read_bytes() + (tmp_path / "pki" / "ca.crt").read_bytes())
    authority = OwnAuthority(tmp_path / "pki", time.time())
    cert_files = authority.issue_to_files(CertificateRequest("fra-1", role, ("127.0.0.1",)))
    agent_cert = authority.issue_to_files(CertificateRequest("ams-1.example.org", "agent"))
    async with running_receiver(harness):
        async with harness.client(
            TlsFiles(ca_file, cert_files.cert_path, cert_files.key), "fra-1"
        ) as client:
            for response in (await client.get(""), await client.post("", json=[])):
                assert response.status_code == 403
                assert response.text == "The certificate does not have the agent role.\n"
        assert harness.reports == []
        assert harness.receiver.counters["refused_wrong_role"] == 2
        (alert,) = harness.alerts._alerts.values()
        assert f"the certificate of 'fra-1' has role {role}, but" in alert.sentence
        assert alert.next == "issue an agent certificate (dnslb pki issue fra-1 --role agent)"
        tls_files = TlsFiles(ca_file, agent_cert.cert_path, agent_cert.key)
        async with harness.client(tls_files, "ams-1.example.org") as client:
            assert (await client.post("", json=[])).status_code == 200
    assert [report.agent for report in harness.reports] == ["ams-1.example.org"]


# ------------------------------------------------------------------------ who gets no connection


def no_certificate(harness: ReceiverHarness) -> TlsFiles:
    return TlsFiles(ca=harness.authority.ca_file)


def foreign_certificate(harness: ReceiverHarness) -> TlsFiles:
    return harness.untrusted_ca.issue(common_name="fra-1", trusted_ca=harness.authority)


def expired_certificate(harness: ReceiverHarness) -> TlsFiles:
    return harness.authority.issue(common_name="fra-1", expired=True)


@pytest.mark.parametrize(
    ("make_tls_files", "message"),
    [
        (no_certificate, "the peer presented no certificate"),
        (
            foreign_certificate,
            (
                "the client's certificate comes from an unknown CA, or lacks an intermediate "
                "certificate"
            ),
        ),
        (expired_certificate, "the client's certificate has expired"),
    ],
)
async def test_invalid_client_certificate_fails_handshake(
    receiver_harness: ReceiverHarness,
    caplog: pytest.LogCaptureFixture,
    make_tls_files: Callable[[ReceiverHarness], TlsFiles],
    message: str,
) -> None:
    async with receiver_harness.client(make_tls_files(receiver_harness)) as client:
        with pytest.raises(httpx.TransportError):
            await client.get("")
    await receiver_harness.wait_refused(RejectionReason.HANDSHAKE_FAILED)
    assert receiver_harness.receiver.http.requests == 0
    (record,) = caplog.records
    assert record.getMessage().endswith(f": {message}")


@pytest.mark.slow
async def test_a_renewed_certificate_is_picked_up(receiver_harness: ReceiverHarness) -> None:
    async def fetch_cert_serial() -> object:
        tls_context = client_context(receiver_harness.authority.issue(common_name="fra-1"))
        address = ("127.0.0.1", receiver_harness.receiver.port)
        stream = await trio.open_ssl_over_tcp_stream(*address, ssl_context=tls_context)
        await stream.do_handshake()
        certificate = stream.getpeercert()
        await trio.aclose_forcefully(stream)
        assert isinstance(certificate, dict)
        return certificate["serialNumber"]

    first_serial = await fetch_cert_serial()
    assert await fetch_cert_serial() == first_serial
    receiver_harness.authority.issue("127.0.0.1", "localhost", name="server")
    assert await fetch_cert_serial() != first_serial
