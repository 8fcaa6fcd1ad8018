"""Stores the contents of an ``expected.json`` in every form, with today's encoders.

`record` runs this file on a release's source, without its tests, so it imports only `dnslb`.
"""

import json
import sys
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from types import UnionType
from typing import Any, TypeAliasType, Union, get_args, get_origin, get_type_hints
from unittest.mock import patch

from msgspec import structs

from dnslb import __version__
from dnslb.decide.events_and_actions import Committed, EndpointsDiscovered, StateLoaded
from dnslb.election import state_codec
from dnslb.election.kubernetes import configmap_codec
from dnslb.election.kubernetes.configmap_codec import ClaimedState, StateClaim, encode_configmap
from dnslb.election.raft.consensus.log import (
    FIRST_ENTRY,
    NO_OP,
    HardState,
    RaftConfiguration,
    RaftEntry,
    RaftSnapshot,
    WriteBatch,
    bootstrap_entry,
    encode_regular_command,
)
from dnslb.election.raft.storage import command_codec
from dnslb.election.raft.storage.command_codec import (
    COMMAND_VERSION,
    ConvertState,
    RecordMarkers,
    ReplicatedChange,
    encode_cmd,
    split_command,
)
from dnslb.election.raft.storage.decision_diff import diff_decisions
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.singleton import SlotFile
from dnslb.election.state_codec import SavedState
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventEncoder
from dnslb.journal.codec.line_format import EndpointLine, HeaderLine, LoadBalancerLine
from dnslb.model.current_time import Now
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Override
from dnslb.model.override_records import OverrideRecords, records_to_rows
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.stored_state import RecordDecisions, State, command_key
from dnslb.model.state.tables import diff_tables

type Plain = dict[str, Any]

FIELD_BY_RECORDED_NAME = {
    "discovered": "discovered_endpoints",
    "lost": "withdrawal_ages",
    "prints": "by_name",
}
"""The fields that have another name in the ``expected.json`` files."""
STEP_S = 10.0
"""The time between the earlier state and the expected one."""
PART_BYTES = 2000
"""Small enough to split some Raft commands, but not all."""
OBSOLETE_KEY = "gone.example.org"
NONCE = "a1b2c3"


# --------------------------------------------------------------------- from plain values to states


def build(kind: Any, plain: Any) -> Any:
    """Return the value of type ``kind`` that has this plain form."""
    if isinstance(kind, TypeAliasType):
        return build(kind.__value__, plain)
    origin = get_origin(kind)
    arguments = get_args(kind)
    if plain is None:
        return None
    if origin in (Union, UnionType):
        return build(arguments[0], plain)
    if origin is Mapping:
        return {build(arguments[0], key): build(arguments[1], row) for key, row in plain.items()}
    if kind is bytes:
        return bytes.fromhex(plain)
    if isinstance(plain, dict):
        kinds = get_type_hints(kind)
        fields = {FIELD_BY_RECORDED_NAME.get(name, name): value for name, value in plain.items()}
        return kind(**{name: build(kinds[name], value) for name, value in fields.items()})
    if isinstance(plain, list):
        is_uniform = origin is frozenset or arguments[-1] is Ellipsis
        kinds = arguments[:1] * len(plain) if is_uniform else arguments
        return origin(map(build, kinds, plain, strict=False))
    if origin is tuple:
        return tuple(plain.split(" "))
    return kind(*plain.split(" ")) if hasattr(kind, "_fields") else plain


def build_state(tables: Plain) -> State:
    """Undo `plain_form.describe`."""
    fields = dict(tables)
    zones = fields.pop("zones")
    for table, part in (("zone_locations", "location"), ("zone_holders", "holder")):
        fields[table] = {name: zone[part] for name, zone in zones.items() if part in zone}
    fields["commands"] = {command_key(row["revision"]): row for row in tables["commands"]}
    fields["released_addresses"] = group_by(tables["released_addresses"], lambda row: row["name"])
    records = build(OverrideRecords, fields.pop("overrides"))
    return structs.replace(build(State, fields), overrides=records_to_rows(records))


