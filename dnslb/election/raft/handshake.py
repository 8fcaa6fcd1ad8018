"""How a stream between members begins: frames, the greeting, and the check for copies.

A copy of a member's directory must not take part beside the member itself. So each process adds a
random run id to its directory, and each member remembers the last run that it accepted of every
other. An old copy lacks that run. A copy of a running member has it, so that member adds another
run as soon as a second process appears under its name.
"""

from __future__ import annotations

import struct
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Annotated, Literal, Protocol, Self, TypeVar

import msgspec
import trio
from msgspec import Meta, Struct

from dnslb.election.raft.log import Configuration, decode
from dnslb.election.raft.message_text import OTHER_CLUSTER, PLACE, add, parted, replace
from dnslb.errors import InvalidValue

_encode = msgspec.msgpack.Encoder().encode

# ------------------------------------------------------------------------- frames and greeting
#
# How a stream begins; a frame is its length in four bytes, big-endian, and that many bytes:
#
#     MAGIC  frame(Hello) ──►               from the side that dialled
#          ◄── frame(Hello | Refusal)
#     frame(Introduction), frame(Verdict), frame(Begin)    from both, if both know runs
#     frame(message) ◄──► frame(message)

MAGIC = b"\x00dnslb\x00\x01"
"""The zero byte tells a member from HTTP and TLS; the last byte is the version of what follows."""

HELLO_BYTES_MAX = 2048
SENTENCE_LENGTH_MAX = 500
_LENGTH = struct.Struct(">I")

_Id = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9._-]{1,128}\Z")]
_Token = Annotated[str, Meta(pattern=r"\A[0-9a-f]{0,64}\Z")]


class Hello(Struct, frozen=True, array_like=True, tag="hello", forbid_unknown_fields=True):
    """``to``: the id that the sender expects here. ``cluster_id``: "" until it belongs to a
    cluster. ``purpose`` "probe": it only wants to know who answers."""

    id: _Id
    to: _Id
    cluster_id: _Token
    incarnation: Annotated[str, Meta(pattern=r"\A[0-9a-f]{1,64}\Z")]
    command_version: Annotated[int, Meta(ge=1, le=255)]
    purpose: Literal["member", "probe"] = "member"


class Refusal(Struct, frozen=True, array_like=True, tag="refusal", forbid_unknown_fields=True):
    """``removed``: the sender leads the cluster that the refused member was removed from."""

    sentence: Annotated[str, Meta(max_length=SENTENCE_LENGTH_MAX)]
    removed: bool = False


RUNS_SINCE = 3
"""The command version from which on a member takes part in the exchange of runs. 0.1.0 announces 2
and refuses a greeting with fields that it does not know."""


class Introduction(Struct, frozen=True, array_like=True, tag="introduction"):
    """``run``: of this process (`CopyDetector`). ``accepted``: the receiver's run that was accepted
    last here, "" for none. ``address``: as configured, for people. Later releases may add
    fields."""

    run: Annotated[str, Meta(pattern=r"\A[0-9a-f]{1,64}\Z")]
    accepted: _Token
    address: Annotated[str, Meta(max_length=300)]


class Verdict(Struct, frozen=True, array_like=True, tag="verdict"):
    """``has_run``: the sender's directory knows the run that the receiver accepted last.
    ``objection``: why the receiver is not taken for the member that it claims to be, "" if it is.
    ``passing``: only because another process is starting under the same name."""

    has_run: bool
    objection: Annotated[str, Meta(max_length=SENTENCE_LENGTH_MAX)] = ""
    passing: bool = False


class Begin(Struct, frozen=True, array_like=True, tag="begin"):
    """All voters that can be asked have agreed to the sender: messages follow."""


Greeting = Hello | Refusal
RunCheck = Introduction | Verdict | Begin
_greetings = msgspec.msgpack.Decoder(Greeting)
_run_checks = msgspec.msgpack.Decoder(RunCheck)


def frame(data: bytes) -> bytes:
    return _LENGTH.pack(len(data)) + data


def greeting_frame(greeting: Greeting | RunCheck) -> bytes:
    return frame(_encode(greeting))


def greeting_from_bytes(data: bytes) -> Greeting:
    """Raises `InvalidValue`."""
    return decode(_greetings, data, "this is no greeting of a member")


def run_check_from_bytes(data: bytes) -> RunCheck:
    """Raises `InvalidValue`."""
    return decode(_run_checks, data, "this is not what follows a greeting")


