"""The leader's part in a rollout: it compares what all members have parsed, and sets the order.

A health state needs a majority of the members to run the leader's checks. So followers apply first,
until the leader completes a majority, and then the rest follow. At every moment, a majority then
has the leader's configuration, and each name can fail over.

If a member fails before the leader has applied, the rollout stops, because that majority is no
longer certain. After that, the other members continue.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import trio

from dnslb.api.quorum import majority
from dnslb.api.text import join_words
from dnslb.daemon.rollout.steps import Step, StepRequest, StepResult, TakeStep
from dnslb.election.raft.peers.peer_queries import Parts, describe_differences
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterView
from dnslb.model.grouping import group_pairs

DIGEST_LENGTH_SHOWN = 8
_UNCHANGED = "no member has reloaded"


class Rollout:
    """One run of ``reload --all`` on the member ``leader_id``."""

    def __init__(
        self,
        request: StepRequest,
        leader_id: str,
        get_view: Callable[[], ClusterView],
        take_step: TakeStep,
    ) -> None:
        self._request = request
        self._leader_id = leader_id
        self._get_view = get_view
        self._take_step = take_step
        members = get_view().members
        self._member_ids = sorted(member.id for member in members)
        self._voter_ids = sorted(member.id for member in members if member.suffrage == "voter")
        # The result of "prepare" for each member that has responded, sorted by member.
        self._prepared: dict[str, StepResult] = {}
        # Why each of the others has not.
        self._silence_by_member: dict[str, str] = {}

    async def run(self) -> StepResult:
        """Take all steps, and return the reply to the operator."""
        self._prepared, self._silence_by_member = await self._ask_all("prepare", self._member_ids)
        reasons = self._objections() or await self._differences()
        if reasons := reasons + (self._absence_errors() or self._leadership_errors()):
            result = StepResult(False, (f"reload refused; {_UNCHANGED}:", *reasons))
        elif self._request.is_check:
            result = StepResult(True, (self._headline(), *self._warnings(self._prepared)))
        else:
            result = await self._apply_in_order()
        await self._ask_all("discard", self._prepared)
        return result

    async def _ask(self, member: str, step: Step) -> StepResult:
        return await self._take_step(member, StepRequest(self._request.rollout_id, step))

    async def _ask_all(
        self, step: Step, members: Iterable[str]
    ) -> tuple[dict[str, StepResult], dict[str, str]]:
        """Return the results of the members that respond, and why each other one does not."""
        results: dict[str, StepResult] = {}
        errors: dict[str, str] = {}

        async def ask(member: str) -> None:
            try:
                results[member] = await self._ask(member, step)
            except CommandRefused as error:
                errors[member] = str(error)

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
        return dict(sorted(results.items())), dict(sorted(errors.items()))

    # ---------------------------------------------------------------------------------- refusals

    def _objections(self) -> list[str]:
        failed = {member: result for member, result in self._prepared.items() if not result.ok}
        return [f"{join_words(ids)}: {line}" for line, ids in _members_by_line(failed).items()]

    async def _differences(self) -> list[str]:
        """Describe how each other configuration differs from the leader's."""
        members_by_digest = group_pairs((r.digest, member) for member, r in self._prepared.items())
        if len(members_by_digest) < 2 or self._leader_id not in self._prepared:
            return []
        own_group = members_by_digest.pop(self._prepared[self._leader_id].digest)
        own_parts = await self._parts_of(self._leader_id)
        lines = []
        for group in members_by_digest.values():
            line = f"the files of {join_words(group)} differ from those of {join_words(own_group)}"
            if own_parts and (parts := await self._parts_of(group[0])):
                line += f": {describe_differences(parts, own_parts, group[0], self._leader_id)}"
            lines.append(line)
        return [*lines, "copy the same files to every member, and repeat the command"]

    async def _parts_of(self, member: str) -> Parts:
        # Without them, as when they are too large to send, the difference only has no details.
        with suppress(CommandRefused):
            return (await self._ask(member, "compare")).parts
        return {}

    def _absence_errors(self) -> list[str]:
        lines = [f"{m} is unreachable: {reason}" for m, reason in self._silence_by_member.items()]
        quorum = majority(len(self._voter_ids))
        responding_count = sum(voter in self._prepared for voter in self._voter_ids)
        if self._leader_id not in self._prepared:
            return lines
        if responding_count < quorum:
            count_text = f"{responding_count} of {len(self._voter_ids)} voters responded"
            return [*lines, f"only {count_text}, and {quorum} must reload together"]
        if lines and not self._request.skips_unreachable:
            return [*lines, "to reload the other members anyway, add --yes"]
        return []

    def _leadership_errors(self) -> list[str]:
        if self._get_view().role == "leader":
            return []
        return [f"{self._leader_id} is no longer the leader; repeat the command"]

    # ---------------------------------------------------------------------------------- applying

    def _order(self) -> list[str]:
        followers = [member for member in self._prepared if member != self._leader_id]
        followers.sort(key=lambda member: member not in self._voter_ids)
        position = majority(len(self._voter_ids)) - 1
        return [*followers[:position], self._leader_id, *followers[position:]]

    async def _apply_in_order(self) -> StepResult:
        applied: dict[str, StepResult] = {}
        errors: list[str] = []
        order = self._order()
        for member in order:
            try:
                result = await self._ask(member, "apply")
            except CommandRefused as error:
                errors.append(f"{member} may or may not have reloaded: {error}")
            else:
                if result.ok:
                    applied[member] = result
                else:
                    errors += (f"{member} has not reloaded: {line}" for line in result.lines)
            if errors and self._leader_id not in applied:
                if remaining := order[order.index(member) + 1 :]:
                    errors.append(f"stopped before {join_words(remaining)}")
                break
        labels = [f"{m} (leader)" if m == self._leader_id else m for m in applied]
        progress = [f"reloaded {', '.join(labels)}"] if labels else []
        if errors:
            headline = "the reload was interrupted; repeat the command:"
            return StepResult(False, (headline, *progress, *errors))
        return StepResult(True, (self._headline(), *progress, *self._warnings(applied)))

    # ------------------------------------------------------------------------------------ the reply

    def _headline(self) -> str:
        own = self._prepared[self._leader_id]
        count = len(self._prepared)
        subject = "1 member has" if count == 1 else f"{count} members have"
        if self._silence_by_member:
            subject = f"{count} of {len(self._member_ids)} members have"
        changes = own.changes
        outdated = ((r.changes, member) for member, r in self._prepared.items() if not r.is_current)
        if own.is_current and (members_by_changes := group_pairs(outdated)):
            texts = (f"on {join_words(ids)}, {text}" for text, ids in members_by_changes.items())
            changes = "; ".join(texts)
        return f"{subject} configuration {own.digest[:DIGEST_LENGTH_SHOWN]}: {changes}"

    def _warnings(self, results: Mapping[str, StepResult]) -> Iterator[str]:
        for member, reason in self._silence_by_member.items():
            yield (
                f"warning: skipped {member} ({reason}); give it the same files, and repeat the "
                "command when it is reachable"
            )
        for setting in self._prepared[self._leader_id].other_digests:
            pairs = ((r.other_digests.get(setting), member) for member, r in self._prepared.items())
            if len(groups := group_pairs(pairs)) > 1:
                yield f"warning: {setting} differs between {_contrast(list(groups.values()))}"
        for line, members in _members_by_line(results).items():
            yield line if len(members) == len(results) else f"{join_words(members)}: {line}"


def _members_by_line(results: Mapping[str, StepResult]) -> dict[str, list[str]]:
    """Group the members by what they report. Those with the same files report the same."""
    return group_pairs(
        (line, member)
        for member in sorted(results)
        for line in dict.fromkeys(results[member].lines)
    )


def _contrast(groups: Sequence[Sequence[str]]) -> str:
    return join_words(
        [group[0] if len(group) == 1 else f"({', '.join(group)})" for group in groups]
    )
