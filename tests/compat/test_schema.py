"""The stored and wire formats that derive from field names may only grow."""

import ast
from dataclasses import make_dataclass
from typing import Literal, NamedTuple

import pytest
from msgspec import inspect

from tests.compat.schema import (
    FORMAT_NAMES,
    breaking_changes,
    current_facts,
    read_published_facts,
    schema_facts,
)
from tests.repository import ROOT

EXEMPT_STRUCT_PREFIXES = (
    # The APIs of other software.
    "dnslb.discovery.kubernetes.",
    "dnslb.net.kubernetes.",
    "dnslb.providers.cloudflare.",
    "dnslb.providers.powerdns.",
    "dnslb.sources.etcd.codec.",
    # These never leave the process and its workers.
    "dnslb.election.raft.consensus.lease.",
    "dnslb.providers.octodns.worker_protocol.",
    # Members exchange these only if their command versions are equal.
    "dnslb.control.steering_writes.",
    "dnslb.daemon.rollout.steps.",
    "dnslb.election.raft.consensus.messages.",
    "dnslb.election.raft.network.",
    "dnslb.model.election.cluster.ClusterCommand",
    "dnslb.model.election.successor_probe_messages.",
    # The recorded data of earlier releases covers their formats.
    "dnslb.election.migration.",
    # A summary in another format is rebuilt.
    "dnslb.journal.health_timeline.HealthChange",
    "dnslb.journal.summary.FileSummary",
    "dnslb.journal.condition_collector.NameChange",
    # These read a part of a format that another type describes.
    "dnslb.election.state_codec._Format",
    "dnslb.election.state_codec._OwnedPart",
    "dnslb.journal.codec.input_codec._Digest",
    "dnslb.journal.failed_writes._Outcome",
)


@pytest.mark.parametrize("name", FORMAT_NAMES)
def test_published_names_types_and_defaults_are_unchanged(name: str) -> None:
    assert read_published_facts(name)
    assert breaking_changes(read_published_facts(name), current_facts(name)) == []


@pytest.mark.parametrize("name", FORMAT_NAMES)
def test_new_fields_are_recorded(name: str) -> None:
    new_facts = sorted(current_facts(name) - read_published_facts(name))
    assert new_facts == [], "record them with: python -m tests.compat.schema"


@pytest.mark.slow
def test_every_struct_belongs_to_a_frozen_format() -> None:
    seen_types: set[type] = set()
    for name in FORMAT_NAMES:
        current_facts(name, seen_types)
    covered_classes = {
        f"{base.__module__}.{base.__name__}" for cls in seen_types for base in cls.__mro__
    }
    struct_names = [
        ".".join((*path.relative_to(ROOT).with_suffix("").parts, node.name))
        for path in ROOT.glob("dnslb/**/*.py")
        if "Struct" in (source := path.read_text())
        for node in ast.parse(source).body
        if isinstance(node, ast.ClassDef)
        and any(ast.unparse(base).endswith("Struct") for base in node.bases)
    ]
    assert covered_classes.intersection(struct_names)
    assert [
        struct_name
        for struct_name in struct_names
        if struct_name not in covered_classes and not struct_name.startswith(EXEMPT_STRUCT_PREFIXES)
    ] == []


def record_facts(*fields) -> set[str]:
    return set(schema_facts("x", inspect.type_info(make_dataclass("Record", fields)), set()))


def tuple_facts(*field_names: str) -> set[str]:
    return set(
        schema_facts(
            "x", inspect.type_info(NamedTuple("Row", [(n, int) for n in field_names])), set()
        )
    )


KEEPS_TTL_FIELD = ("keeps_ttl", bool, False)


@pytest.mark.parametrize(
    ("old_facts", "new_facts", "expected_problem"),
    [
        (
            record_facts(KEEPS_TTL_FIELD),
            record_facts(("keep_ttl", bool, False)),
            "lost: x.keeps_ttl: bool",
        ),
        (
            record_facts(KEEPS_TTL_FIELD),
            record_facts(("keeps_ttl", int, False)),
            "lost: x.keeps_ttl: bool",
        ),
        (
            record_facts(KEEPS_TTL_FIELD),
            record_facts(("keeps_ttl", bool, True)),
            "lost: x.keeps_ttl defaults to false",
        ),
        (
            record_facts(KEEPS_TTL_FIELD),
            record_facts(("ttl", int), KEEPS_TTL_FIELD),
            "needs a default: x.ttl",
        ),
        (
            record_facts(("a", Literal["up", "down"])),
            record_facts(("a", Literal["up"])),
            'lost: x.a: "down"',
        ),
        (tuple_facts("ups", "downs"), tuple_facts("downs", "ups"), "moved: x[0] holds ups"),
    ],
)
def test_incompatible_change_is_detected(
    old_facts: set[str], new_facts: set[str], expected_problem: str
) -> None:
    assert expected_problem in breaking_changes(old_facts, new_facts)


def test_published_field_may_get_a_new_value() -> None:
    old_facts = record_facts(("a", Literal["ssh"]))
    assert breaking_changes(old_facts, record_facts(("a", Literal["ssh", "ftp"]))) == []


def test_optional_fields_and_names_that_are_not_stored_may_change() -> None:
    assert (
        breaking_changes(
            record_facts(KEEPS_TTL_FIELD), record_facts(KEEPS_TTL_FIELD, ("ttl", int, 0))
        )
        == []
    )
    assert (
        breaking_changes(tuple_facts("ups", "downs"), tuple_facts("up_votes", "down_votes")) == []
    )
