"""Unverified checks read the expiry of the server's certificate."""

from datetime import UTC, datetime

import pytest
import trustme

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import service_base
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.scheduling.peers.signs import Observation, Sign, observe
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

NAME = "www.example.org"
EXPIRY = datetime(2020, 1, 1, tzinfo=UTC)


def server_context(name: str, *, has_expired: bool):
    certificate = trustme.CA().issue_cert(name, not_after=EXPIRY if has_expired else None)
    return endpoints.make_server_tls_context(certificate)


async def check_service(has_expired: bool, monkeypatch=None):
    server = ScriptedServer(*RECORDED_EXCHANGES["imap"])
    context = server_context(NAME, has_expired=has_expired)
    async with endpoints.run_endpoint(server, context) as port:
        if monkeypatch is not None:
            monkeypatch.setattr(service_base, "_MAIL_RELAY_PORT", port)
        monitor = Monitor("tcp", HOST, port, service="imaps", timeout_s=TIMEOUT_S)
        return monitor, await OneOffChecker().run(monitor, [NAME])


@pytest.mark.parametrize("has_expired", [False, True])
async def test_service_check_passes_and_shows_whether_it_has_expired(has_expired: bool) -> None:
    monitor, result = await check_service(has_expired)
    assert result.healthy
    assert ("the certificate has expired" in result.message) == has_expired
    assert list(observe(monitor, result)) == [Observation(Sign.EXPIRED_CERTIFICATE, has_expired)]


async def test_certificate_of_the_mail_relay_port_is_ignored(monkeypatch) -> None:
    monitor, result = await check_service(True, monkeypatch)
    assert (result.message, list(observe(monitor, result))) == ("success", [])


@pytest.mark.parametrize(
    ("name", "has_expired", "shown"),
    [(NAME, True, [True]), (NAME, False, [False]), ("other.example.net", True, [])],
)
async def test_unverified_https_reads_only_the_websites_own_certificate(
    name: str, has_expired: bool, shown: list[bool]
) -> None:
    async def serve(stream) -> None:
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    trust = TrustStore()
    async with endpoints.run_endpoint(serve, server_context(name, has_expired=has_expired)) as port:
        monitor = Monitor(
            "https", HOST, port, "/", host_header=NAME, kind="website", unverified="any"
        )
        result = await http.check(monitor, trust)
    observations = observe(monitor, result)
    assert [o.is_shown for o in observations if o.sign is Sign.EXPIRED_CERTIFICATE] == shown
    assert trust.expiries == ({monitor: EXPIRY.timestamp()} if any(shown) else {})
