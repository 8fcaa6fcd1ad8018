"""One member's part in a rollout: it parses its own files, holds the result, and applies it.

An objection goes only to the operator who asked. It raises no alert, because nothing has changed.
"""

from collections.abc import Callable, Iterator

import trio

from dnslb.api.text import plural
from dnslb.config.config import Config
from dnslb.config.digests import digest_other_settings, digest_parts
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.daemon.instance import Instance
from dnslb.daemon.reload import (
    Candidate,
    apply_candidate,
    load_candidate,
    provider_change_error,
    reload_notes,
)
from dnslb.daemon.reload_summary import summarize_reload
from dnslb.daemon.rollout.steps import StepResult
from dnslb.errors import DnslbError

LINES_MAX = 20
"""The most errors or warnings that one member reports."""
_SUPERSEDED = "another reload has started, or it has restarted, since it checked its files"


class RolloutMember:
    """Holds at most one configuration: that of the latest rollout."""

    def __init__(self, instance: Instance, load_config: Callable[[], Config]) -> None:
        self._instance = instance
        self._load_config = load_config
        self._held_by_rollout: dict[str, Candidate] = {}

    async def prepare(self, rollout_id: str) -> StepResult:
        """Check the files, and hold their configuration if a reload would accept it."""
        candidate, result = await self.check(rollout_id)
        if candidate is not None:
            self._held_by_rollout = {rollout_id: candidate}
        return result

    async def check(self, rollout_id: str = "") -> tuple[Candidate | None, StepResult]:
        """Parse the files, and return their configuration unless a reload would reject it."""
        instance = self._instance
        try:
            candidate = await load_candidate(instance, self._load_config)
        except ConfigProblems as error:
            errors = [str(problem) for problem in error.problems]
            return None, StepResult(False, _limited(errors, "more error"))
        config = candidate.config
        if objections := await self._find_objections(config):
            return None, StepResult(False, objections)
        notes = _limited(reload_notes(instance, config), "more warning")

        def describe() -> StepResult:
            return StepResult(
                True,
                notes,
                digest=config.digest,
                changes=summarize_reload(candidate.base, config),
                is_current=candidate.base.digest == config.digest,
                other_digests=digest_other_settings(config, salt=rollout_id),
            )

        return candidate, await trio.to_thread.run_sync(describe, abandon_on_cancel=True)

    async def _find_objections(self, config: Config) -> tuple[str, ...]:
        instance = self._instance
        if changes := tuple(identity_changes(instance.config, config)):
            return changes
        providers = instance.parts.providers
        if reason := provider_change_error(providers.effective_config(instance.config), config):
            return (reason,)
        try:
            await providers.check_new(config)
        except DnslbError as error:
            return (str(error),)
        return ()

    async def compare(self, rollout_id: str) -> StepResult:
        """Return the digests by which the leader can name a difference."""
        if (candidate := self._held_by_rollout.get(rollout_id)) is None:
            return StepResult(False, (_SUPERSEDED,))
        parts = await trio.to_thread.run_sync(digest_parts, candidate.config)
        return StepResult(True, parts=parts)

    def apply(self, rollout_id: str) -> StepResult:
        """Apply the held configuration, whatever the files contain by now."""
        instance = self._instance
        candidate = self._held_by_rollout.pop(rollout_id, None)
        if candidate is None or candidate.base is not instance.latest_config:
            return StepResult(False, (_SUPERSEDED,))
        if instance.parts.operations.is_stopping:
            return StepResult(False, ("it is stopping",))
        outcome = apply_candidate(instance, candidate)
        if not outcome.reply.ok:
            return StepResult(False, outcome.reply.sentences)
        return StepResult(True, _limited(outcome.notes, "more warning"))

    def discard(self, rollout_id: str) -> StepResult:
        self._held_by_rollout.pop(rollout_id, None)
        return StepResult(True)


def identity_changes(running: Config, new: Config) -> Iterator[str]:
    """Yield an error for each change that would make a member another one at its next start.

    The usual cause is a combined file that was copied from another member.
    """
    if running.raft is None:
        return
    values: dict[str, tuple[object, object]] = {"election": (running.election, new.election)}
    if new.raft is not None:
        values = {
            "instance-identifier": (running.instance_id, new.instance_id),
            "raft-address": (running.raft.address, new.raft.address),
            "raft-dir": (running.raft.directory.parent, new.raft.directory.parent),
        }
    changes = [f"{key} from {old} to {now}" for key, (old, now) in values.items() if old != now]
    if changes:
        yield (
            f"its files change its identity ({', '.join(changes)}). If you copied another "
            "member's file, restore this one's; dnslb cluster split moves these settings out of "
            "the shared file. If you meant the change, restart this member"
        )


def _limited(lines: list[str], noun: str) -> tuple[str, ...]:
    if (omitted_count := len(lines) - LINES_MAX) > 0:
        return (*lines[:LINES_MAX], f"{plural(omitted_count, noun)}; dnslb check lists them")
    return tuple(lines)
