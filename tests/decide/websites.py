"""Websites on three named dual-stack servers, each of which can fail by itself."""

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Any

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.votes.health import DOWN
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

ADDRESSES_BY_SERVER = {f"web{n}": (f"192.0.2.{n}", f"2001:db8::{n}") for n in (1, 2, 3)}
WEB1, WEB2, WEB3 = ADDRESSES_BY_SERVER.values()
BAD_GATEWAY = Reason("status", status=502)


def websites(count: int) -> list[LoadBalancer]:
    """Return s0.example.org and so on, each with its number as the path of its check."""
    pairs = tuple((a, server) for server, own in ADDRESSES_BY_SERVER.items() for a in own)
    hosts = [f"[{address}]" if ":" in address else address for address, _ in pairs]
    balancers = (
        make_balancer(f"s{number}.example.org", *(f"http://{host}:80/{number}" for host in hosts))
        for number in range(count)
    )
    return [replace(balancer, server_names=pairs) for balancer in balancers]


class WebsiteSim(ControllerSim):
    """A controller whose agents also report the failures of single `websites`."""

    def __init__(self, *arguments: Any) -> None:
        self._reason_by_check: dict[tuple[str, str], Reason] = {}
        super().__init__(*arguments)

    def break_websites(
        self, numbers: Iterable[int], addresses: Collection[str], reason: Reason = BAD_GATEWAY
    ) -> None:
        self._reason_by_check |= {(a, f"/{n}"): reason for n in numbers for a in addresses}
        self.vote_all({})

    def feed(self, event: Any) -> Any:
        if isinstance(event, ReportArrived):
            votes = bytearray(event.report.votes)
            reasons = dict(event.report.reasons)
            for index, monitor in enumerate(event.report.monitors.monitors):
                if reason := self._reason_by_check.get((monitor.host, monitor.path)):
                    votes[index] = DOWN
                    reasons[index] = reason
            event = ReportArrived(replace(event.report, votes=bytes(votes), reasons=reasons))
        return super().feed(event)


def healthy_websites(count: int) -> WebsiteSim:
    sim = WebsiteSim(settings(*websites(count), guard=GuardSettings(1.0)))
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim
