"""Feeds a controller the reports of agents that have checked only some of its websites."""

from collections.abc import Collection, Mapping

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP, Report
from tests.decide.controller_sim import ControllerSim

type Results = Mapping[tuple[str, str | None, int], Reason | None]
"""The failure, or None for a pass, by address, name and port. A port check has no name."""


def websites(
    address: str, names: Collection[str], failure: Reason | None = None, port: int = 443
) -> Results:
    return {(address, name, port): failure for name in names}


def report(sim: ControllerSim, results: Results, seconds: int = 3) -> None:
    """Report ``results``. All other ports are open, and all other websites have no result."""
    for _ in range(seconds):
        monitors = sim.status.monitors
        votes = bytearray()
        reasons = {}
        for index, monitor in enumerate(monitors.monitors):
            key = monitor.host, monitor.host_header, monitor.port
            if failure := results.get(key):
                reasons[index] = failure
                votes.append(UNKNOWN if failure == PRESUMED_DOWN else DOWN)
            else:
                votes.append(UP if monitor.protocol == "tcp" or key in results else UNKNOWN)
        for agent in sim.settings.agents:
            now = sim.now
            sim.feed(
                ReportArrived(Report(agent, monitors, bytes(votes), now.mono, now.wall, reasons))
            )
        sim.wait(1, keep_fresh=False)
