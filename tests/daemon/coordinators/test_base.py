"""A command that arrives with a new lease is stamped with its real age (`drains.md` 5.9)."""

from types import SimpleNamespace

import pytest
import trio

from dnslb.daemon.coordinators.base import Coordinator
from dnslb.model.command_stamp import Stamp
from dnslb.model.state.applied_commands import RevisionTimeline
from dnslb.net.watchable import Watchable


class LocalOperations:
    def __init__(self):
        self.status = Watchable(SimpleNamespace(lease=None))

    async def stamp(self, age_s, timeout_s):
        lease = self.status.value.lease
        return lease and Stamp(0, lease, round(trio.current_time() - age_s))


@pytest.mark.parametrize(
    ("role", "stamp", "waited_s"), [("leader", Stamp(0, "1-a", -7), 1), ("standby", None, 0)]
)
async def test_only_a_new_leader_waits_for_its_status(
    autojump_clock, nursery, role, stamp, waited_s
):
    coordinator = SimpleNamespace(
        cluster=SimpleNamespace(view=lambda: SimpleNamespace(role=role)),
        revision_timeline=RevisionTimeline(),
    )
    local = LocalOperations()

    async def publish_lease():
        await trio.sleep(1)
        local.status.set(SimpleNamespace(lease="1-a"))

    nursery.start_soon(publish_lease)
    assert await Coordinator.stamp(coordinator, 7.0, 30.0, local) == stamp
    assert trio.current_time() == waited_s
