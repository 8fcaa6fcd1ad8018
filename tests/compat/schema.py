"""Describes the stored and wire formats that derive from Python types, as one fact per line.

A fact has a path of stored names and positions, but no class name, so classes can be renamed and
moved. `schemas` holds the facts that have been published. To add the new ones, run:

    .venv-tests/bin/python -m tests.compat.schema
"""

import enum
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, get_origin

import msgspec
from msgspec import inspect

from dnslb.cli.check.provider_readonly import ProviderFinding
from dnslb.cli.cluster import host_file, inventory
from dnslb.control.history import incidents
from dnslb.daemon.coordinators.carried_overrides import Handover
from dnslb.election import state_codec
from dnslb.election.raft.consensus import log
from dnslb.election.raft.network import handshake
from dnslb.election.raft.storage import command_codec, sqlite_store, state_machine
from dnslb.journal.codec import input_codec, line_format
from dnslb.journal.outages import month_file
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.state import decision_settings
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.notifier_state import NotifierState
from dnslb.sources.etcd import codec as etcd_codec
from dnslb.sources.prober.checks.spoken_protocols import ServerKey
from dnslb.sources.receiver import codec as agent_codec, messages as agent_messages

DIRECTORY = Path(__file__).with_name("schemas")

TYPES_BY_FORMAT: Mapping[str, Mapping[str, Any]] = {
    "journal": {
        "line": line_format.AnyLine,
        "settings": decision_settings.Settings,
        "monitors": MonitorList,
        "log-fields.incident": incidents._Fields,
        "event.read": input_codec._StoredZoneRead,
        "event.written": input_codec._StoredWriteResult,
        "event.touched": input_codec._StoredZoneNotice,
        "event.sighted": input_codec._StoredPropagationCheck,
        **{
            f"event.{name}": event_type
            for name, event_type in input_codec._PLAIN_EVENT_TYPES.items()
        },
    },
    "outages": {"line": month_file._Line},
    "state": {
        "file": state_codec._Envelope,
        "content": state_codec._Document[OwnedRRset],
        "notifier": NotifierState,
        "spoken-protocols": list[ServerKey],
        "usual-statuses": dict[str, int],
        "working-websites": dict[str, bool],
    },
    "raft-storage": {
        "hard-state": sqlite_store._HardStateRow,
        "snapshot": sqlite_store.RaftSnapshot,
        "configuration": log.ConfigurationChange,
        "state-machine": state_machine._Snapshot,
        "command": command_codec.EncodedCommand,
        **{f"change.{name}": change_type for name, change_type in command_codec._TYPES.items()},
    },
    # Members of different releases exchange only this, to explain why they do not connect.
    "handshake": {"greeting": handshake.Greeting},
    "agents": {
        "status": agent_codec.LegacyStatus,
        "check-list": agent_messages.WireCheckList,
        "check": agent_messages.WireCheck,
        "report": agent_messages.WireReport,
        "rechecks": agent_messages.RecheckRequests,
        "etcd-report": etcd_codec._StoredReportJson,
    },
    "cluster-files": {
        "host-file": host_file._ChecksummedContent,
        "host-file-content": host_file.HostFile,
        "inventory": inventory.ClusterInventory,
        "handover": Handover,
    },
}
"""For each format, the types that msgspec encodes, by their path in the facts."""

JSON_TUPLES_BY_FORMAT: Mapping[str, Mapping[str, Any]] = {
    "commands": {"check-provider.finding": ProviderFinding},
}
"""For each format, the named tuples that are written as JSON objects with `_asdict`."""

REQUIRED_SUFFIX = " is required"
POSITION_SEPARATOR = " holds "
"""Marks the fact that names the field at a position of an array. That name is not stored."""


def schema_facts(
    path: str, type_info: inspect.Type, seen_types: set[type], ancestors: tuple[type, ...] = ()
):
    """Yield the facts about a type, and add the classes that it contains to ``seen_types``."""

    def nested_facts(suffix: str, inner_type: inspect.Type) -> Iterator[str]:
        return schema_facts(path + suffix, inner_type, seen_types, ancestors)

    match type_info:
        case inspect.Metadata():
            yield from nested_facts("", type_info.type)
        case inspect.UnionType():
            for alternative in type_info.types:
                yield from nested_facts("", alternative)
        case inspect.LiteralType():
            yield from (f"{path}: {_to_json(value)}" for value in type_info.values)
        case inspect.EnumType():
            yield from (f"{path}: {_to_json(member.value)}" for member in type_info.cls)
        case inspect.CollectionType():
            yield from nested_facts("[]", type_info.item_type)
        case inspect.TupleType():
            for index, item_type in enumerate(type_info.item_types):
                yield from nested_facts(f"[{index}]", item_type)
        case inspect.DictType():
            yield from nested_facts("{key}", type_info.key_type)
            yield from nested_facts("{value}", type_info.value_type)
        case _ if hasattr(type_info, "fields") and type_info.cls in ancestors:
            yield f"{path}: recursive"
        case _ if hasattr(type_info, "fields"):
            seen_types.add(get_origin(type_info.cls) or type_info.cls)
            yield from _record_facts(path, type_info, seen_types, (*ancestors, type_info.cls))
        case _:
            yield f"{path}: {type(type_info).__name__.removesuffix('Type').lower()}"


