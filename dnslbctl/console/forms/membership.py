"""Forms for Raft administration: add, demote, remove, transfer leadership and snapshot. No I/O.

The leader's quorum rules are applied to the console's view of the voters. The leader checks each
command again against its own log.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter

from dnslb.api import messages
from dnslb.api.quorum import majority, why_cannot_leave
from dnslbctl.client import split_address
from dnslbctl.console.forms.base import (
    ADVANCED,
    Field,
    Form,
    FormEvaluation,
    FormRequest,
    format_command_line,
)
from dnslbctl.console.forms.preview import text_line, warning_line
from dnslbctl.console.rows import LAG_WARNING_ENTRIES
from dnslbctl.state.quorum import is_reachability_unknown, is_unreachable
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, sanitize

RAFT_PATH = "/raft"
PREVIOUS_INDEX = "previous_index"
INDEX_DIGITS_MAX = 18
DEFAULT_RAFT_PORT = 3648
_INDEX = Field(PREVIOUS_INDEX, "prev. index", "0", "0 skips the index check", skips_focus=True)
NOT_RAFT_MESSAGE = "membership commands need Raft; this instance uses election = {election}"


def raft_request(command: str, *arguments: str) -> FormRequest:
    return FormRequest(RAFT_PATH, {"command": command, "arguments": [*arguments]})


_OUTCOME_TEMPLATES = {
    "add_voter": "{id} is now a voter",
    "add_nonvoter": "{id} is now a non-voter",
    "demote_voter": "{id} was demoted to non-voter",
    "remove_server": "{id} was removed from the cluster",
    "snapshot": "snapshot written and log compacted",
}


def describe_outcome(body: Mapping[str, object], result: Mapping[str, object]) -> str:
    """Describe the result of a successful Raft command in one sentence."""
    command = str(body["command"])
    arguments = body["arguments"]
    if "term" in result:
        return f"{result['id']} is now the leader (term {result['term']})"
    id_ = arguments[0] if isinstance(arguments, list) and arguments else ""
    message = _OUTCOME_TEMPLATES[command].format(id=id_)
    return f"{message} (configuration index {result['index']})" if "index" in result else message


def explain_no_leader(model: ViewModel) -> str:
    """Explain why there is no leader to run commands, and what to do about it."""
    status = model.status
    voters = model.voters()
    if status["election"] != "raft":
        return "there is no leader: no instance holds the Lease; see dnslbctl status"
    if status["role"] in ("waiting", "removed"):
        instance_id = sanitize(status["instance_id"])
        return f"{instance_id} is not in a cluster; open the console on a member"
    ids = [sanitize(m["id"]) for m in voters if is_unreachable(m) or is_reachability_unknown(m)]
    deficit = majority(len(voters)) - (len(voters) - len(ids))
    if deficit <= 0:
        return "there is no leader; an election usually completes within seconds"
    to_start = "them" if deficit == len(ids) else f"{'one' if deficit == 1 else deficit} of them"
    return (
        f"there is no leader: {' and '.join(ids)} {'is' if len(ids) == 1 else 'are'} "
        f"unreachable from here. Start {to_start}. If dnslb is already running there, open the "
        "console on that host"
    )


def _describe_quorum_change(
    old_voters: Sequence[messages.Member], new_down_count: int, new_count: int
) -> list[Line]:
    """Describe the quorum and the failure tolerance before and after a membership change."""
    n = len(old_voters)
    down = sum(map(is_unreachable, old_voters))
    q = majority(n)
    new_quorum = majority(new_count) if new_count else 0
    new_up_count = new_count - new_down_count
    condition = " once it has joined" if new_count > n else ""
    tolerance = new_up_count - new_quorum
    old_tolerance = max(n - down - q, 0)
    effect = f"failure tolerance {old_tolerance} → {tolerance}" if tolerance >= 0 else "no quorum"
    lines = [
        text_line(f"voters {n} → {new_count}, quorum {q} → {new_quorum}"),
        text_line(f"{effect} ({new_up_count} of {new_count} voters up{condition})"),
    ]
    if new_count and new_count % 2 == 0:
        problem = f"{new_count} voters have the same failure tolerance as {new_count - 1}"
        lines.append(warning_line(f"{problem}; use an odd number"))
    return lines


def _parse_previous_index(values: Mapping[str, str]) -> tuple[str, str, Line]:
    """Validate the form field with the Raft configuration index that the command expects.

    Returns the field's text, an error message or "", and a line that explains the value.
    """
    text = values[PREVIOUS_INDEX]
    if not (text.isascii() and text.isdecimal() and len(text) <= INDEX_DIGITS_MAX):
        return text, "the previous index must be a whole number (0 skips the check)", text_line("")
    if int(text) == 0:
        return text, "", text_line("index 0: applies even if the membership has changed meanwhile")
    return text, "", text_line(f"fails if the membership has changed since index {int(text):,}")


@dataclass(frozen=True)
class AddMemberForm(Form):
    """The form that adds a member. `command` is "add_voter" or "add_nonvoter"."""

    command: str = "add_voter"
    default_port: int = DEFAULT_RAFT_PORT

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        id_ = values["id"]
        address = _with_port(values["address"], self.default_port)
        index, index_error, index_note = _parse_previous_index(values)
        shows_index = ADVANCED in values
        cli_args = [id_ or "ID", address or "HOST:PORT", *([index] if shows_index else [])]
        cli_line = format_command_line("raft", self.command, *cli_args)
        request = raft_request(self.command, id_, address, index)
        input_error = index_error
        if not id_ or not _is_address(address):
            input_error = "enter the member's id and its Raft address (HOST, HOST:PORT or [IPv6])"
        member = model.member(id_)
        address_owner = next((m for m in model.members if m["address"] == address), None)
        if address_owner is not None and address_owner["id"] != id_:
            blocker = f"{sanitize(address)} is already used by {sanitize(address_owner['id'])}"
            return FormEvaluation(cli_line, request, (), input_error, blocker)
        effects = self._describe_effects(id_, address, member, model)
        effects += [index_note] if shows_index else []
        return FormEvaluation(cli_line, request, tuple(effects), input_error)

    def _describe_effects(
        self, id_: str, address: str, member: messages.Member | None, model: ViewModel
    ) -> list[Line]:
        voters = model.voters()
        is_voter = member is not None and member["suffrage"] == "voter"
        if member is not None and member["address"] != address:
            problem = f"{sanitize(id_)} is already a member at {sanitize(member['address'])}"
            return [warning_line(f"{problem}; this command changes its address")]
        if member is not None and (is_voter == (self.command == "add_voter")):
            return [text_line("it already has this role; nothing changes")]
        if is_voter and self.command == "add_nonvoter":
            return [warning_line("it is already a voter; use demote-voter to make it a non-voter")]
        if self.command == "add_nonvoter":
            return [text_line("it replicates the log but does not vote; add-voter promotes it")]
        down_count = sum(map(is_unreachable, voters))
        effects = _describe_quorum_change(voters, down_count, len(voters) + 1)
        if down_count:
            effects.append(warning_line("a voter is unreachable; consider removing it first"))
        effects.append(text_line("it joins once it is reachable under this id and has caught up"))
        return effects


def _is_address(text: str) -> bool:
    try:
        split_address(text)
    except ValueError:
        return False
    return True


def _with_port(address: str, port: int) -> str:
    """Add the port to a host that has none. IPv6 needs brackets, or `::1:3648` is ambiguous."""
    lacks_port = address.endswith("]") or (address and ":" not in address)
    return f"{address}:{port}" if lacks_port else address


def _usual_port(members: Sequence[messages.Member]) -> int:
    """Return the Raft port that most members use."""
    ports = Counter(split_address(m["address"])[1] for m in members if _is_address(m["address"]))
    return ports.most_common(1)[0][0] if ports else DEFAULT_RAFT_PORT


def build_add_member_form(model: ViewModel, command: str) -> AddMemberForm:
    """Build the form that adds a member; for a voter, prefill it with an existing non-voter."""
    nonvoters = [m for m in model.members if m["suffrage"] != "voter"]
    suggestion = nonvoters[0] if nonvoters and command == "add_voter" else None
    port = _usual_port(model.members)
    address_hint = f"10.20.4.5 (default port {port})"
    fields = (
        Field("id", "id", suggestion["id"] if suggestion else "", "fra-4"),
        Field("address", "address", suggestion["address"] if suggestion else "", address_hint),
        replace(_INDEX, is_advanced=True),
    )
    target_lines = (text_line("start the new member first, without --raft-bootstrap", "dim"),)
    submit_label = "Add voter" if command == "add_voter" else "Add non-voter"
    return AddMemberForm(
        submit_label, target_lines, fields, submit_label, command=command, default_port=port
    )


@dataclass(frozen=True)
class DemoteOrRemoveForm(Form):
    """The form that demotes or removes the member `id`."""

    command: str = "remove_server"
    """Either "demote_voter" or "remove_server"."""
    id: str = ""

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        index, index_error, index_note = _parse_previous_index(values)
        cli_line = format_command_line("raft", self.command, self.id, index)
        request = raft_request(self.command, self.id, index)
        member = model.member(self.id)
        if member is None:
            blocker = f"{sanitize(self.id)} is no longer a member"
            return FormEvaluation(cli_line, request, blocker=blocker)
        effects: list[Line] = []
        blocker = ""
        if member["suffrage"] == "voter":
            voters = [m for m in model.voters() if m["id"] != self.id]
            n_down = sum(map(is_unreachable, voters))
            voter_ids = [m["id"] for m in model.voters()]
            up_ids = [m["id"] for m in voters if not is_unreachable(m)]
            blocker = sanitize(why_cannot_leave(self.id, voter_ids, up_ids) or "")
            effects = _describe_quorum_change(model.voters(), n_down, len(voters))
        elif self.command == "demote_voter":
            blocker = f"{sanitize(self.id)} is not a voter"
        if member["role"] == "leader":
            warning = "it is the leader: DNS updates pause until another takes over"
            effects.append(warning_line(warning))
        if self.command == "remove_server":
            advice = "stop the member afterwards; add-voter can re-add it with its data"
            effects.append(text_line(advice))
        return FormEvaluation(
            cli_line, request, (*effects, index_note), index_error, blocker, needs_confirmation=True
        )


def demote_or_remove_form(member: messages.Member, command: str) -> DemoteOrRemoveForm:
    title = "Demote a voter" if command == "demote_voter" else "Remove a member"
    detail = f"  {member['suffrage']}, {member['role']}, {sanitize(member['address'])}"
    target_lines: tuple[Line, ...] = ([(sanitize(member["id"]), "bold"), (detail, "dim")],)
    submit_label = "Demote" if command == "demote_voter" else "Remove"
    fields = (_INDEX,)
    return DemoteOrRemoveForm(
        title, target_lines, fields, submit_label, is_risky=True, command=command, id=member["id"]
    )


class LeadershipTransferForm(Form):
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        new_id = values["to"]
        member = next((m for m in leader_candidates(model) if m["id"] == new_id), None)
        args = ["leadership_transfer_to_server", new_id, member["address"] if member else "ADDRESS"]
        cli_line = format_command_line("raft", *args)
        request = raft_request(*args)
        leader = model.status["leader"]
        old_id = sanitize(leader["id"]) if leader else "the leader"
        if leader and leader["id"] == new_id:
            blocker = f"{old_id} is already the leader; choose another voter"
            return FormEvaluation(cli_line, request, blocker=blocker)
        if member is None:
            blocker = f"{sanitize(new_id)} cannot become leader: it is not a reachable voter"
            return FormEvaluation(cli_line, request, blocker=blocker)
        effects = [
            text_line(f"{old_id} steps down, and {sanitize(new_id)} becomes the leader"),
            text_line("DNS updates pause for a second or two; records are unchanged"),
        ]
        warnings = []
        if (member["lag"] or 0) >= LAG_WARNING_ENTRIES:
            warnings.append(f"it is {member['lag']:,} entries behind and must catch up first")
        if member["version"] != model.status["version"]:
            version = sanitize(member["version"])
            own_version = sanitize(model.status["version"])
            warnings.append(f"it runs version {version}; this member runs {own_version}")
        digests = {m["config_digest"] for m in model.members if m["id"] in (new_id, old_id)}
        if len(digests) > 1:
            warnings.append("its configuration differs; resulting DNS changes will need approval")
        return FormEvaluation(cli_line, request, (*effects, *map(warning_line, warnings)))


def leader_candidates(model: ViewModel) -> list[messages.Member]:
    """Return the voters that could become leader, least lagging first, in the daemon's order."""
    candidates = [m for m in model.voters() if m["role"] != "leader" and not is_unreachable(m)]
    candidates.sort(key=itemgetter("id"), reverse=True)
    return sorted(candidates, key=lambda m: math.inf if m["lag"] is None else m["lag"])


def transfer_form(candidates: Sequence[messages.Member], chosen_id: str) -> LeadershipTransferForm:
    """Build the leadership transfer form for `candidates`, preselecting `chosen_id`.

    `candidates` must not be empty. The request always names its target, so the new leader is the
    one that the form showed.
    """
    choices = [(m["id"], f"{sanitize(m['id'])}{_lag_suffix(m)}") for m in candidates]
    default_id = chosen_id if any(m["id"] == chosen_id for m in candidates) else candidates[0]["id"]
    fields = (Field("to", "to", default_id, choices=tuple(choices)),)
    return LeadershipTransferForm("Transfer leadership", (), fields, "Transfer")


def _lag_suffix(member: messages.Member) -> str:
    return f"  lag {member['lag']:,}" if member["lag"] else ""


class SnapshotForm(Form):
    needs_leader = False

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        instance_id = sanitize(model.status["instance_id"])
        effect = f"{instance_id} writes a snapshot of its state and compacts its Raft log"
        cli_line = format_command_line("raft", "snapshot")
        return FormEvaluation(cli_line, raft_request("snapshot"), (text_line(effect),))


def build_snapshot_form() -> SnapshotForm:
    return SnapshotForm("Take a snapshot", (), (), "Snapshot")
