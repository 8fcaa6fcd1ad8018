"""The detection of new names does not hold up the failover of a server's other websites."""

from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UNKNOWN
from tests.sources.prober.hosting_sim import HTTPS, A, B, HostingSim
from tests.sources.prober.schedule_sim import monitor_list


class NewName:
    """A name whose detection checks are replaced once all have a result, as by the controller."""

    def __init__(self, name: str) -> None:
        servers = [template_endpoint(name, host, interval_s=320.0) for host in (A, B)]
        self.monitors = [e.monitor for e in checks_before_detection(servers).checks]
        self.detected = [
            expand_check(server, HTTPS)[0].monitor.replace_unchecked(usual_statuses=())
            for server in servers
        ]

    def detect(self, sim: HostingSim) -> None:
        if all(sim.schedule.probes[monitor].vote.value != UNKNOWN for monitor in self.monitors):
            self.monitors = self.detected


def test_stopped_application_is_presumed_down_while_new_names_are_detected() -> None:
    sim = HostingSim(name_count=200).started()
    http_ports = (Monitor("tcp", host, 80, kind="port") for host in (A, B))
    established = [*sim.schedule.probes, *http_ports]
    names = [NewName(f"new{n}.example.org") for n in range(150)]
    # The other new websites are files, which keep passing.
    applications = [name for n, name in enumerate(names) if n % 10 >= 4]
    added = [monitor for name in applications for monitor in (*name.monitors, *name.detected)]

    def run_detection(seconds: int) -> None:
        for _ in range(seconds):
            monitors: list[Monitor] = [monitor for name in names for monitor in name.monitors]
            if [*established, *monitors] != list(sim.schedule.probes):
                sim.schedule.set_monitors(monitor_list(*established, *monitors), sim.now)
            sim.run(1)
            for name in names:
                name.detect(sim)

    run_detection(10)
    sim.fail([*sim.pages, *(monitor for monitor in added if monitor.host == A)])
    run_detection(12)
    assert all(sim.schedule.probes[page].vote.is_out for page in sim.pages)
