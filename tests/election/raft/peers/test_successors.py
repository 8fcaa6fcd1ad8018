"""A leadership transfer prefers a member that can write, and raises no alert."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.model.state.stored_state import ActivateConfig, ConfigDigests
from dnslb.model.views.status import Severity
from tests.election.raft.daemons import raft_cluster

Clock = trio.testing.MockClock


@pytest.mark.parametrize("how", ["shutdown", "command", "removal"])
@pytest.mark.parametrize(("impaired", "healthy"), ["bc", "cb"])
@pytest.mark.parametrize(
    ("severity", "kind"), [("warning", "provider-unreachable"), ("critical", "state-directory")]
)
async def test_transfer_avoids_a_member_that_has_just_reported_a_fault(
    autojump_clock: Clock,
    tmp_path: Path,
    how: str,
    impaired: str,
    healthy: str,
    severity: Severity,
    kind: str,
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(1)
        made.daemons[impaired].member.own_alerts.put(severity, kind, impaired, "broken", "fix it")
        if how == "shutdown":
            await a.member.elector.leave()
        elif how == "command":
            await a.raft("leadership_transfer")
        else:
            await a.raft("remove_server", "a", "0")
        assert (await made.wait_lease(but="a")).name == healthy


@pytest.mark.parametrize(("current", "outdated"), ["bc", "cb"])
@pytest.mark.parametrize("is_impaired", [False, True])
async def test_transfer_prefers_a_working_member_with_the_active_configuration(
    autojump_clock: Clock, tmp_path: Path, current: str, outdated: str, is_impaired: bool
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        for name, daemon in made.daemons.items():
            daemon.member.announce_config_digest("old" if name == outdated else "new")
        await a.member.store.propose((ActivateConfig(ConfigDigests("new")),))
        if is_impaired:
            alerts = made.daemons[current].member.own_alerts
            alerts.put("warning", "provider-unreachable", current, "", "")
        await trio.sleep(1)
        await a.member.elector.leave()
        assert (await made.wait_lease(but="a")).name == (outdated if is_impaired else current)


@pytest.mark.parametrize("named", ["a", "b", None])
async def test_leader_knows_whether_an_operator_named_it(
    autojump_clock: Clock, tmp_path: Path, named: str | None
) -> None:
    async with raft_cluster(tmp_path, "b") as (made, a):
        command = ("leadership_transfer_to_server", named, f"{named}:1")
        await a.raft(*(command if named else ("leadership_transfer",)))
        leader = (await made.wait_lease(but="" if named == "a" else "a")).member
        assert (leader.elector.named_term == leader.node.member.term) == (named is not None)


async def test_impaired_member_takes_over_if_no_other_is_connected(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        made.daemons["b"].member.own_alerts.put("warning", "provider-unreachable", "b", "", "")
        await made.shut(made.daemons["c"])
        await trio.sleep(1)
        assert await a.member.elector.hand_over(None) == ("b", 2)


@pytest.mark.parametrize("pause_s", [0.05, 1.0])
async def test_many_planned_transfers_raise_no_alert(
    autojump_clock: Clock, tmp_path: Path, pause_s: float
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, _):
        await trio.sleep(2)  # The alerts of members that wait to be added end.
        for _ in range(24):
            await (await made.wait_lease()).raft("leadership_transfer")
            await trio.sleep(pause_s)
            assert not [row for daemon in made.daemons.values() for row in daemon.rows]