class FrameReader:
    """Splits a stream into frames; ``bytes_max`` may be raised in between. A frame that is too long
    is refused by its length, before it has arrived."""

    def __init__(self, bytes_max: int = HELLO_BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> None:
        self._buffer += data

    def frames(self) -> Iterator[bytes]:
        """All complete frames. Raises `InvalidValue` for a length of 0 or above the limit."""
        while (one := self.next_frame()) is not None:
            yield one

    def next_frame(self) -> bytes | None:
        buffer = self._buffer
        if len(buffer) < _LENGTH.size:
            return None
        [length] = _LENGTH.unpack_from(buffer)
        if not 0 < length <= self.bytes_max:
            raise InvalidValue(f"a frame of {length} bytes, at most {self.bytes_max} are taken")
        end = _LENGTH.size + length
        if len(buffer) < end:
            return None
        data = bytes(buffer[_LENGTH.size : end])
        del buffer[:end]
        return data


@dataclass(frozen=True, slots=True)
class ConnectionFailure:
    """Why there is no stream to or from a peer. ``spoken``: a process answered there; False where
    nobody did. ``removed``: as in `Refusal`. ``copy``: it is a copy of the peer (`CopyDetector`).
    ``step``: what a person should do, if that is known."""

    sentence: str
    spoken: bool = True
    removed: bool = False
    copy: bool = False
    step: str = ""

    def __str__(self) -> str:
        return f"{self.sentence.removesuffix('.')}: {self.step}." if self.step else self.sentence

    @classmethod
    def refusal(cls, text: str, address: str = PLACE, before: str = "", **more: bool) -> Self:
        """``text``: as `why_refused` gives it, here or at ``address``."""
        why, step = parted(text)
        return cls(f"{before}{why}.", step=step.replace(PLACE, address), **more)


@dataclass(frozen=True, slots=True)
class Identity:
    """This member as it greets others. ``cluster_id``: "" until it belongs to a cluster. ``leads``:
    its configuration is the newest; that of a follower may lack members. ``removed_members``: by
    id, who removed them and when."""

    id: str
    incarnation: str
    cluster_id: str
    command_version: int
    configuration: Configuration
    leads: bool = False
    removed_members: Mapping[str, str] = field(default_factory=dict)

    def hello(self, to: str, purpose: Literal["member", "probe"] = "member") -> Hello:
        return Hello(self.id, to, self.cluster_id, self.incarnation, self.command_version, purpose)


def why_refused(us: Identity, hello: Hello) -> str | None:
    """Why a peer is refused, then what to do (`advice.parted`); None when it is accepted. Both ends
    show it. A member is its id together with the incarnation of its directory (`safety.md` 5.2)."""
    if hello.to != us.id:
        return f"This is {us.id}, not {hello.to}: {_step_to_successor(us, hello)}."
    if hello.purpose == "probe":
        return None
    if hello.id == us.id:
        return f"Two instances are called {us.id}: give one of them another -instance-id."
    if us.cluster_id and hello.cluster_id and us.cluster_id != hello.cluster_id:
        return (
            f"{hello.id} belongs to cluster {hello.cluster_id}, {us.id} to {us.cluster_id}: "
            f"{OTHER_CLUSTER}."
        )
    member = us.configuration.find(hello.id)
    if member is not None and member.incarnation != hello.incarnation:
        return (
            f"{hello.id} lost its directory, or another one runs under its name: "
            f"{replace(hello.id, hello.id, member.address)}."
        )
    if is_removed(us, hello):
        words = us.removed_members.get(hello.id)
        how = f"was taken out of this cluster {words}" if words else "is no member any more"
        return f"{hello.id} {how}: stop it and move its directory away, or {add(hello.id)}."
    if member is None and us.cluster_id and (us.leads or not hello.cluster_id):
        return f"{hello.id} is not a member of this cluster: stop it, or {add(hello.id)}."
    return None


def _step_to_successor(us: Identity, hello: Hello) -> str:
    """Whoever asks finds this member at the address of another one."""
    is_member = us.cluster_id and us.cluster_id == hello.cluster_id
    if is_member or hello.purpose == "probe":
        return f"check the address of {hello.to}"
    return f"if it replaces {hello.to}, {replace(hello.to, us.id)}"


def is_removed(us: Identity, hello: Hello) -> bool:
    """Whether that peer was removed from the cluster that this member leads."""
    ours = us.leads and bool(us.cluster_id) and hello.cluster_id == us.cluster_id
    return ours and us.configuration.find(hello.id) is None


READ_BYTES = 256 * 1024
BROKEN_STREAM = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)
NO_MEMBER = (*BROKEN_STREAM, InvalidValue)
"""What a stream raises whose other end is gone, or speaks no language of members."""


async def read_some(stream: trio.abc.Stream) -> bytes | bytearray:
    """Some bytes. Raises `trio.BrokenResourceError` at the end: no stream between members ends in
    an orderly way."""
    data = await stream.receive_some(READ_BYTES)
    if not data:
        raise trio.BrokenResourceError("the other end closed the stream")
    return data


