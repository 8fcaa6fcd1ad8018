"""The order of a rollout, and where it stops, with members that fail at chosen steps."""

from collections.abc import Mapping

import pytest
import trio

from dnslb.daemon.rollout.leader import Rollout
from dnslb.daemon.rollout.steps import StepRequest, StepResult
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterView, MemberView

SILENT = CommandRefused("no response")


class Members:
    """Members named by one letter, of which "a" leads. A digit is a non-voter."""

    def __init__(self, ids: str, faults: Mapping[str, StepResult | Exception] = {}) -> None:
        self._ids = ids
        self._faults = faults
        self.role = "leader"
        self.applied = ""

    def view(self) -> ClusterView:
        members = tuple(
            MemberView(id_, "", "nonvoter" if id_.isdigit() else "voter", "follower", False, "")
            for id_ in self._ids
        )
        return ClusterView(self.role, 1, ("a", ""), members)

    async def take_step(self, member: str, request: StepRequest) -> StepResult:
        await trio.lowlevel.checkpoint()
        fault = self._faults.get(f"{member} {request.step}")
        if isinstance(fault, Exception):
            raise fault
        if fault is None and request.step == "apply":
            self.applied += member
        return fault or StepResult(True, digest="d", changes="adds x")

    async def roll_out(self, **options: bool) -> StepResult:
        return await Rollout(
            StepRequest("", "lead", **options), "a", self.view, self.take_step
        ).run()


@pytest.mark.parametrize("order", ["a", "ba", "bac", "bcad", "bcade", "bac1", "a12"])
async def test_leader_completes_the_majority_of_the_voters(order: str) -> None:
    members = Members("".join(sorted(order)))
    assert (await members.roll_out()).ok
    assert members.applied == order


async def test_skipped_member_does_not_count_for_the_majority() -> None:
    members = Members("abcde", {"b prepare": SILENT})
    result = await members.roll_out(skips_unreachable=True)
    assert members.applied == "cdae"
    assert result.lines[0] == "4 of 5 members have configuration d: adds x"
    assert result.lines[2].startswith("warning: skipped b (no response)")


async def test_headline_has_the_followers_changes_if_the_leader_has_already_reloaded() -> None:
    current = StepResult(True, digest="d", changes="changes nothing", is_current=True)
    result = await Members("abc", {"a prepare": current}).roll_out()
    assert result.lines[0] == "3 members have configuration d: on b and c, adds x"


async def test_yes_does_not_replace_a_majority() -> None:
    members = Members("abc1", {"b prepare": SILENT, "c prepare": SILENT})
    result = await members.roll_out(skips_unreachable=True)
    assert (result.ok, members.applied) == (False, "")
    assert result.lines[-1] == "only 1 of 3 voters responded, and 2 must reload together"


async def test_former_leader_applies_nothing() -> None:
    members = Members("abc")
    members.role = "follower"
    assert ((await members.roll_out()).ok, members.applied) == (False, "")


async def test_same_error_of_several_members_is_shown_once() -> None:
    error = StepResult(False, ("f:1: wrong",))
    result = await Members("abc", {"a prepare": error, "c prepare": error}).roll_out()
    assert result.lines[1:] == ("a and c: f:1: wrong",)


async def test_difference_is_refused_even_if_its_details_cannot_be_sent() -> None:
    members = Members("abc", {"c prepare": StepResult(True, digest="e"), "c compare": SILENT})
    result = await members.roll_out()
    assert (result.lines[1], members.applied) == ("the files of c differ from those of a and b", "")


async def test_failure_before_the_leader_stops_the_rollout() -> None:
    result = await (members := Members("abcde", {"c apply": SILENT})).roll_out()
    assert (result.ok, members.applied) == (False, "b")
    assert result.lines[1:] == (
        "reloaded b",
        "c may or may not have reloaded: no response",
        "stopped before a, d and e",
    )


async def test_failure_after_the_leader_does_not_stop_the_others() -> None:
    members = Members("abcde", {"d apply": StepResult(False, ("it is stopping",))})
    result = await members.roll_out()
    assert (result.ok, members.applied) == (False, "bcae")
    assert result.lines[-1] == "d has not reloaded: it is stopping"
