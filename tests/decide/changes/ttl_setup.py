"""What the tests of lowered TTLs share."""

from dnslb.decide.events_and_actions import WriteEnded
from dnslb.model.dns.records import (
    Failure,
    Plan,
)
from tests.decide.controller_sim import ControllerSim


class RefusedTtlSim(ControllerSim):
    """A provider that refuses TTLs below a minimum which dnslb does not know."""

    def _write(self, plan: Plan) -> WriteEnded:
        if any(change.after and change.after.ttl < 600 for change in plan.changes):
            self.write_failures.append(Failure("refused", "the TTL is too low"))
        return super()._write(plan)