def earlier_tables(tables: Plain) -> Plain:
    """Return the tables `STEP_S` earlier. Each lacks its last row; most have an obsolete one."""
    guard = younger(tables["guard"])
    guard["held"] = earlier_rows(guard["held"], f"{OBSOLETE_KEY} A")
    for name in ("flaps", "lost"):
        guard[name] = earlier_rows(guard[name], f"{OBSOLETE_KEY} 192.0.2.99")
    guard["kept_out"] = [*guard["kept_out"][:-1], f"{OBSOLETE_KEY} 192.0.2.99"]
    return {
        **{name: earlier_rows(rows) for name, rows in tables.items()},
        "owned": earlier_rows(tables["owned"], f"{OBSOLETE_KEY} A"),
        "guard": guard,
        "active_config": {"digest": "0" * 16},
    }


def earlier_rows(rows: Any, obsolete_key: str = OBSOLETE_KEY) -> Any:
    if isinstance(rows, list):
        return rows[:-1]
    *kept_items, (_, last_row) = rows.items()
    return {**dict(kept_items), obsolete_key: last_row}


def younger(plain: Any, name: str = "") -> Any:
    """Return a part of the guard, called ``name``, with all its ages reduced by `STEP_S`."""
    if name == "lost":
        return {key: age_s - STEP_S for key, age_s in plain.items()}
    if isinstance(plain, dict):
        return {key: younger(value, key) for key, value in plain.items()}
    return plain - STEP_S if name.endswith("age_s") and plain is not None else plain


# -------------------------------------------------------------------------------------- the stores


def write_configmaps(directory: Path, saved_state: SavedState, claim: Plain) -> None:
    claimed_state = ClaimedState(saved_state, StateClaim(**claim))
    data = encode_configmap(claimed_state, "the ConfigMap")
    (directory / "configmap.json").write_text(json.dumps(data))
    with patch.object(configmap_codec, "STATE_BYTES_MAX", sum(map(len, data.values()))):
        data = encode_configmap(claimed_state, "the ConfigMap")
    (directory / "configmap-xz.json").write_text(json.dumps(data))


def decisions_between(old: State, new: State) -> RecordDecisions:
    def changed_rows(table: str, removal: object = None) -> Plain:
        old_rows = old.table(table)
        new_rows = new.table(table)
        removals = dict.fromkeys((key for key in old_rows if key not in new_rows), removal)
        return removals | {key: row for key, row in new_rows.items() if row != old_rows.get(key)}

    locations = changed_rows("zone_locations", removal="")
    return RecordDecisions(
        changed_rows("owned"), new.guard, locations, changed_rows("zone_holders")
    )


def raft_commands(old: State, new: State, wall: float, zones: list[str]) -> Iterator[bytes]:
    """Yield a log with every kind of command, which ends in the state ``new`` at ``wall``."""

    def encode(change: ReplicatedChange, at_wall: float) -> list[bytes]:
        data = encode_cmd((change,), proposer=NONCE, now_wall=at_wall)
        with patch.object(command_codec, "PART_BYTES_MAX", PART_BYTES):
            parts = split_command(data, nonce=NONCE, wall=at_wall)
        return [encode_regular_command(part, COMMAND_VERSION) for part in parts]

    old_wall = wall - STEP_S
    # A conversion applies only after a command of version 7 or earlier; an empty one will do.
    yield encode_regular_command(encode_cmd((), proposer=NONCE, now_wall=old_wall), 7)
    first_decisions = decisions_between(State(), old)
    undecided = structs.replace(old, owned={}, guard=State().guard)
    for change in (ConvertState(undecided), first_decisions, RecordMarkers(tuple(zones[:1]))):
        yield from encode(change, old_wall)
    decisions = decisions_between(old, new)
    decided = old.apply(decisions)
    rows = diff_tables(decided, structs.replace(new, owned=decided.owned))
    step = diff_decisions(decisions, old.guard, since_wall=old_wall)
    for change in (rows, step, RecordMarkers(tuple(zones[1:]))):
        yield from encode(change, wall)


