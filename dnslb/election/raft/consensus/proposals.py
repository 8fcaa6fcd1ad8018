"""Appends proposed commands to the log, applies committed ones, and reports each result once."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.log import COMMAND_BYTES_MAX, COMMAND_TYPE, RaftEntry
from dnslb.errors import CommandRefused, StoreError

PROPOSALS_MAX = 1024
"""The maximum number of proposals that may be waiting for a result."""


@dataclass(frozen=True, slots=True)
class ProposalResult:
    """The final outcome of a proposal, identified by its ticket."""

    ticket: int
    index: int
    outcome: Literal["applied", "replaced", "unknown"]
    """What became of the proposal.

    "replaced" means that another leader's entry was committed at this index. "unknown" means that a
    snapshot overwrote that part of the log, so the command may or may not have been applied.
    """
    result: object = None
    """The value that the state machine returned, or the `CommandRefused` that it raised."""


class ProposalTracker:
    """Follows this member's proposals from the log to the state machine."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._last_ticket = 0
        # The proposals that have no result yet: log index -> (ticket, term).
        self.open_by_index: dict[int, tuple[int, int]] = {}
        # The results that the current event has produced so far.
        self.results: list[ProposalResult] = []

    def check_limits(self, commands: Sequence[bytes], *, queued_count: int = 0) -> None:
        """Raise `CommandRefused` if a command is too large or too many would be pending.

        ``queued_count`` is the number of other commands that the caller will propose first.
        """
        if len(self.open_by_index) + queued_count + len(commands) > PROPOSALS_MAX:
            raise CommandRefused(f"{PROPOSALS_MAX} commands are already pending; try again later.")
        if any(len(command) > COMMAND_BYTES_MAX for command in commands):
            raise CommandRefused(f"The command exceeds the limit of {COMMAND_BYTES_MAX} bytes.")

    def issue_tickets(self, count: int) -> list[int]:
        self._last_ticket += count
        return list(range(self._last_ticket - count + 1, self._last_ticket + 1))

    def append(self, tickets: Sequence[int], commands: Sequence[bytes]) -> None:
        """Append the commands to the leader's log."""
        log = self._context.log
        for ticket, command in zip(tickets, commands, strict=True):
            entry = RaftEntry(command, log.last + 1, self._context.engine.term)
            log.append(entry)
            self.open_by_index[entry.position] = (ticket, entry.term)

    def apply_committed(self, entry: RaftEntry) -> None:
        """Apply the next committed entry, and complete the proposal that was waiting for it."""
        result = self._apply_entry(entry) if entry.command[:1] == COMMAND_TYPE else None
        if entry.position not in self.open_by_index:
            return
        ticket, term = self.open_by_index.pop(entry.position)
        if term == entry.term:
            self.results.append(ProposalResult(ticket, entry.position, "applied", result))
        else:
            self.results.append(ProposalResult(ticket, entry.position, "replaced"))

    def _apply_entry(self, entry: RaftEntry) -> object:
        """Apply a command to the state machine, and return its result or its refusal.

        A refusal does not stop the log, because every member refuses alike. Any other error does,
        since the entry would otherwise be lost.
        """
        limit = self._context.settings.command_version
        version = entry.command[1] if len(entry.command) > 1 else 0
        if version > limit:
            raise StoreError(
                "This member cannot read the Raft log, because a newer dnslb wrote to it "
                f"(command version {version}; this dnslb supports only up to {limit}). Upgrade "
                "this member."
            )
        try:
            return self._context.state_machine.apply(entry.position, version, entry.command[2:])
        except CommandRefused as refusal:
            return refusal

    def complete_overwritten(self, index: int) -> None:
        """Complete the proposals whose entries the leader's snapshot has replaced."""
        for position in [entry_index for entry_index in self.open_by_index if entry_index <= index]:
            ticket, _ = self.open_by_index.pop(position)
            self.results.append(ProposalResult(ticket, position, "unknown"))
