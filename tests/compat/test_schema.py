"""The stored and wire formats that derive from field names may only grow."""

from __future__ import annotations

import ast
from dataclasses import make_dataclass
from typing import Literal, NamedTuple

import pytest
from msgspec import inspect

from tests.compat.schema import NAMES, breaks, current, facts, published
from tests.tidy import ROOT

NOT_OUR_FORMATS = (
    # The APIs of other software.
    "dnslb.daemon.endpoints.kubernetes_discovery.",
    "dnslb.net.kubernetes.",
    "dnslb.providers.cloudflare.",
    "dnslb.providers.powerdns.",
    "dnslb.sources.etcd.codec.",
    # These never leave the process and its workers.
    "dnslb.election.raft.consensus.lease.",
    "dnslb.providers.octodns.worker_protocol.",
    # These read a part of a format that another type describes.
    "dnslb.election.state_codec._Format",
    "dnslb.journal.codec.input_codec._Digest",
    "dnslb.journal.failed_writes._Outcome",
)


@pytest.mark.parametrize("name", NAMES)
def test_published_names_types_and_defaults_are_unchanged(name: str) -> None:
    assert published(name)
    assert breaks(published(name), current(name)) == []


@pytest.mark.parametrize("name", NAMES)
def test_new_fields_are_recorded(name: str) -> None:
    new = sorted(current(name) - published(name))
    assert new == [], "record them with: python -m tests.compat.schema"


def test_every_struct_belongs_to_a_frozen_format() -> None:
    seen: set[type] = set()
    for name in NAMES:
        current(name, seen)
    covered = {f"{base.__module__}.{base.__name__}" for kind in seen for base in kind.__mro__}
    structs = [
        ".".join((*path.relative_to(ROOT).with_suffix("").parts, node.name))
        for path in ROOT.glob("dnslb/**/*.py")
        if "Struct" in (source := path.read_text())
        for node in ast.parse(source).body
        if isinstance(node, ast.ClassDef)
        and any(ast.unparse(base).endswith("Struct") for base in node.bases)
    ]
    assert covered.intersection(structs)
    assert [
        one for one in structs if one not in covered and not one.startswith(NOT_OUR_FORMATS)
    ] == []


def record(*fields) -> set[str]:
    return set(facts("x", inspect.type_info(make_dataclass("Record", fields)), set()))


def row(*names: str) -> set[str]:
    return set(facts("x", inspect.type_info(NamedTuple("Row", [(n, int) for n in names])), set()))


KEEPS = ("keeps_ttl", bool, False)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (record(KEEPS), record(("keep_ttl", bool, False)), "lost: x.keeps_ttl: bool"),
        (record(KEEPS), record(("keeps_ttl", int, False)), "lost: x.keeps_ttl: bool"),
        (record(KEEPS), record(("keeps_ttl", bool, True)), "lost: x.keeps_ttl defaults to false"),
        (record(KEEPS), record(("ttl", int), KEEPS), "needs a default: x.ttl"),
        (record(("a", Literal["up", "down"])), record(("a", Literal["up"])), 'lost: x.a: "down"'),
        (row("ups", "downs"), row("downs", "ups"), "moved: x[0] holds ups"),
    ],
)
def test_incompatible_change_is_detected(old: set[str], new: set[str], expected: str) -> None:
    assert expected in breaks(old, new)


def test_optional_fields_and_names_that_are_not_stored_may_change() -> None:
    assert breaks(record(KEEPS), record(KEEPS, ("ttl", int, 0))) == []
    assert breaks(row("ups", "downs"), row("up_votes", "down_votes")) == []
