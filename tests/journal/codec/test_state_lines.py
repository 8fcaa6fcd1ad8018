"""The journal's state lines reproduce every table of `State`."""

from collections.abc import Iterator, Mapping

import pytest
from msgspec import structs

from dnslb.journal.codec.line_format import StoredStateLine, from_bytes, to_bytes
from dnslb.journal.codec.state_lines import StateLineDecoder, StateLineEncoder
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.discovered_names import Declaration, Tombstone
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.command_stamp import Stamp
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval, CommandRecord, Pause
from dnslb.model.override_records import Coverage, OverrideRecord
from dnslb.model.state import table_rows
from dnslb.model.state.decision_rows import ConfigDigests, Flaps, GuardState, OwnedRRset
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_failures import StoredFailure, StoredLag, StoredTimer
from dnslb.model.state.stored_state import State
from dnslb.model.steered_facts import SteeredFacts
from dnslb.model.windows import Window

NOW = Now(1.5, 2.5, 3.25)
ZONE = "example.org"


def make_state(version: int, *labels: str) -> State:
    """Return a state in which each table has a row for each label, with values by ``version``."""
    address = f"192.0.2.{version}"
    target = Target(address, cordoned_node="node")
    declaration = Declaration("source", "shop", "Ingress shop/web", "/", (target,))
    stamp = Stamp(version, "lease", 1)
    row_by_table = {
        "overrides": OverrideRecord(
            "drain", address, "*", "disk", "kim", 1.0, covered=(Coverage("www", address),)
        ),
        "pauses": Pause("*", "move", "kim", version),
        "windows": Window("maintenance", "www", "", "upgrade", "kim", 1.0, 1.0 + version),
        "approvals": Approval("id", "kim", version),
        "rejections": Approval("id", "kim", version, "www", "first-contact"),
        "deletions": Approval("www", "kim", version),
        "commands": CommandRecord(version, stamp, "id", "drain", (address,), None, "kim"),
        "zone_locations": f"location {version}",
        "zone_holders": ZoneHolder(f"provider {version}"),
        "released_addresses": (ReleasedAddress("www", address, 60, 2.0),),
        "unchecked_names": table_rows.UncheckedRanges(version, (("a", "b"),)),
        "hold_reasons": table_rows.HoldReason((address,)),
        "emptied_names": table_rows.EmptiedName(),
        "active_names": table_rows.ActiveName(version),
        "auto_checks": StoredAutoCheck(AutoCheck("http", 80), (address,)),
        "address_owners": table_rows.AddressOwner(f"web{version}"),
        "steered_names": SteeredFacts(address_ttl=version),
        "replaced_instances": ReplacedInstance(old_ttls=(("www", version),)),
        "discovered_endpoints": (target,),
        "declarations": (declaration,),
        "claims": (declaration,),
        "tombstones": Tombstone(ZONE, version),
        "reservations": table_rows.Reservation("shop", version),
        "new_names": table_rows.NewName(version),
        "failures": StoredFailure(version, 2.0, 3.0),
        "unknown_names": StoredTimer(version, 2.0),
        "disputes": StoredTimer(version, 2.0),
        "lagging_rrsets": StoredLag(version, 2.0, ("ns1",)),
        "recoveries": StoredTimer(version, 2.0),
    }
    return State(
        owned={RRsetKey(label, "A"): OwnedRRset(ZONE, 60, (address,)) for label in labels},
        guard=GuardState(flaps={(label, address): Flaps(1, 2.0, 3.0) for label in labels}),
        active_config=ConfigDigests(str(version), dict.fromkeys(labels, b"digest")),
        incidents=tuple(Incident(label, "warning", version, "text", ()) for label in labels),
        **{name: dict.fromkeys(labels, row) for name, row in row_by_table.items()},
    )


def encode(states: list[State]) -> Iterator[bytes]:
    encoder = StateLineEncoder()
    return (to_bytes(encoder.encode(state, NOW)) for state in states)


def round_trip(states: list[State]) -> list[State]:
    decoder = StateLineDecoder()
    decoded = []
    for line in map(from_bytes, encode(states)):
        assert isinstance(line, StoredStateLine)
        decoded.append(decoder.apply(line))
    return decoded


HISTORY = [
    make_state(1, "first", "second"),
    make_state(1, "second", "third"),
    make_state(1, "second", "third"),
    make_state(2, "second", "third"),
    State(),
    make_state(2, "first"),
]


def test_example_fills_every_field() -> None:
    empty = structs.asdict(State())
    assert [
        name for name, value in structs.asdict(HISTORY[0]).items() if value == empty[name]
    ] == []


def test_added_changed_and_removed_rows_are_reproduced() -> None:
    assert round_trip(HISTORY) == HISTORY


@pytest.mark.parametrize("name", State.__struct_fields__)
def test_change_of_one_field_leaves_the_others(name: str) -> None:
    states = [structs.replace(HISTORY[0], **{name: getattr(state, name)}) for state in HISTORY]
    assert round_trip(states) == states


@pytest.mark.parametrize(
    "name", [name for name, value in structs.asdict(State()).items() if isinstance(value, Mapping)]
)
def test_unchanged_row_is_not_written_again(name: str) -> None:
    old_rows = HISTORY[0].table(name)
    new_rows = {**HISTORY[1].table(name), **old_rows}
    _, line = encode([State(**{name: old_rows}), State(**{name: new_rows})])
    assert b"third" in line
    assert b"second" not in line
