"""Forms for Raft administration: add, demote, remove, transfer leadership and snapshot. No I/O.

Quorum is predicted from the console's view of the voters. The daemon checks each command again
against its own log.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter

from dnslb.api import messages
from dnslbctl.client import split_address
from dnslbctl.console.forms.base import Field, Form, Judgement, Request, verb_line
from dnslbctl.console.forms.preview import say, warn
from dnslbctl.console.rows import BEHIND_ENTRIES
from dnslbctl.output import Line, plain
from dnslbctl.quorum import is_lost, is_unseen, quorum
from dnslbctl.viewmodel import Picture

TARGET = "/raft"
PREVIOUS = "previous_index"
INDEX_DIGITS_MAX = 18
_INDEX = Field(PREVIOUS, "prev. index", "0", "0 skips the index check", settled=True)
NOT_RAFT = "membership commands need Raft; this instance uses election = {election}"


def raft(command: str, *arguments: str) -> Request:
    return Request(TARGET, {"command": command, "arguments": [*arguments]})


_OUTCOMES = {
    "add_voter": "{id} is now a voter",
    "add_nonvoter": "{id} is now a non-voter",
    "demote_voter": "{id} was demoted to non-voter",
    "remove_server": "{id} was removed from the cluster",
    "snapshot": "snapshot written and log compacted",
}


def outcome(body: Mapping[str, object], values: Mapping[str, object]) -> str:
    """Describe the result of a successful Raft command in one sentence."""
    command, arguments = str(body["command"]), body["arguments"]
    if "term" in values:
        return f"{values['id']} is now the leader (term {values['term']})"
    id_ = arguments[0] if isinstance(arguments, list) and arguments else ""
    sentence = _OUTCOMES[command].format(id=id_)
    return f"{sentence} (configuration index {values['index']})" if "index" in values else sentence


def leaderless(picture: Picture) -> str:
    """Explain why there is no leader to run commands, and what to do about it."""
    status, voters = picture.status, picture.voters()
    if status["election"] != "raft":
        return "there is no leader: no instance holds the Lease; see dnslbctl status"
    if status["role"] in ("waiting", "removed"):
        return f"{plain(status['instance_id'])} is not in a cluster; open the console on a member"
    away = [plain(m["id"]) for m in voters if is_lost(m) or is_unseen(m)]
    missing = quorum(len(voters)) - (len(voters) - len(away))
    if missing <= 0:
        return "there is no leader; an election usually completes within seconds"
    which = "them" if missing == len(away) else f"{'one' if missing == 1 else missing} of them"
    return (
        f"there is no leader: {' and '.join(away)} {'is' if len(away) == 1 else 'are'} "
        f"unreachable from here. Start {which}, or open the console there if already running"
    )


def _arithmetic(before: Sequence[messages.Member], lost_after: int, count_after: int) -> list[Line]:
    """Describe the quorum and the failure tolerance before and after a membership change."""
    n, lost = len(before), sum(map(is_lost, before))
    q, q_after = quorum(n), quorum(count_after) if count_after else 0
    alive = count_after - lost_after
    condition = "once it has joined, " if count_after > n else ""
    lines = [
        say(f"voters {n} → {count_after}, quorum {q} → {q_after}"),
        say(
            f"{condition}{alive} of {count_after} up: {_bears(alive - q_after)} "
            f"(now {max(n - lost - q, 0)})"
        ),
    ]
    if count_after and count_after % 2 == 0:
        lines.append(warn(f"{count_after} voters tolerate no more failures than {count_after - 1}"))
    return lines


def _bears(spare: int) -> str:
    return f"failure tolerance {spare}" if spare >= 0 else "no quorum"


def _index_of(values: Mapping[str, str]) -> tuple[str, str, Line]:
    """Validate the previous-index field; return its text, an error or "", and an explanation."""
    text = values[PREVIOUS]
    if not (text.isascii() and text.isdecimal() and len(text) <= INDEX_DIGITS_MAX):
        return text, "the previous index must be a whole number (0 skips the check)", say("")
    if int(text) == 0:
        return text, "", say("concurrent membership changes are not checked (index 0)")
    return text, "", say(f"fails if the membership has changed since index {int(text):,}")


@dataclass(frozen=True)
class Add(Form):
    """The form that adds a member. `command` is "add_voter" or "add_nonvoter"."""

    command: str = "add_voter"

    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        id_, address = values["id"], values["address"]
        index, wrong, meaning = _index_of(values)
        verb = verb_line("raft", self.command, id_ or "ID", address or "HOST:PORT", index)
        request = raft(self.command, id_, address, index)
        lacks = wrong
        if not id_ or not _is_address(address):
            lacks = "enter the member's id and its Raft address (HOST:PORT)"
        known = next((m for m in picture.members if m["id"] == id_), None)
        owner = next((m for m in picture.members if m["address"] == address), None)
        if owner is not None and owner["id"] != id_:
            forbids = f"{plain(address)} is already used by {plain(owner['id'])}"
            return Judgement(verb, request, (), lacks, forbids)
        so = self._so(id_, address, known, picture)
        return Judgement(verb, request, (*so, meaning), lacks)

    def _so(
        self, id_: str, address: str, known: messages.Member | None, picture: Picture
    ) -> list[Line]:
        voters = picture.voters()
        votes = known is not None and known["suffrage"] == "voter"
        if known is not None and known["address"] != address:
            return [
                warn(
                    f"{plain(id_)} is currently at {plain(known['address'])}; this changes its "
                    "address in several steps"
                )
            ]
        if known is not None and (votes == (self.command == "add_voter")):
            return [say("it already has this role; nothing changes")]
        if self.command == "add_nonvoter":
            if votes:
                return [warn("it is a voter; demote it instead")]
            return [say("it replicates the log but does not vote; add_voter promotes it")]
        lost = sum(map(is_lost, voters))
        so = _arithmetic(voters, lost, len(voters) + 1)
        if lost:
            so.append(warn("a voter is unreachable; consider removing it first"))
        so.append(say("it joins after it responds with this id and catches up"))
        return so


def _is_address(text: str) -> bool:
    try:
        split_address(text)
    except ValueError:
        return False
    return True


def add(picture: Picture, command: str) -> Add:
    """Build the form that adds a member; for a voter, prefill it with an existing non-voter."""
    known = [m for m in picture.members if m["suffrage"] != "voter"]
    first = known[0] if known and command == "add_voter" else None
    fields = (
        Field("id", "id", first["id"] if first else "", "fra-4"),
        Field("address", "address", first["address"] if first else "", "10.20.4.5:3648"),
        _INDEX,
    )
    what: tuple[Line, ...] = (say("start the new member first, without --raft-bootstrap", "dim"),)
    button = "Add voter" if command == "add_voter" else "Add non-voter"
    return Add(button, what, fields, button, command=command)


@dataclass(frozen=True)
class Leave(Form):
    """The form that demotes or removes the member `id`."""

    command: str = "remove_server"
    """Either "demote_voter" or "remove_server"."""
    id: str = ""

    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        index, wrong, meaning = _index_of(values)
        verb = verb_line("raft", self.command, self.id, index)
        request = raft(self.command, self.id, index)
        member = next((m for m in picture.members if m["id"] == self.id), None)
        if member is None:
            forbids = f"{plain(self.id)} is no longer a member"
            return Judgement(verb, request, forbids=forbids)
        so: list[Line] = []
        forbids = ""
        if member["suffrage"] == "voter":
            rest = [m for m in picture.voters() if m["id"] != self.id]
            lost = sum(map(is_lost, rest))
            if not rest:
                forbids = "it is the last voter, so no leader could be elected"
            elif len(rest) - lost < quorum(len(rest)):
                forbids = f"no quorum would remain: {lost} of {len(rest)} other voters are down"
            so = _arithmetic(picture.voters(), lost, len(rest))
        elif self.command == "demote_voter":
            forbids = f"{plain(self.id)} is not a voter"
        if member["role"] == "leader":
            so.append(warn("it is the leader: DNS updates pause while it hands over"))
        if self.command == "remove_server":
            so.append(say("stop it afterwards; add_voter can add it back with its data"))
        return Judgement(verb, request, (*so, meaning), wrong, forbids, needs_confirmation=True)


def leave(member: messages.Member, command: str) -> Leave:
    title = "Demote a voter" if command == "demote_voter" else "Remove a member"
    what: tuple[Line, ...] = (
        [
            (plain(member["id"]), "bold"),
            (f"  {member['suffrage']}, {member['role']}, {plain(member['address'])}", "dim"),
        ],
    )
    button = "Demote" if command == "demote_voter" else "Remove"
    fields = (_INDEX,)
    return Leave(title, what, fields, button, danger=True, command=command, id=member["id"])


class Transfer(Form):
    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        to = values["to"]
        member = next((m for m in able_to_lead(picture) if m["id"] == to), None)
        words = ["leadership_transfer_to_server", to, member["address"] if member else "ADDRESS"]
        verb, request = verb_line("raft", *words), raft(*words)
        leader = picture.status["leader"]
        who = plain(leader["id"]) if leader else "the leader"
        if leader and leader["id"] == to:
            return Judgement(
                verb, request, forbids=f"{who} is already the leader; choose another voter"
            )
        if member is None:
            forbids = f"{plain(to)} cannot become leader: it is not a reachable voter"
            return Judgement(verb, request, forbids=forbids)
        so = [
            say(f"{who} steps down, and {plain(to)} becomes the leader"),
            say("DNS updates pause for a second or two; records are unchanged"),
        ]
        if (member["lag"] or 0) >= BEHIND_ENTRIES:
            so.append(warn(f"it is {member['lag']:,} entries behind and must catch up first"))
        if member["version"] != picture.status["version"]:
            so.append(
                warn(
                    f"it runs version {plain(member['version'])}; this member runs "
                    f"{plain(picture.status['version'])}"
                )
            )
        digests = {m["config_digest"] for m in picture.members if m["id"] in (to, who)}
        if len(digests) > 1:
            so.append(warn("its configuration differs; resulting DNS changes will need approval"))
        return Judgement(verb, request, tuple(so))


def able_to_lead(picture: Picture) -> list[messages.Member]:
    """Return the voters that could become leader, least lagging first, in the daemon's order."""
    able = [m for m in picture.voters() if m["role"] != "leader" and not is_lost(m)]
    able.sort(key=itemgetter("id"), reverse=True)
    return sorted(able, key=lambda m: math.inf if m["lag"] is None else m["lag"])


def transfer(able: Sequence[messages.Member], chosen: str) -> Transfer:
    """Build the leadership transfer form for the candidates `able`, preselecting `chosen`.

    `able` must not be empty. The request always names its target, so the new leader is the one that
    the form showed.
    """
    choices = [(m["id"], f"{plain(m['id'])}{_behind(m)}") for m in able]
    first = chosen if any(m["id"] == chosen for m in able) else able[0]["id"]
    fields = (Field("to", "to", first, choices=tuple(choices)),)
    return Transfer("Transfer leadership", (), fields, "Transfer")


def _behind(member: messages.Member) -> str:
    return f"  lag {member['lag']:,}" if member["lag"] else ""


class Snapshot(Form):
    needs_leader = False

    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        so = say(
            f"{plain(picture.status['instance_id'])} writes a snapshot of its state and "
            "compacts its Raft log"
        )
        return Judgement(verb_line("raft", "snapshot"), raft("snapshot"), (so,))


def snapshot() -> Snapshot:
    return Snapshot("Take a snapshot", (), (), "Snapshot")
