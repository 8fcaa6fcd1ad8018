"""A server's static websites and its application's websites are no evidence for each other."""

from email.utils import formatdate

import pytest

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import evaluate_response, first_target
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.hosting_sim import BAD_GATEWAY, HostingSim
from tests.sources.prober.schedule_sim import TimedResult

pytestmark = pytest.mark.slow

INTERVAL_S_BY_NAME_COUNT = {60: 80.0, 200: 320.0}
MODIFIED_WALL = 1_700_000_000
FILE_HEADERS = (
    f'ETag: "{MODIFIED_WALL:x}-14"\r\nLast-Modified: {formatdate(MODIFIED_WALL, usegmt=True)}\r\n'
)
ERROR, HANG = (BAD_GATEWAY, 0.01), None
NOT_FOUND = CheckResult(False, Reason("status", status=404))
MIXES = [(60, 2), (60, 12), (60, 58)]
"""How many names there are, and how many of them the application serves."""


class MixedSim(HostingSim):
    """``application_pages`` and ``files`` belong to server A."""

    def __init__(
        self, name_count: int, application_count: int, memory: WebsiteMemory | None = None
    ) -> None:
        self.application_s = 0.01
        self._application_names = {
            f"s{n * name_count // application_count}.example.org" for n in range(application_count)
        }
        interval_s = INTERVAL_S_BY_NAME_COUNT[name_count]
        super().__init__(name_count=name_count, interval_s=interval_s, memory=memory)
        self.application_pages = [page for page in self.pages if self.is_application(page)]
        self.files = [page for page in self.pages if not self.is_application(page)]

    def is_application(self, page: Monitor) -> bool:
        return page.host_header in self._application_names

    def _respond(self, request: Monitor, now: float) -> TimedResult:
        monitor = self._probe.monitor
        if monitor.protocol == "tcp" or monitor in self.faults:
            return super()._respond(request, now)
        is_application = self.is_application(monitor)
        headers = "" if is_application else FILE_HEADERS
        head = f"HTTP/1.1 200 OK\r\n{headers}\r\n".encode()
        response = CheckResponse(200, is_expected=True, raw_data=head)
        result = evaluate_response(request, first_target(request), response, ())
        return result, self.application_s if is_application else 0.01

    def in_dns(self, pages: list[Monitor]) -> int:
        return sum(not self.schedule.probes[page].vote.is_out for page in pages)

    def run_until_one_is_checked(self, pages: list[Monitor]) -> None:
        while not self.run(0.5).request_count(pages):
            assert self.now < 3600


def settled(name_count: int, application_count: int) -> MixedSim:
    sim = MixedSim(name_count, application_count)
    sim.started().run(7)
    return sim


def restarted(name_count: int, application_count: int) -> MixedSim:
    memory = WebsiteMemory({}, {})
    MixedSim(name_count, application_count, memory).started()
    sim = MixedSim(name_count, application_count, memory)
    sim.run(5)
    return sim


@pytest.mark.parametrize(("name_count", "application_count"), MIXES)
@pytest.mark.parametrize(
    ("moment", "outcome", "limit_s"),
    [(settled, ERROR, 11), (restarted, ERROR, 11), (settled, HANG, 22), (restarted, HANG, 30)],
)
def test_failed_application_leaves_only_its_own_names(
    outcome, limit_s, moment, name_count, application_count
):
    sim = moment(name_count, application_count)
    sim.faults = dict.fromkeys(sim.application_pages, outcome)
    sim.run_until_one_is_checked(sim.application_pages)
    for _ in range(limit_s):
        assert sim.run(1).in_dns(sim.files) == len(sim.files)
    assert sim.in_dns(sim.application_pages) == 0
    assert DOWN not in sim.run(60).ever_reported(sim.files)
    sim.faults = {}
    assert sim.run(45).in_dns(sim.pages) == name_count


@pytest.mark.parametrize(("name_count", "application_count"), MIXES)
@pytest.mark.parametrize(
    ("moment", "outcome", "limit_s"),
    [(settled, ERROR, 9), (restarted, ERROR, 9), (settled, HANG, 19), (restarted, HANG, 23)],
)
def test_failed_web_server_leaves_both_kinds_together(
    outcome, limit_s, moment, name_count, application_count
):
    sim = moment(name_count, application_count)
    sim.faults = dict.fromkeys(sim.pages, outcome)
    assert sim.run(limit_s).in_dns(sim.pages) == 0


def test_lost_files_do_not_withdraw_the_application():
    sim = settled(200, 40)
    sim.fail(sim.files, NOT_FOUND)
    assert sim.run(20).in_dns(sim.files) == 0
    assert DOWN not in sim.ever_reported(sim.application_pages)


def test_database_outage_presumes_nothing():
    sim = settled(200, 40)
    sim.fail(page for page in sim.pages + sim.other_pages if sim.is_application(page))
    for _ in range(120):
        assert not any(probe.vote.is_presumed_down for probe in sim.run(1).schedule.probes.values())
    assert DOWN not in sim.ever_reported(sim.files)


def test_presumed_websites_are_checked_without_waiting_for_the_files():
    sim = settled(200, 20)
    *failing, working = sorted(sim.application_pages, key=sim.pages_by_due_time().index)
    sim.fail(failing)
    sim.run_until_one_is_checked(failing)
    assert sim.run(90).reported([working]) == {UP}


def test_slow_application_among_fast_files_causes_no_extra_requests():
    sim = settled(200, 10)
    sim.application_s = 2.0
    sim.run(320)
    assert sim.run(640).request_count(sim.pages) <= 400


def restarted_during_an_outage(name_count: int, application_count: int) -> MixedSim:
    memory = WebsiteMemory({}, {})
    sim = MixedSim(name_count, application_count, memory)
    sim.started().fail(sim.pages)
    assert sim.run(15).in_dns(sim.pages) == 0
    return MixedSim(name_count, application_count, memory)


def test_files_do_not_end_the_applications_outage_from_before_a_restart():
    sim = restarted_during_an_outage(200, 10)
    sim.fail(sim.application_pages)
    sim.run(200)
    assert UP not in sim.ever_reported(sim.application_pages)
    assert sim.reported(sim.files) == {UP}


@pytest.mark.parametrize(("name_count", "application_count"), MIXES)
def test_both_kinds_return_after_a_restart(name_count, application_count):
    sim = restarted_during_an_outage(name_count, application_count)
    assert sim.run(15).reported(sim.pages) == {UP}
