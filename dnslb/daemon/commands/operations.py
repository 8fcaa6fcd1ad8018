"""Gives operators' commands to the controller, and waits for their results.

The controller decides whether a command is allowed. Each command gets an answer, or the sentence
that its result is unknown.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from itertools import count

import trio

from dnslb.daemon.commands import propagation_wait as waiting
from dnslb.daemon.commands.outcome import Published, awaited, is_settled, published_of, sentences
from dnslb.daemon.logs import EventLog
from dnslb.decide.events import Answer, CommandGiven, Event
from dnslb.errors import CommandRefused, NoLeader
from dnslb.model.instant import Now
from dnslb.model.normalize import read_called
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.status import LogEntry, Status
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.ports import Operations, Watched

COMMANDS_MAX = 100
"""How many may wait at once; operators and scripts are few."""
CHECK_S_MAX = 5.0
TOLD_S_MAX = 0.5
"""How long a result takes from the check to the status."""


class DaemonOperations:
    """Implements `dnslb.ports.Operations`."""

    def __init__(
        self,
        status: Watchable[Status],
        log: EventLog,
        clock: Clock,
        tell: Callable[[Event], None],
        look: Callable[[str], Awaitable[None]],
    ) -> None:
        """``look``: has the endpoints checked that an operator calls so, and waits for it."""
        self._status = status
        self._log = log
        self._clock = clock
        self._tell = tell
        self._look = look
        self._tickets = count(1)
        self._waiting: dict[int, tuple[trio.Event, list[Answer]]] = {}
        self.began_wall = clock.now().wall
        """When the present lease began: what was written before is not among the changes."""
        self.stopping = False

    @property
    def status(self) -> Watched[Status]:
        return self._status

    @property
    def log(self) -> Watched[tuple[LogEntry, ...]]:
        return self._log

    def answer(self, answer: Answer) -> None:
        """The controller's answer to a command. Nobody may be waiting for it any more."""
        if (waiting := self._waiting.get(answer.ticket)) is not None:
            event, box = waiting
            box.append(answer)
            event.set()

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        before, given = published_of(self._status.value), self._clock.now()
        answer: Answer | None = None
        limit = f"{round(timeout_s, 1):g} s"
        late: tuple[str, ...] = (f"not all of it shows in DNS after {limit}",)
        with trio.move_on_after(timeout_s) as patience:
            if command.kind == "clear":
                # What was seen before a restart says nothing of the server that returns.
                await self._look(read_called(command.subjects[0]))
            if command.kind == "drain":
                # What lives decides whether it is allowed, and after a start nobody knows that yet.
                with trio.move_on_after(CHECK_S_MAX):
                    await self._status.wait_value(lambda status: status.gate is None)
            answer = await self._ask(command)
            if not answer.ok:
                raise CommandRefused(answer.sentence)
            found = answer
            if command.wait:
                return await self._wait_answered(command, answer, before, given, patience.deadline)
            if command.kind == "clear":
                await self._wait_checked(answer)
            await self._status.wait_value(
                lambda status: is_settled(status, command, found, given.wall)
            )
            late = ()
        if answer is None:
            sentence = (
                f"no answer within {limit}: it may or may not be done; "
                "look at dnslbctl status and dnslbctl events"
            )
            return CommandReply(False, (sentence,))
        detail = sentences(before, self._status.value, command, answer)
        if command.wait:
            lagging = waiting.lagging(self._status.value, answer)
            return CommandReply(False, (*late, *detail, *lagging), waited=True)
        return CommandReply(True, (answer.sentence, *detail, *late))

    async def _wait_answered(
        self, command: Command, answer: Answer, before: Published, given: Now, deadline: float
    ) -> CommandReply:
        """Until people get of DNS what the command wants, or that cannot be by the ``deadline``.
        Raises `NoLeader` when another instance has to go on with it."""
        done_wall: float | None = None
        why: str | None = None
        while why is None:
            status, revision = self._status.value, self._status.revision
            if status.lease is None:
                raise NoLeader("this instance does not lead any more; the order stands: repeat it")
            found_wall = waiting.since_wall(status, command, answer, self.began_wall)
            done_wall = found_wall and min(found_wall, done_wall or found_wall)
            # The wall clock may be set meanwhile.
            done_mono = math.inf if done_wall is None else given.mono + done_wall - given.wall
            if done_mono <= self._clock.now().mono:
                break
            why = waiting.why_in_vain(status, command, answer)
            if why is None and done_wall is not None:
                is_over = done_wall > (command.expires_wall or math.inf)
                if is_over or done_mono > deadline:
                    why = waiting.why_too_late(status, answer, done_wall, is_over=is_over)
            if why is None:
                with trio.move_on_at(done_mono):
                    await self._status.wait_changed(revision)
        if why is not None:
            stands = command.kind == "clear" or waiting.is_in_force(status, answer)
            return CommandReply(False, (why, answer.sentence) if stands else (why,), waited=True)
        detail = sentences(before, status, command, answer)
        seen = waiting.seen(status, command, answer)
        return CommandReply(True, (answer.sentence, *detail, *seen), waited=True)

    async def _wait_checked(self, answer: Answer) -> None:
        """Until all that may return is seen alive, or the other members have checked it, too: they
        do so when they hear of the end of the order."""
        status = self._status.value
        checks = [one.endpoint.monitor for one in awaited(status, answer)]
        longest_s = max((m.timeout_s for m in checks if len(status.agents) > 1), default=0.0)
        with trio.move_on_after(min(longest_s, CHECK_S_MAX) + TOLD_S_MAX):
            await self._status.wait_value(lambda status: not any(awaited(status, answer)))

    async def _ask(self, command: Command) -> Answer:
        if self.stopping:
            raise CommandRefused("this instance is stopping; nothing was changed")
        if len(self._waiting) >= COMMANDS_MAX:
            raise CommandRefused(
                f"{COMMANDS_MAX} commands wait already; nothing was changed, try again"
            )
        ticket = next(self._tickets)
        event, box = trio.Event(), list[Answer]()
        self._waiting[ticket] = (event, box)
        try:
            self._tell(CommandGiven(ticket, command))
            await event.wait()
        finally:
            del self._waiting[ticket]
        return box[0]


class LeaderOperations:
    """`Operations` in a cluster: status and log are those of this member, commands go to the
    leader. ``perform`` does that, also if this member leads."""

    def __init__(
        self, local: Operations, perform: Callable[[Command, float], Awaitable[CommandReply]]
    ) -> None:
        self._local = local
        self._perform = perform

    @property
    def status(self) -> Watched[Status]:
        return self._local.status

    @property
    def log(self) -> Watched[tuple[LogEntry, ...]]:
        return self._local.log

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        return await self._perform(command, timeout_s)
