"""A check that differs only in its interval keeps its vote when the monitor list changes."""

import gc
import weakref
from dataclasses import replace

import pytest
import trio
import trustme

from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.prober import Prober
from tests.sources.prober.endpoints import make_responder, make_server_tls_context, run_endpoint
from tests.sources.prober.hosting_sim import HostingSim
from tests.sources.prober.schedule_sim import ScheduleSim, always_up, monitor_list

AGE_S_MAX = 45.0
CHECK = Monitor("tcp", "192.0.2.1", 80)
WWW = "www.example.org"


def set_page_interval(sim: HostingSim, interval_s: float) -> None:
    def retimed(monitor: Monitor) -> Monitor:
        return replace(monitor, interval_s=interval_s) if monitor.path else monitor

    sim.pages = list(map(retimed, sim.pages))
    sim.faults = {retimed(monitor): fault for monitor, fault in sim.faults.items()}
    sim.schedule.set_monitors(monitor_list(*map(retimed, sim.schedule.probes)), sim.now)


@pytest.mark.parametrize(("old_s", "new_s"), [(10, 20), (40, 80), (160, 320), (320, 160), (80, 10)])
def test_votes_last_until_the_pages_are_checked_at_their_new_interval(old_s, new_s):
    sim = HostingSim(name_count=12, interval_s=old_s)
    sim.fail(sim.pages[:1])
    sim.run(1.5 * old_s)
    report = sim.schedule.report
    votes, reasons = bytes(report.votes), dict(report.reasons)
    assert set(votes) == {UP, DOWN}
    set_page_interval(sim, new_s)
    for _ in range(20):
        report.expire_votes(AGE_S_MAX, sim.now)
        assert (report.votes, report.reasons, report.is_complete) == (votes, reasons, True)
        sim.run(new_s / 20)
    assert sim.run(new_s).request_count(sim.pages[1:]) == 11


def test_replaced_probes_are_freed_without_a_garbage_collection():
    sim = HostingSim(name_count=12, interval_s=20)
    references = [weakref.ref(sim.schedule.probes[page]) for page in sim.pages]
    relearned = (replace(monitor, generation=1) for monitor in sim.schedule.probes)
    gc.disable()
    try:
        sim.schedule.set_monitors(monitor_list(*relearned), sim.now)
        assert [reference() for reference in references] == [None] * len(sim.pages)
    finally:
        gc.enable()


def test_kept_vote_expires_by_the_new_interval_after_its_next_result():
    sim = ScheduleSim(monitor_list(replace(CHECK, interval_s=3600)), always_up)
    sim.run_until(1000)
    sim.schedule.set_monitors(monitor_list(CHECK), sim.now)
    sim.run_until(1002)
    sim.schedule.report.expire_votes(AGE_S_MAX, 1060)
    assert sim.schedule.report.votes == bytes([UNKNOWN])


def test_check_in_flight_still_times_out():
    sim = HostingSim(name_count=1, interval_s=10).run(5)
    sim.faults = {sim.pages[0]: None}
    sim.run(10)
    set_page_interval(sim, 20)
    assert sim.run(7).reported(sim.pages) == {DOWN}


def test_check_with_another_edit_starts_without_a_vote():
    sim = ScheduleSim(monitor_list(CHECK), always_up)
    sim.run_until(5)
    sim.schedule.set_monitors(monitor_list(replace(CHECK, interval_s=2, fall=3)), sim.now)
    assert sim.schedule.report.votes == bytes([UNKNOWN])


async def test_kept_vote_keeps_its_redirect_origin_and_certificate_expiry():
    authority = trustme.CA()
    options = HttpOptions(ca=SourcedValue("ca", authority.cert_pem.bytes().decode()))
    page = make_responder(b"HTTP/1.1 200 OK\r\nX-Cache: HIT\r\nAge: 9\r\nContent-Length: 0\r\n\r\n")
    trust = TrustStore()
    async with run_endpoint(page, make_server_tls_context(authority.issue_cert(WWW))) as tls_port:
        redirect = f"HTTP/1.1 301 Moved\r\nLocation: https://{WWW}:{tls_port}/\r\n\r\n"
        async with (
            run_endpoint(make_responder(redirect.encode())) as port,
            trio.open_nursery() as nursery,
        ):
            monitor = Monitor(
                "http", "127.0.0.1", port, "/", 600, 60, WWW, hold=False, http=options
            )
            monitors = Watchable(monitor_list(monitor))
            sender, reports = trio.open_memory_channel(0)
            nursery.start_soon(Prober("a", trust=trust).run, sender.send, monitors)
            report = await reports.receive()
            while report.votes != bytes([UP]):
                report = await reports.receive()
            trust.expiries[monitor] = 1000.0
            # The first check of each interval is due at once, so let another one take that place.
            constant = Monitor("none", "127.0.0.1", 1, interval_s=1200)
            monitors.set(monitor_list(constant, replace(monitor, interval_s=1200)))
            while report.monitors is not monitors.value:
                report = await reports.receive()
            nursery.cancel_scope.cancel()
    assert (report.votes[1], report.https_redirects) == (UP, {1})
    assert (report.origins, report.cert_expiries) == ({1: "cache"}, {1: 1000.0})
