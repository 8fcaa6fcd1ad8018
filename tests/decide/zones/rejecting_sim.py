"""A simulated controller whose provider rejects changes to some names."""

from dnslb.decide.events_and_actions import WriteEnded
from dnslb.model.dns.records import Failure, Plan, WriteOutcome
from tests.decide.controller_sim import ControllerSim


class RejectingSim(ControllerSim):
    """Refuses every plan that touches one of ``denylist``, and counts its calls."""

    denylist: tuple[str, ...] = ()
    refusal_count = 0

    def _write(self, plan: Plan) -> WriteEnded:
        self.refusal_count += 1
        if not {change.key.name for change in plan.changes}.isdisjoint(self.denylist):
            return WriteEnded(WriteOutcome(plan, Failure("refused", "422 not a valid record")))
        return super()._write(plan)