async def read_frame(stream: trio.abc.Stream, reader: FrameReader) -> bytes:
    """Raises `InvalidValue`, `OSError`, or trio's errors for a broken stream."""
    while (data := reader.next_frame()) is None:
        reader.feed(await read_some(stream))
    return data


# ------------------------------------------------------------------------- check for copies

ADMISSION_S = 1.0
"""How long a new process waits for voters that neither answer nor refuse."""
PROOF_S = 3.0
"""How long a connected member has to prove that it still runs, when another process claims its
name."""
MEETING_S = PROOF_S + ADMISSION_S + 1.0
RENEWAL_S = 3600.0
"""A member whose log grows adds a run this often, so that a backup of it is known to be old. A
younger backup cannot be told from the member, if that never runs again."""
COPIES_MAX = 64

Said = TypeVar("Said", bound=RunCheck)


class RunHistory(Protocol):
    """This member's directory, as far as it concerns runs. Implemented by `node.RaftNode`."""

    def identity(self) -> Identity: ...

    def introduction(self, peer: str) -> Introduction:
        """What this process tells a peer about itself."""

    def has_run(self, run: str) -> bool:
        """Whether our directory had that run."""

    def refused(self, peer: str, failure: ConnectionFailure) -> None: ...


class PeerStreams(Protocol):
    """The streams of this process to other members. Implemented by `transport.Transport`."""

    def is_connected(self, peer: str) -> bool: ...

    def challenge(self, peer: str) -> bool:
        """Asks the connected process for a new run; False if there is none that could answer."""

    def hang_up_all(self) -> None: ...


