"""One team's host names do not delay the lookups of another's."""

import pytest
import trio

from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.names.lookups import CONCURRENT_LOOKUPS_MAX, HostLookups
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult

TIMEOUT_S = 5
GOOD_NAME = "lb.example."


class PartlySilentResolver:
    def __init__(self):
        self.active_count = self.peak_count = 0

    async def find_addresses(self, name):
        if name == GOOD_NAME:
            return LookupResult(("192.0.2.1",))
        self.active_count += 1
        self.peak_count = max(self.peak_count, self.active_count)
        await trio.sleep(TIMEOUT_S)
        self.active_count -= 1
        raise LookupFailed("timed out")


@pytest.mark.parametrize("is_name_shared", [False, True])
@pytest.mark.parametrize(("silent_team_count", "wait_s"), [(1, 0), (5, TIMEOUT_S)])
async def test_lookup_waits_for_at_most_one_turn(
    autojump_clock, silent_team_count, wait_s, is_name_shared
):
    resolver = PartlySilentResolver()
    lookups = HostLookups(HostTrackers(lambda: resolver, Clock()), Clock(), lambda: None)
    names_by_team = {
        f"t{team}": [f"n{i}.t{team}.example." for i in range(60)]
        for team in range(silent_team_count)
    }
    lookups.update(names_by_team, {})
    async with trio.open_nursery() as nursery:
        for lookup in lookups.by_name.values():
            nursery.start_soon(lookup.run)
        await trio.sleep(1)
        if is_name_shared:
            names_by_team["t0"].append(GOOD_NAME)
            lookups.update(names_by_team, {})
            nursery.start_soon(lookups.by_name[GOOD_NAME].run)
            await trio.sleep(1)
        lookups.update({"shop": [GOOD_NAME], **names_by_team}, {})
        if not is_name_shared:
            nursery.start_soon(lookups.by_name[GOOD_NAME].run)
        await trio.sleep(wait_s + 0.1)
        assert lookups.by_name[GOOD_NAME].addresses == ["192.0.2.1"]
        assert resolver.peak_count <= CONCURRENT_LOOKUPS_MAX
        nursery.cancel_scope.cancel()
