"""The procedure of ``approve``."""

from typing import override

from dnslb.daemon.commands.obstacles import stop_reason
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.model.views.status import ControllerStatus


class Approve(Procedure):
    """Approves a change and waits until the status shows that, which can take several passes."""

    @override
    def is_settled(self, status: ControllerStatus) -> bool:
        approved_ids = self.command.subjects
        names = (c.key.name for c in status.changes if c.state == "held" and c.id in approved_ids)
        lb_views = filter(None, map(status.loadbalancers.get, names))
        predates_approval = any(stop_reason(status, lb_view) is None for lb_view in lb_views)
        return not predates_approval and super().is_settled(status)