class CopyDetector:
    """A process takes part only once all voters that can be reached have agreed, and none objects
    (`safety.md` 5.2). So a copy can take part only if nobody who hears the member itself can be
    asked."""

    def __init__(self, directory: RunHistory, streams: PeerStreams) -> None:
        self._directory = directory
        self._streams = streams
        self._waits_for_silent = True
        self._answers: dict[str, str | None] = {}
        self._contests = 0
        self._changed = trio.Event()
        self._meetings: Counter[tuple[str, str]] = Counter()
        self._copies: deque[str] = deque(maxlen=COPIES_MAX)

    async def run(self) -> None:
        """Stops waiting for voters that say nothing, `ADMISSION_S` after the start or a contest."""
        while True:
            contests = self._contests
            await trio.sleep(ADMISSION_S)
            if contests == self._contests:
                self._waits_for_silent = False
                self.wake()
            while contests == self._contests:
                await self._changed.wait()

    # ---------------------------------------------------------------- agreement of the others

    @property
    def objection(self) -> str | None:
        """Why another member takes this process for a copy; None if none does. It then takes no
        part."""
        return next(filter(None, self._answers.values()), None)

    def cannot_ask(self, peer: str) -> None:
        """The peer cannot be reached; an earlier answer still counts."""
        self._answers.setdefault(peer, None)
        self.wake()

    def forget(self, peer: str) -> None:
        """The peer is no member any more."""
        self._answers.pop(peer, None)
        self.wake()

    def _record_answer(self, peer: str, objection: str | None) -> None:
        if self._directory.identity().configuration.find(peer) is None:
            return
        self._answers[peer] = objection
        self.wake()
        if objection is not None:
            self._streams.hang_up_all()

    def wake(self) -> None:
        """To be called when an answer came or a stream ended."""
        self._changed.set()
        self._changed = trio.Event()

    def _contested(self, peer: str) -> None:
        """The peer is greeting another process under our name. Neither takes part before one of
        them has the agreement of all voters at the same time."""
        self._contests += 1
        if self._answers.get(peer) is None:
            self._answers.pop(peer, None)
        self._waits_for_silent = True
        self.wake()

    async def _wait_admission(self) -> bool:
        """Waits until this process may take part; False if a member objects."""
        contests = self._contests
        while self.objection is None and contests == self._contests:
            if not self._waits_for_silent or self._have_all_answered():
                return True
            await self._changed.wait()
        return False

    def _have_all_answered(self) -> bool:
        us = self._directory.identity()
        return all(
            one in self._answers or self._streams.is_connected(one)
            for one in us.configuration.voters - {us.id}
        )

    # ------------------------------------------------------------------------------ meeting

    def is_meeting(self, peer: str) -> bool:
        return any(one == peer for one, _ in self._meetings)

    async def meet(self, stream: trio.abc.Stream, reader: FrameReader, hello: Hello) -> str | None:
        """Exchanges runs after the greeting. Returns the run of the other process once both accept
        each other, "" if its release has no runs, None if either refuses."""
        if not self._both_know_runs(hello):
            self.cannot_ask(hello.id)
            return "" if await self._wait_admission() else None
        with suppress(*NO_MEMBER), trio.move_on_after(MEETING_S):
            return await self._meet(stream, reader, hello.id)
        return None

    def _both_know_runs(self, hello: Hello) -> bool:
        ours = self._directory.identity().command_version
        return min(ours, hello.command_version) >= RUNS_SINCE

    async def _meet(self, stream: trio.abc.Stream, reader: FrameReader, peer: str) -> str | None:
        directory = self._directory
        ours = directory.introduction(peer)
        theirs = await _exchange(stream, reader, ours)
        with self._claimed(peer, theirs.run) as is_alone:
            has_run = not theirs.accepted or directory.has_run(theirs.accepted)
            verdict = Verdict(has_run)
            if not is_alone or directory.introduction(peer).accepted != ours.accepted:
                verdict = Verdict(has_run, "another process starts under its name", passing=True)
            elif await self._is_connected_elsewhere(peer, theirs.run):
                verdict = Verdict(has_run, f"{peer} itself is connected, and answers")
            said = await _exchange(stream, reader, verdict)
            if not said.has_run or verdict.objection:
                # The judgement of a copy does not count.
                self.cannot_ask(peer)
                self._report_copy(peer, theirs, verdict, said)
                return None
            if not has_run:
                us = directory.identity().id
                said = Verdict(True, f"it knows a later run of {us}, which this directory lacks")
            if said.passing:
                self._contested(peer)
                return None
            self._record_answer(peer, f"{peer} says: {said.objection}" if said.objection else None)
            if said.objection:
                return None
            return await self._begin(stream, reader, peer, theirs.run)

    async def _begin(
        self, stream: trio.abc.Stream, reader: FrameReader, peer: str, run: str
    ) -> str | None:
        has_begun = False
        try:
            if await self._wait_admission():
                await _exchange(stream, reader, Begin())
                has_begun = True
                return run
            return None
        finally:
            if not has_begun:
                # Its agreement ends with this stream: it may agree to another process next.
                self.forget(peer)

    def _report_copy(
        self, peer: str, theirs: Introduction, verdict: Verdict, said: Verdict
    ) -> None:
        why = verdict.objection
        if not said.has_run:
            why = f"its directory lacks the last run of {peer} that is known here"
        elif verdict.passing:
            return
        sentence = f"a copy of {peer} runs at {theirs.address} and is refused: {why}"
        self._directory.refused(peer, ConnectionFailure(sentence, copy=True))

    @contextmanager
    def _claimed(self, peer: str, run: str) -> Iterator[bool]:
        """Yields whether no other process claims the same name at this moment."""
        is_alone = not any(one == peer and other != run for one, other in self._meetings)
        self._meetings[peer, run] += 1
        try:
            yield is_alone
        finally:
            self._meetings[peer, run] -= 1
            self._meetings += Counter()

    async def _is_connected_elsewhere(self, peer: str, run: str) -> bool:
        """Whether the real peer is another process, which is connected and answers."""
        known = self._known(peer)
        if run in self._copies or known in ("", run) or not self._streams.challenge(peer):
            return run in self._copies
        with trio.move_on_after(PROOF_S):
            while self._known(peer) == known and self._streams.is_connected(peer):
                await self._changed.wait()
        if self._known(peer) == known:
            return False
        self._copies.append(run)
        return True

    def _known(self, peer: str) -> str:
        """The last run of that member that was accepted here."""
        return self._directory.introduction(peer).accepted

    # ------------------------------------------------------------------------------- probes

    async def is_copy(self, stream: trio.abc.Stream, reader: FrameReader, hello: Hello) -> bool:
        """Whether the process that was probed is a copy of a member. Raises what a stream may."""
        peer = hello.id
        member = self._directory.identity().configuration.find(peer)
        if member is None or member.incarnation != hello.incarnation:
            return False
        if not self._both_know_runs(hello):
            return False
        theirs = await _exchange(stream, reader, self._directory.introduction(peer))
        said = await _exchange(stream, reader, Verdict(has_run=True))
        return not said.has_run or await self._is_connected_elsewhere(peer, theirs.run)

    async def answer_probe(
        self, stream: trio.abc.Stream, reader: FrameReader, hello: Hello
    ) -> None:
        if not self._both_know_runs(hello):
            return
        with suppress(*NO_MEMBER), trio.move_on_after(ADMISSION_S):
            theirs = await _exchange(stream, reader, self._directory.introduction(hello.id))
            has_run = not theirs.accepted or self._directory.has_run(theirs.accepted)
            await _exchange(stream, reader, Verdict(has_run))


async def _exchange(stream: trio.abc.Stream, reader: FrameReader, ours: Said) -> Said:
    """Sends one step of the exchange and returns the other side's."""
    await stream.send_all(greeting_frame(ours))
    theirs = run_check_from_bytes(await read_frame(stream, reader))
    if not isinstance(theirs, type(ours)):
        raise InvalidValue(f"{type(theirs).__name__} came where {type(ours).__name__} was due")
    return theirs