def write_raft_directories(directory: Path, raft: Plain, commands: Iterator[bytes]) -> None:
    """Write the same log with no snapshot, with one within a split command, and one at its end."""
    configuration = build(RaftConfiguration, raft["configuration"])
    term = raft["hard_state"]["term"]
    entries = [FIRST_ENTRY, bootstrap_entry(configuration), RaftEntry(NO_OP, 3, term)]
    machine = ReplicatedStateMachine()
    snapshots: dict[str, RaftSnapshot | None] = {"raft-log": None}
    for index, command in enumerate(commands, len(entries) + 1):
        entries.append(RaftEntry(command, index, term))
        is_complete = machine.apply(index, command[1], command[2:]) is not None
        if machine.can_save:
            name = "raft-snapshot" if is_complete else "raft-both"
            snapshots[name] = RaftSnapshot(index, term, configuration, 2, machine.save()())
    hard_state = HardState(**raft["hard_state"], commit=len(entries))
    for name, snapshot in snapshots.items():
        (directory / name).mkdir()
        store = SqliteStore(directory / name)
        incarnation = configuration.members[0].incarnation
        store.commit(WriteBatch(1, 1, tuple(entries), hard_state, None, incarnation))
        if snapshot is not None:
            store.commit(WriteBatch(snapshot.index - 2, len(entries) + 1, (), None, snapshot))
        store.close()


def write_journal(path: Path, journal: Plain, old: State, new: State, wall: float) -> None:
    """Write a loaded state, its change, a discovery result and a name with an override."""
    now = Now(100.0, 100.0, wall)
    discovered = build(State, journal["found"]).discovered
    events = [StateLoaded(old, 0.0), Committed(1, new), EndpointsDiscovered(discovered)]
    encoder = EventEncoder()
    override = build(Override, journal["override"])
    endpoint = EndpointLine(
        "tcp://192.0.2.2:80", "up", 1, 0, 0, "drained", wall, False, 0, "", override
    )
    addresses = ["192.0.2.1"]
    lines = [
        HeaderLine(line_format.FORMAT_VERSION, f"one@{wall}", "one", __version__, wall, first=True),
        *(line for event in events for line in encoder.encode_event(event, now)),
        LoadBalancerLine(
            *(wall, override.lb, "example.org", "degraded", 1, addresses, addresses, "", ""),
            count=1,
            endpoints=[endpoint],
        ),
    ]
    path.write_bytes(b"".join(line_format.to_bytes(line) + b"\n" for line in lines))


def write_files(expected: Plain, directory: Path) -> None:
    old = build_state(earlier_tables(expected["tables"]))
    new = build_state(expected["tables"])
    saved_state = replace(build(SavedState, expected["metadata"]), state=new)
    saved_wall = saved_state.saved_wall
    guard_wall = saved_state.guard_wall

    state_file = SlotFile(directory / "state.json")
    state_file.write(state_codec.to_bytes(replace(saved_state, state=old)))
    state_file.write(state_codec.to_bytes(saved_state))
    own_state = build(NotifierState, expected["instance_tables"])
    own_state = structs.replace(own_state, incidents=new.incidents)
    SlotFile(directory / "notified.json").write(state_codec.notifier_state_to_bytes(own_state))
    write_configmaps(directory, saved_state, expected["claim"])
    commands = raft_commands(old, new, guard_wall, expected["raft"]["marked_zones"])
    write_raft_directories(directory, expected["raft"], commands)
    # As `take_backup` does.
    backup = SavedState(new, saved_wall=saved_wall, guard_wall=guard_wall)
    (directory / "snapshot.json").write_bytes(state_codec.to_bytes(backup))
    write_journal(directory / "journal.jsonl", expected["journal"], old, new, saved_wall)


if __name__ == "__main__":
    write_files(json.loads(Path(sys.argv[1]).read_text()), Path(sys.argv[2]))
