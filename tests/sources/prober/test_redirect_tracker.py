"""How a passing check's redirect to HTTPS gets from the prober to the daemon."""

from dataclasses import replace

import trio
import trustme

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UP
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.redirect_tracker import RedirectTracker
from dnslb.sources.receiver.codec import WireMonitors, encode_statuses, parse_monitors
from tests.sources.prober.endpoints import make_responder, make_server_tls_context, run_endpoint

WWW = "www.example.org"
MONITOR = Monitor("http", "127.0.0.1", 80, "/", host_header=WWW, timeout_s=60, hold=False)
MONITORS = MonitorList((MONITOR,), (0,))


async def test_prober_reports_only_the_check_that_is_redirected_to_https():
    authority = trustme.CA()
    options = HttpOptions(ca=SourcedValue("ca", authority.cert_pem.bytes().decode()))
    page = make_responder(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    async with run_endpoint(page, make_server_tls_context(authority.issue_cert(WWW))) as tls_port:
        redirect = f"HTTP/1.1 301 Moved\r\nLocation: https://{WWW}:{tls_port}/\r\n\r\n"
        async with (
            run_endpoint(page) as plain_port,
            run_endpoint(make_responder(redirect.encode())) as redirect_port,
            trio.open_nursery() as nursery,
        ):
            monitors = (
                replace(MONITOR, port=plain_port),
                replace(MONITOR, port=redirect_port, http=options),
                replace(MONITOR, protocol="https", port=tls_port, http=options),
            )
            sender, reports = trio.open_memory_channel(0)
            nursery.start_soon(Prober("a").run, sender.send, Watchable(MonitorList(monitors)))
            async for report in reports:
                if report.complete:
                    break
            nursery.cancel_scope.cancel()
    assert (report.votes, report.https_redirects) == (bytes([UP] * 3), {1})


def test_redirect_is_forgotten_when_it_ends_or_its_check_is_removed():
    tracker = RedirectTracker()
    assert tracker.record(MONITOR, is_https=True)
    assert not tracker.record(MONITOR, is_https=True)
    assert tracker.indexes_in(MONITORS) == {0}
    assert tracker.record(MONITOR, is_https=False)
    assert tracker.indexes_in(MONITORS) == set()
    tracker.record(MONITOR, is_https=True)
    assert tracker.indexes_in(MonitorList()) == tracker.indexes_in(MONITORS) == set()


def test_standalone_agent_sends_the_redirect():
    wire_monitors = WireMonitors(MONITORS)
    fetched_list = parse_monitors(wire_monitors.rich_body, is_rich=True)
    body = encode_statuses(fetched_list, bytes([UP]), {}, https_redirects={0})
    assert wire_monitors.match(body, is_rich=True).https_redirects == {0}
