"""The first start of many websites sends no check twice."""

from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import REFUSED, CheckResult
from tests.sources.prober.hosting_sim import HostingSim
from tests.sources.prober.schedule_sim import monitor_list


def test_detected_checks_keep_the_slots_of_their_detection():
    sim = HostingSim(name_count=60, interval_s=80.0).started()
    slots = [probe.due_at for probe in sim.schedule.probes.values()]
    detected = {page: page.replace_unchecked(usual_statuses=(200,)) for page in sim.pages}
    monitors = [detected.get(monitor, monitor) for monitor in sim.schedule.probes]
    sim.schedule.set_monitors(monitor_list(*monitors), sim.now)
    assert sim.schedule.successor_by_monitor == detected
    assert [probe.due_at for probe in sim.schedule.probes.values()] == slots
    assert sim.run(80).request_count(detected.values()) <= 80
    assert sim.reported(detected.values()) == {UP}


def test_closed_port_confirms_the_refusal_of_a_first_check():
    sim = HostingSim(check=None)
    https_pages = [page for page in sim.pages if page.protocol == "https"]
    sim.fail([sim.port, *https_pages], CheckResult(False, REFUSED))
    sim.run(2)
    unchecked = [page for page in https_pages if not sim.schedule.probes[page].has_result]
    sim.run(250)
    assert sim.reported(https_pages) == {DOWN}
    first_times = [sim.start_times_by_monitor[page][:2] for page in unchecked]
    assert not any(len(times) == 2 and times[1] < times[0] + 1 for times in first_times)
