"""Stores the contents of an ``expected.json`` in every form, with the encoders of 0.12.0.

`record` runs this file on that release's source, so its imports need not exist today.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from pathlib import Path
from types import SimpleNamespace, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints
from unittest.mock import patch

import trio

from dnslb import __version__
from dnslb.compat.address_override_encoding import encode_override
from dnslb.compat.replicated_facts import FactsUpdate, full_update, update_for
from dnslb.decide.events_and_actions import Committed, EndpointsDiscovered, StateLoaded
from dnslb.decide.overrides.ledger import OverrideLedger
from dnslb.decide.state.undeclared_names import Tombstone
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
    DELTA_VERSION,
    RecordMarkers,
    encode_cmd,
    split_command,
    version_needed,
)
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.singleton import SlotFile, StateFileStore
from dnslb.election.state_codec import SavedState
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventEncoder
from dnslb.journal.codec.line_format import EndpointLine, HeaderLine, LoadBalancerLine
from dnslb.model.balancers.discovered_names import (
    CLAIMED,
    DECLARED,
    UNDECLARED,
    Declaration,
    encode_declarations,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import (
    Approval,
    Approve,
    ClearPauses,
    CommandRecord,
    Override,
    Pause,
    RejectHeldChanges,
    RemoveSettledEntries,
    RequestDeletion,
    SetPause,
)
from dnslb.model.override_records import OverrideRecord
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.facts import TABLE_NAMES, Facts, RecordFacts, diff_facts
from dnslb.model.state.stored_state import (
    ActivateConfig,
    RecordAutoChecks,
    RecordDecisions,
    RecordDiscovered,
    RecordIncidents,
    StoredState,
)

Plain = dict[str, Any]
Command = tuple[Any, ...]
"""The changes of one commit."""

STEP_S = 10.0
"""The time between two stages of the history."""
PART_BYTES = 600
"""Small enough to split some Raft commands, but not all."""
OBSOLETE_KEY = "gone.example.org"


# -------------------------------------------------------------------- from plain values to changes


def build(kind: Any, plain: Any) -> Any:
    """Return the value of type ``kind`` that has this plain form."""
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
        return build_row(kind, plain)
    if isinstance(plain, list):
        is_uniform = origin is frozenset or arguments[-1] is Ellipsis
        kinds = arguments[:1] * len(plain) if is_uniform else arguments
        return origin(map(build, kinds, plain))
    if origin is tuple:
        return tuple(plain.split(" "))
    return kind(*plain.split(" ")) if hasattr(kind, "_fields") else plain


def build_row(kind: Any, plain: Plain) -> Any:
    """Return an instance of the class ``kind``, whose other fields have their defaults."""
    if kind is Target and "cordoned_node" in plain:
        fields = dict(plain)
        node = fields.pop("cordoned_node")
        return build_row(kind, fields).as_cordoned(node)
    kinds = get_type_hints(kind)
    return kind(**{name: build(kinds[name], value) for name, value in plain.items()})


def sources_of(tables: Plain) -> dict[str, tuple[Target, ...]]:
    """Return the discovered endpoints and names, as discovery reports them."""
    sources = build(Mapping[str, tuple[Target, ...]], tables.get("discovered", {}))
    for prefix, table in ((DECLARED, "declarations"), (CLAIMED, "claims")):
        for name, rows in tables.get(table, {}).items():
            sources[prefix + name] = encode_declarations(build(tuple[Declaration, ...], rows))
    for name, row in tables.get("tombstones", {}).items():
        sources[UNDECLARED + name] = build(Tombstone, row).encode()
    return sources


def facts_of(tables: Plain) -> Facts:
    """Return the facts, apart from the override records."""
    return build(Facts, {n: tables[n] for n in TABLE_NAMES if n in tables and n != "overrides"})


def decisions_of(tables: Plain, old: Plain) -> RecordDecisions:
    """Return the change of the owned RRsets, the guard and the zones."""
    owned = changed_rows(old.get("owned", {}), tables["owned"])
    if released := tables.get("released_addresses"):
        key = list(tables["owned"])[-1]
        owned[key] = {**tables["owned"][key], "released": released}
    old_zones = old.get("zones", {})
    zones = changed_rows(old_zones, tables.get("zones", {}))
    places = {name: (zone or {}).get("location", "") for name, zone in zones.items()}
    naming = {
        name: zone and zone["holder"]
        for name, zone in zones.items()
        if "holder" in (zone or old_zones[name])
    }
    fields = {"owned": owned, "guard": tables["guard"], "places": places, "naming": naming}
    return build(RecordDecisions, fields)


def changed_rows(old: Plain, new: Plain) -> Plain:
    """Return None for each removed row, and the new and changed rows."""
    removed_rows = {key: None for key in old if key not in new}
    return removed_rows | {key: row for key, row in new.items() if row != old.get(key)}


def override_changes(tables: Plain, state: StoredState) -> Command:
    """Return the changes by which the ledger stores the records and their copies."""
    ledger = OverrideLedger()
    ledger.update(state, Settings(), ())
    return ledger._changes_to(build(tuple[OverrideRecord, ...], tables["overrides"]))


def commands_between(old: Plain, tables: Plain, state: StoredState) -> Iterator[Command]:
    """Yield the commands that change ``state``, which has the ``old`` tables, to ``tables``."""

    def rows(table: str) -> Plain:
        return changed_rows(old.get(table, {}), tables.get(table, {}))

    def new_rows(table: str, kind: type) -> Plain:
        return {key: build(kind, row) for key, row in rows(table).items() if row}

    def removed(table: str) -> tuple[str, ...]:
        return tuple(key for key, row in rows(table).items() if row is None)

    history = tables.get("commands", [])[len(old.get("commands", [])) :]
    yield (*override_changes(tables, state), *(build(CommandRecord, row) for row in history))
    yield (*map(SetPause, new_rows("pauses", Pause).values()), ClearPauses(removed("pauses")))
    yield (Approve(tuple(new_rows("approvals", Approval).values())),)
    yield (RejectHeldChanges(tuple(new_rows("rejections", Approval).values())),)
    yield tuple(RequestDeletion(*item) for item in new_rows("deletions", Approval).items())
    settled_ids = removed("approvals") + removed("rejections")
    yield (RemoveSettledEntries(settled_ids, removed("deletions")),)
    activation = build(ActivateConfig, {"precedent": tables["active_config"]})
    if old:
        yield (decisions_of(tables, old),)
        yield (activation,)
    else:
        # Raft stores decisions in full if the command has other changes too.
        yield (decisions_of(tables, old), activation)
    yield from optional_commands(old, tables)


def optional_commands(old: Plain, tables: Plain) -> Iterator[Command]:
    """Yield the commands for the tables that a simple installation leaves empty."""
    yield (RecordDiscovered(changed_rows(sources_of(old), sources_of(tables))),)
    checks = changed_rows(old.get("auto_checks", {}), tables["auto_checks"])
    yield (build(RecordAutoChecks, {"checks_by_lb": checks}),)
    yield (build(RecordIncidents, {"incidents": tables["incidents"]}),)
    if facts_change := diff_facts(facts_of(old), facts_of(tables)):
        yield (facts_change,)


# ------------------------------------------------------------------------------------- the history


def earlier_tables(tables: Plain, age_s: float) -> Plain:
    """Return the tables as they were ``age_s`` ago.

    Each lacks its last row, and has an obsolete one instead.
    """
    earlier = {name: earlier_rows(rows) for name, rows in tables.items()}
    for table, id_field in (
        ("pauses", "scope"),
        ("approvals", "held_id"),
        ("rejections", "held_id"),
    ):
        earlier[table][OBSOLETE_KEY] = {**earlier[table][OBSOLETE_KEY], id_field: OBSOLETE_KEY}
    earlier["overrides"].append(obsolete_override(tables))
    earlier["active_config"] = {"digest": "0" * 16}
    guard = younger(tables["guard"], age_s)
    guard["held"] = earlier_rows(guard["held"], f"{OBSOLETE_KEY} A")
    for name in guard.keys() & {"flaps", "lost"}:
        guard[name] = earlier_rows(guard[name], f"{OBSOLETE_KEY} 192.0.2.99")
    if "kept_out" in guard:
        guard["kept_out"] = [*guard["kept_out"][:-1], f"{OBSOLETE_KEY} 192.0.2.99"]
    earlier["guard"] = guard
    earlier["owned"] = earlier_rows(tables["owned"], f"{OBSOLETE_KEY} A")
    earlier.pop("released_addresses", None)
    return earlier


def earlier_rows(rows: Any, obsolete_key: str = OBSOLETE_KEY) -> Any:
    if isinstance(rows, list):
        return rows[:-1]
    *kept_items, (_, last_row) = rows.items()
    return {**dict(kept_items), obsolete_key: last_row}


def obsolete_override(tables: Plain) -> Plain:
    newest = tables["overrides"][-1]
    subject = "tcp://192.0.2.99:80"
    return {
        **{name: newest[name] for name in ("reason", "by")},
        "created_wall": newest["created_wall"] - 1,
        "kind": "drain",
        "selector": subject,
        "lb": OBSOLETE_KEY,
        "covered": [{"lb": OBSOLETE_KEY, "subject": subject}],
    }


def younger(plain: Any, by_s: float, name: str = "") -> Any:
    """Return a part of the guard, called ``name``, with all its ages reduced by ``by_s``."""
    if name == "lost":
        return {key: age_s - by_s for key, age_s in plain.items()}
    if isinstance(plain, dict):
        return {key: younger(value, by_s, key) for key, value in plain.items()}
    return plain - by_s if name.endswith("age_s") and plain is not None else plain


def history_of(expected: Plain) -> list[tuple[float, list[Command]]]:
    """Return three stages, each with its time and its commands, that end in the expected tables.

    The first stores rows, the second only ages the guard, and the third adds and removes rows.
    """
    tables = expected["tables"]
    last_wall = expected["metadata"]["guard_wall"]
    first_tables = earlier_tables(tables, 2 * STEP_S)
    second_tables = earlier_tables(tables, STEP_S)
    first_commands = list(commands_between({}, first_tables, StoredState()))
    second_commands = [(decisions_of(second_tables, first_tables),)]
    state = reduce(apply_command, first_commands + second_commands, StoredState())
    return [
        (last_wall - 2 * STEP_S, first_commands),
        (last_wall - STEP_S, second_commands),
        (last_wall, list(commands_between(second_tables, tables, state))),
    ]


def apply_command(state: StoredState, command: Command) -> StoredState:
    return reduce(StoredState.apply, command, state)


# -------------------------------------------------------------------------------------- the stores


async def write_state_file(path: Path, metadata: Plain, commands: Sequence[Command]) -> None:
    clock = SimpleNamespace(now=lambda: Now(0.0, 0.0, metadata["guard_wall"]))
    SlotFile(path).write(state_codec.to_bytes(build(SavedState, metadata)))
    store = StateFileStore(path, clock)
    for command in commands:
        await store.propose(command)
    clock.now = lambda: Now(0.0, 0.0, metadata["saved_wall"])
    await store.record_clean_stop()


def write_configmaps(directory: Path, saved_state: SavedState, claim: Plain) -> None:
    claimed_state = ClaimedState(saved_state, StateClaim(**claim))
    data = encode_configmap(claimed_state, "the ConfigMap")
    (directory / "configmap.json").write_text(json.dumps(data))
    with patch.object(configmap_codec, "STATE_BYTES_MAX", sum(map(len, data.values()))):
        data = encode_configmap(claimed_state, "the ConfigMap")
    (directory / "configmap-xz.json").write_text(json.dumps(data))


def raft_commands(machine: ReplicatedStateMachine, command: Command, wall: float) -> list[bytes]:
    """Return the log entries by which the leader replicates a command, as `RaftStateStore` does."""
    facts_changes = [change for change in command if isinstance(change, RecordFacts)]
    changes = tuple(change for change in command if not isinstance(change, RecordFacts))
    if len(changes) == 1 and isinstance(changes[0], RecordDecisions):
        changes = (machine.as_diff(changes[0]),)
    if not command:
        changes = (full_update(machine.state.facts),)
    elif (update := update_for(machine.state.facts, facts_changes)) != FactsUpdate():
        changes = (*changes, update)
    data = encode_cmd(changes, proposer="a1b2c3", now_wall=wall)
    with patch.object(command_codec, "PART_BYTES_MAX", PART_BYTES):
        parts = split_command(data, nonce="a1b2c3", wall=wall)
    version = version_needed(changes) if len(parts) == 1 else DELTA_VERSION
    return [encode_regular_command(part, version) for part in parts]


def write_raft_directories(
    directory: Path, raft: Plain, history: Sequence[tuple[float, list[Command]]]
) -> None:
    """Write the same log with no snapshot, with one in the last stage, and with one at its end."""
    configuration = build(RaftConfiguration, raft["configuration"])
    term = raft["hard_state"]["term"]
    entries = [FIRST_ENTRY, bootstrap_entry(configuration), RaftEntry(NO_OP, 3, term)]
    machine = ReplicatedStateMachine()
    snapshots_by_stage = []
    for (wall, commands), zone in zip(history, raft["marked_zones"], strict=True):
        snapshots_by_stage.append([])
        # The empty command stands for the leader's resending of all facts.
        resending = [()] if len(commands) == 1 else []
        for command in (*commands, *resending, (RecordMarkers((zone,)),)):
            for data in raft_commands(machine, command, wall):
                index = len(entries) + 1
                entries.append(RaftEntry(data, index, term))
                machine.apply(index, data[2:])
                snapshot = RaftSnapshot(index, term, configuration, 2, machine.save()())
                snapshots_by_stage[-1].append(snapshot)
    hard_state = HardState(**raft["hard_state"], commit=len(entries))
    # The stage begins with a split command, so its first snapshot has a part of that.
    first_snapshot, *_, last_snapshot = snapshots_by_stage[-1]
    variants = {"raft-log": None, "raft-both": first_snapshot, "raft-snapshot": last_snapshot}
    for name, snapshot in variants.items():
        (directory / name).mkdir()
        store = SqliteStore(directory / name)
        incarnation = configuration.members[0].incarnation
        store.commit(WriteBatch(1, 1, tuple(entries), hard_state, None, incarnation))
        if snapshot is not None:
            store.commit(WriteBatch(snapshot.index - 2, len(entries) + 1, (), None, snapshot))
        store.close()


def write_journal(path: Path, expected: Plain, states: Sequence[StoredState]) -> None:
    """Write a loaded state, its changes, a discovery result and a name with an override."""
    wall = expected["metadata"]["saved_wall"]
    now = Now(100.0, 100.0, wall)
    first_state, *later_states = states
    events = [
        StateLoaded(first_state, 0.0),
        *(Committed(ticket, state) for ticket, state in enumerate(later_states, 1)),
        EndpointsDiscovered(sources_of(expected["journal"]["found"])),
    ]
    encoder = EventEncoder()
    override = encode_override(build(Override, expected["journal"]["override"]))
    endpoint = EndpointLine(
        "tcp://192.0.2.2:80", "up", 1, 0, 0, "drained", wall, False, 0, "", override
    )
    addresses = ["192.0.2.1"]
    lines = [
        HeaderLine(1, f"one@{wall}", "one", __version__, wall, first=True),
        *(line for event in events for line in encoder.encode_event(event, now)),
        LoadBalancerLine(
            *(wall, override.lb, "example.org", "degraded", 1, addresses, addresses, "", ""),
            count=1,
            endpoints=[endpoint],
        ),
    ]
    path.write_bytes(b"".join(line_format.to_bytes(line) + b"\n" for line in lines))


async def write_files(expected: Plain, directory: Path) -> None:
    metadata = expected["metadata"]
    history = history_of(expected)
    commands = [command for _, stage_commands in history for command in stage_commands]
    states = [reduce(apply_command, history[0][1], StoredState())]
    for command in commands[len(history[0][1]) :]:
        states.append(apply_command(states[-1], command))
    await write_state_file(directory / "state.json", metadata, commands)
    instance_commands = [(RecordIncidents(states[-1].incidents),)]
    instance_commands.append((RecordFacts(facts_of(expected["instance_tables"])),))
    await write_state_file(directory / "notified.json", metadata, instance_commands)
    saved_state = replace(build(SavedState, metadata), state=states[-1])
    write_configmaps(directory, saved_state, expected["claim"])
    write_raft_directories(directory, expected["raft"], history)
    # As `take_backup` does.
    backup = SavedState(states[-1], saved_wall=metadata["saved_wall"], guard_wall=history[-1][0])
    (directory / "snapshot.json").write_bytes(state_codec.to_bytes(backup))
    write_journal(directory / "journal.jsonl", expected, states)


if __name__ == "__main__":
    trio.run(write_files, json.loads(Path(sys.argv[1]).read_text()), Path(sys.argv[2]))
