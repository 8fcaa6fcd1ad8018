"""The prober on a machine too slow for all its https checks.

The handshakes are real, and each takes a long time on a mock clock.
"""

import contextlib
import itertools
import ssl
from pathlib import Path

import pytest
import trio
import trustme
from trio.testing import MockClock

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.tls import TlsFiles
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.prober import Prober
from tests.sources.prober import endpoints

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
MONITOR_COUNT = 60
HANDSHAKE_S = 0.05


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server_count", "keep_connections"), [(MONITOR_COUNT, True), (MONITOR_COUNT, False), (1, True)]
)
async def test_cpu_overload_from_https_checks_causes_no_down_votes(
    server_count: int,
    keep_connections: bool,
    tmp_path: Path,
    mock_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Rule 3.2: the checks need 3 s of CPU per second, so they run in turn instead of
    timing out.
    """
    mock_clock.autojump_threshold = 0.2  # sockets take their time

    class SlowSSLObject(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            if not self.server_side:
                mock_clock.jump(HANDSHAKE_S)

    monkeypatch.setattr(ssl.SSLContext, "sslobject_class", SlowSSLObject)
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    tls_context = endpoints.make_server_tls_context(authority.issue_cert("www.example.org"))
    prober = Prober("fra-1", trust=TrustStore(TlsFiles(ca=tmp_path / "ca.pem")))
    all_healthy_event = trio.Event()

    async def deliver(report: Report) -> None:
        await trio.lowlevel.checkpoint()
        assert DOWN not in report.votes
        if report.votes == bytes([UP]) * MONITOR_COUNT:
            all_healthy_event.set()

    async with contextlib.AsyncExitStack() as stack:
        server_contexts = [
            endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE), tls_context)
            for _ in range(server_count)
        ]
        ports = [
            await stack.enter_async_context(server_context) for server_context in server_contexts
        ]
        monitors = [
            Monitor(
                "https",
                "127.0.0.1",
                port,
                f"/{index}",
                host_header="www.example.org",
                hold=keep_connections,
            )
            for index, port in zip(range(MONITOR_COUNT), itertools.cycle(ports), strict=False)
        ]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(prober.run, deliver, Watchable(MonitorList(tuple(monitors))))
            with trio.fail_after(4 * MONITOR_COUNT * HANDSHAKE_S):
                await all_healthy_event.wait()
            nursery.cancel_scope.cancel()
    assert prober.counts.failed == 0