def _record_facts(path: str, type_info: Any, seen_types: set[type], ancestors: tuple[type, ...]):
    is_array = isinstance(type_info, inspect.NamedTupleType) or getattr(
        type_info, "array_like", False
    )
    if getattr(type_info, "tag", None) is not None:
        path += f"<{type_info.tag}>" if is_array else f"<{type_info.tag_field}={type_info.tag}>"
    yield f"{path}: {'array' if is_array else 'object'}"
    for index, field in enumerate(type_info.fields):
        field_path = f"{path}[{index}]" if is_array else f"{path}.{field.encode_name}"
        if is_array:
            yield f"{field_path}{POSITION_SEPARATOR}{field.name}"
        # Data that omits a field changes its meaning if the default changes.
        if field.required:
            yield field_path + REQUIRED_SUFFIX
        elif isinstance(field.default, int | float | str | enum.Enum | None):
            yield f"{field_path} defaults to {_to_json(field.default)}"
        yield from schema_facts(field_path, field.type, seen_types, ancestors)


def _to_json(value: object) -> str:
    return msgspec.json.encode(value).decode()


def current_facts(name: str, seen_types: set[type] | None = None) -> set[str]:
    """Return the facts about a format in today's code."""
    format_facts = {
        f"{path}.{field}: present"
        for path, tuple_type in JSON_TUPLES_BY_FORMAT.get(name, {}).items()
        for field in tuple_type._fields
    }
    for path, encoded_type in TYPES_BY_FORMAT.get(name, {}).items():
        format_facts.update(
            schema_facts(
                path, inspect.type_info(encoded_type), set() if seen_types is None else seen_types
            )
        )
    return format_facts


def read_published_facts(name: str) -> set[str]:
    path = DIRECTORY / f"{name}.txt"
    return set(path.read_text().splitlines()) if path.exists() else set()


def breaking_changes(old_facts: set[str], new_facts: set[str]) -> list[str]:
    """Return why data with ``old_facts`` would be misread by code with ``new_facts``."""
    array_fields = {_parse_position_fact(fact) for fact in new_facts if POSITION_SEPARATOR in fact}
    problems = []
    for fact in sorted(old_facts - new_facts):
        if POSITION_SEPARATOR in fact:
            if _parse_position_fact(fact) in array_fields:
                problems.append(f"moved: {fact}")
        elif not fact.endswith(REQUIRED_SUFFIX):
            problems.append(f"lost: {fact}")
    for fact in sorted(new_facts - old_facts):
        field_path = fact.removesuffix(REQUIRED_SUFFIX)
        parent_path = field_path[: max(field_path.rfind("."), field_path.rfind("["))]
        if fact.endswith(REQUIRED_SUFFIX) and old_facts & {
            f"{parent_path}: object",
            f"{parent_path}: array",
        }:
            problems.append(f"needs a default: {field_path}")
    return problems


def _parse_position_fact(fact: str) -> tuple[str, str]:
    field_path, _, field = fact.partition(POSITION_SEPARATOR)
    return field_path.rpartition("[")[0], field


FORMAT_NAMES = sorted({*TYPES_BY_FORMAT, *JSON_TUPLES_BY_FORMAT})


def main() -> None:
    DIRECTORY.mkdir(exist_ok=True)
    for name in FORMAT_NAMES:
        old_facts, new_facts = read_published_facts(name), current_facts(name)
        if problems := breaking_changes(old_facts, new_facts):
            raise SystemExit("\n".join([f"the format {name} is no longer compatible:", *problems]))
        kept_facts = {fact for fact in old_facts if POSITION_SEPARATOR not in fact}
        (DIRECTORY / f"{name}.txt").write_text(
            "".join(f"{f}\n" for f in sorted(kept_facts | new_facts))
        )


if __name__ == "__main__":
    main()
