"""Zone lookups that the provider defers are retried after the wait."""

from collections.abc import Iterable

import pytest

from dnslb.decide.events_and_actions import Action, Event, FindZones, ZoneLookupEnded
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, ADDRESS = "www.example.org", "192.0.2.1"


class DeferredLookupSim(ControllerSim):
    """A simulation whose first lookups fail, each with one of the waits in ``retry_delays_s``."""

    retry_delays_s: list[float]

    def _execute(self, intent: Action) -> Iterable[Event]:
        if isinstance(intent, FindZones) and self.retry_delays_s:
            failure = Failure("temporary", "try again later", self.retry_delays_s.pop(0))
            return [ZoneLookupEnded(name, failure) for name in intent.names]
        return super()._execute(intent)


@pytest.mark.parametrize(
    ("waits_s", "is_reported"), [([1.0], False), ([1.0, 1.0], True), ([3.0], True)]
)
def test_only_one_short_wait_goes_unreported(waits_s: list[float], is_reported: bool) -> None:
    sim = DeferredLookupSim(settings(make_balancer(WWW, ADDRESS)))
    sim.retry_delays_s = list(waits_s)
    sim.start()
    sim.vote_all("up")
    alert_kinds = set(sim.alert_kinds())
    for _ in range(12):
        sim.wait(0.5)
        alert_kinds.update(sim.alert_kinds())
    assert ("zone-unknown" in alert_kinds) == is_reported
    assert any("try again later" in message for _, message in sim.log) == is_reported
    assert sim.dns(WWW) == (ADDRESS,)
