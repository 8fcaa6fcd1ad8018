"""Earlier data with a wrong value inside a valid checksum is refused with a clear error.

Each test replaces every kind of value in the data of 0.12.0. Some replacements are valid; the state
must then be one that dnslb can store again.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from copy import copy
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dnslb.election.raft.consensus.log import COMMAND_TYPE
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.errors import CommandRefused, StoreError
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import UnreadableLine
from dnslb.model.state.stored_state import State
from tests.election.migration.earlier_documents import COMMAND_VERSION, raft_command, state_file
from tests.election.stored.record import extract, release_dir

pytestmark = pytest.mark.slow

RECORDING = release_dir("0.12.0")
WRONG_VALUES = (None, 7, "x", [], [7], {"x": 7})


def damaged_versions(value: Any) -> Iterator[Any]:
    """Yield copies of ``value`` in which one part is replaced, or has lost a key."""
    yield from (wrong for wrong in WRONG_VALUES if wrong != value)
    if isinstance(value, dict):
        for key, item in first_of_each_kind(value.items()):
            yield {k: v for k, v in value.items() if k != key}
            yield from ({**value, key: damaged} for damaged in damaged_versions(item))
    elif isinstance(value, list):
        for index, item in first_of_each_kind(enumerate(value)):
            for damaged in damaged_versions(item):
                yield [*value[:index], damaged, *value[index + 1 :]]


def first_of_each_kind(items: Iterable[tuple[Any, Any]]) -> Iterator[tuple[Any, Any]]:
    """Skip the rows that have the same fields as an earlier one."""
    seen_fields = set()
    for key, item in items:
        if not isinstance(item, dict) or tuple(item) not in seen_fields:
            yield key, item
        if isinstance(item, dict):
            seen_fields.add(tuple(item))


def count_refusals(attempts: Iterable[Callable[[], State]], *errors: type[Exception]) -> int:
    """Return how many attempts raise one of ``errors``; the others must give a storable state."""
    count = 0
    for attempt in attempts:
        try:
            state = attempt()
        except errors:
            count += 1
        else:
            to_bytes(SavedState(state))
    return count


def test_damaged_state_file_is_refused(tmp_path: Path) -> None:
    content = json.loads(extract(RECORDING, "snapshot.json", tmp_path).read_bytes())["content"]
    # One table at a time is much faster.
    facts = content["precedent"].pop("facts")
    additions = content.pop("additions")
    parts = [
        *({name: value} for name, value in content.items()),
        *({"additions": {name: value}} for name, value in additions.items()),
        *({"precedent": {"facts": {name: rows}}} for name, rows in facts.items()),
    ]

    def read(fields: dict[str, Any]) -> State:
        return from_bytes(state_file(**fields), "the file").state

    for part in parts:
        ((name, value),) = part.items()
        read(part)
        attempts = (partial(read, {name: damaged}) for damaged in damaged_versions(value))
        assert count_refusals(attempts, StoreError), name


def test_damaged_raft_command_is_refused(tmp_path: Path) -> None:
    extract(RECORDING, "raft-log/raft.sqlite", tmp_path)
    with closing(SqliteStore(tmp_path)) as store:
        commands = [e.command[2:] for e in store.load().entries if e.command[:1] == COMMAND_TYPE]
    payloads = {}
    pieces = b""
    for command in commands:
        changes = msgspec.msgpack.decode(command)[2]
        if changes[0][0] == "part":
            number, count, piece = changes[0][1]
            pieces = piece if number == 1 else pieces + piece
            changes = msgspec.msgpack.decode(pieces)[2] if number == count else []
        for kind, payload in changes:
            payloads.setdefault((kind, *(payload if kind == "settle" else ())), payload)

    def read(kind: str, payload: Any) -> State:
        machine = ReplicatedStateMachine()
        machine.apply(1, COMMAND_VERSION, raft_command((kind, payload)))
        return machine.state

    assert len({kind for kind, *_ in payloads}) == 14
    for (kind, *_), payload in payloads.items():
        attempts = (partial(read, kind, damaged) for damaged in damaged_versions(payload))
        assert count_refusals(attempts, StoreError, CommandRefused), kind


def test_damaged_journal_line_is_refused(tmp_path: Path) -> None:
    raw_lines = extract(RECORDING, "journal.jsonl", tmp_path).read_bytes().splitlines()
    lines = [line_format.from_bytes(raw_line) for raw_line in raw_lines]
    state_line = min(
        (line for line in lines if getattr(line, "facts", b"")), key=lambda line: len(line.facts)
    )

    def read(line: Any, field: str, value: Any) -> State:
        damaged_line = copy(line)
        setattr(damaged_line, field, msgspec.Raw(json.dumps(value).encode()))
        decoder = EventDecoder(find_plan=pytest.fail)
        decoder.decode(damaged_line)
        return decoder.state

    for line, field in ((state_line, "facts"), (lines[-2], "value")):
        versions = damaged_versions(json.loads(bytes(getattr(line, field))))
        assert count_refusals((partial(read, line, field, v) for v in versions), UnreadableLine)
