"""How a worker pass reads a zone and applies a plan, with a provider class that injects faults."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from dnslb.errors import (
    FenceLost,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
)
from dnslb.model.dns.records import RRsetKey, WriteReceipt
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.providers.common.service_zone import ZoneSnapshot
from dnslb.providers.octodns.worker import TaskExecutor
from dnslb.providers.octodns.worker_protocol import (
    ListZonesResult,
    ListZonesTask,
    PlanEditsTask,
    ProviderSpec,
    ReadZoneTask,
)
from dnslb.providers.octodns.zone_conversion import to_zone_contents
from tests.doubles.octodns_shelf import NAME
from tests.providers.octodns.harness import (
    API_RRSET_KEY,
    FAILOVER_EDIT,
    MARKER_TEXT,
    NEW_NAME_KEY,
    NEW_RRSET,
    OLD_RRSET,
    TOKEN,
    WWW_KEY,
    ZONE,
    OctodnsHarness,
    initial_zone,
    make_change,
    make_rrset,
)

NAMES = (WWW_KEY.name, API_RRSET_KEY.name, NEW_NAME_KEY.name)


def rrsets_in(snapshot: ZoneSnapshot) -> set[Any]:
    return set(snapshot.rrsets.values())


# ------------------------------------------------------------------------------------- reading


def test_read_returns_requested_names_and_total_record_count(tmp_path: Path) -> None:
    snapshot = OctodnsHarness(tmp_path).read_snapshot(*NAMES)
    assert rrsets_in(snapshot) == {OLD_RRSET, make_rrset(API_RRSET_KEY, "192.0.2.9", ttl=300)}
    assert (snapshot.cnames, snapshot.contents.record_count) == ({}, 6)
    assert OctodnsHarness(tmp_path).read_snapshot("alias.example.org").cnames == {
        "alias.example.org": "elsewhere.example.net"
    }


def test_read_returns_the_marker_separately_from_rrsets(tmp_path: Path) -> None:
    snapshot = OctodnsHarness(tmp_path).read_snapshot("_dnslb.example.org")
    assert (snapshot.rrsets, snapshot.marker_texts) == ({}, (MARKER_TEXT,))
    assert OctodnsHarness(tmp_path).read_snapshot(NEW_NAME_KEY.name).rrsets == {}


@pytest.mark.parametrize("fault", ["has no zone", "raises at populate", "exits at populate"])
def test_zone_not_confirmed_to_exist_is_an_error(tmp_path: Path, fault: str) -> None:
    with pytest.raises(ProviderError, match=r"example\.org"):
        OctodnsHarness(tmp_path, fault=fault).read_snapshot(*NAMES)


def test_zone_existence_falls_back_to_ns_records_or_zone_listing(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path, fault="says nothing")
    assert harness.read_snapshot(*NAMES).contents.record_count == 6
    assert harness.calls == ["populate"]
    harness = OctodnsHarness(tmp_path, {"www": {"A": [60, ["192.0.2.1"]]}}, fault="says nothing")
    assert harness.read_snapshot(*NAMES).contents.record_count == 1
    assert harness.calls[-1] == "list_zones"
    with pytest.raises(ProviderRefusal, match=r"cannot find the zone example\.com"):
        harness.read_snapshot(*NAMES, zone="example.com")


def test_listed_zone_names_are_normalized(tmp_path: Path) -> None:
    settings = OctodnsHarness(tmp_path).settings
    result = TaskExecutor(ProviderSpec(NAME, settings, "zone")).run(ListZonesTask())
    assert result == ListZonesResult(frozenset({"example.org", "example.net"}))


# ------------------------------------------------------------------------------------- writing


def test_only_our_rrsets_change(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    new_rrset = make_rrset(NEW_NAME_KEY, "192.0.2.30")
    assert harness.write((OLD_RRSET, NEW_RRSET), (None, new_rrset)) == WriteReceipt(
        (NEW_RRSET, new_rrset)
    )
    expected_zone = initial_zone()
    expected_zone["www"]["A"] = [60, ["192.0.2.1"]]
    expected_zone["new"] = {"A": [60, ["192.0.2.30"]]}
    assert harness.zone == expected_zone


def test_a_class_that_cannot_write_the_zones_name_servers_leaves_them(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path, fault="no root NS")
    harness.write((OLD_RRSET, NEW_RRSET))
    newer_token = FencingToken("tests", 1, 2, "later")
    harness.fence(lambda fence: fence.take(ZONE, newer_token))
    assert harness.zone[""] == initial_zone()[""]
    assert harness.zone["www"]["A"] == [60, ["192.0.2.1"]]
    assert "nonce=later" in harness.zone["_dnslb"]["TXT"][1][0]


def test_nothing_is_written_before_the_commit_step(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    calls_before_write: list[list[str]] = []
    harness.write(
        (OLD_RRSET, NEW_RRSET), before_write=lambda: calls_before_write.append(harness.calls)
    )
    assert calls_before_write == [["populate"]]


def test_write_reads_the_zone_once_before_apply_and_once_after(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    harness.write((OLD_RRSET, NEW_RRSET))
    assert harness.calls == ["populate", "apply www.example.org.", "populate"]


@pytest.mark.parametrize("fault", ["", "writes the whole zone"])
def test_a_foreign_record_that_appears_after_the_preparation_stays(
    tmp_path: Path, fault: str
) -> None:
    harness = OctodnsHarness(tmp_path, fault=fault)
    foreign_rrset = [60, ["198.51.100.77"]]
    harness.write(
        (OLD_RRSET, NEW_RRSET),
        before_read=lambda: harness.change_rrset_externally("foreign", "A", foreign_rrset),
    )
    expected_zone = initial_zone() | {"foreign": {"A": foreign_rrset}}
    expected_zone["www"]["A"] = [60, ["192.0.2.1"]]
    assert harness.zone == expected_zone


def test_write_succeeds_with_a_class_that_caches_records(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path, fault="keeps records")
    assert harness.write((OLD_RRSET, NEW_RRSET)) == WriteReceipt((NEW_RRSET,))
    assert harness.zone["www"]["A"] == [60, ["192.0.2.1"]]


@pytest.mark.parametrize("fault", ["", "keeps records"])
def test_record_changed_since_the_read_is_a_conflict(tmp_path: Path, fault: str) -> None:
    harness = OctodnsHarness(tmp_path, fault=fault)
    with pytest.raises(ProviderConflict, match="changed since it was read"):
        harness.write(
            (OLD_RRSET, NEW_RRSET),
            before_read=lambda: harness.change_rrset_externally("www", "A", [60, ["192.0.2.2"]]),
        )
    assert harness.zone["www"]["A"] == [60, ["192.0.2.2"]]


def test_ttl_mismatch_is_a_conflict(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    with pytest.raises(ProviderConflict):
        harness.write((make_rrset(WWW_KEY, *OLD_RRSET.values, ttl=61), NEW_RRSET))


def test_the_marker_is_compared_before_and_after(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    newer_marker = "dnslb owner=tests epoch=1 term=2 nonce=other"
    with pytest.raises(FenceLost, match="term 2"):
        harness.write(
            (OLD_RRSET, NEW_RRSET),
            before_read=lambda: harness.change_rrset_externally(
                "_dnslb", "TXT", [300, [newer_marker]]
            ),
        )
    assert not [call for call in harness.calls if call.startswith("apply")]
    harness = OctodnsHarness(tmp_path, fault="takes the marker")
    with pytest.raises(FenceLost, match="epoch 9"):
        harness.write((OLD_RRSET, NEW_RRSET))


def test_marker_is_not_required_when_ownership_is_disabled(tmp_path: Path) -> None:
    zone = initial_zone()
    del zone["_dnslb"]
    harness = OctodnsHarness(tmp_path, zone)
    with pytest.raises(FenceLost, match="is missing"):
        harness.write((OLD_RRSET, NEW_RRSET))
    assert harness.write((OLD_RRSET, NEW_RRSET), uses_marker=False) == WriteReceipt((NEW_RRSET,))


@pytest.mark.parametrize(
    ("fault", "error", "message"),
    [
        ("leaves out", ProviderRefusal, "skip the change to www.example.org A"),
        ("writes others", ProviderRefusal, "would write 192.0.2.1 for www.example.org A"),
        ("forgets", OutcomeUnknown, "still returns the old records"),
        ("interferes", ProviderConflict, "differs from what dnslb just wrote"),
    ],
)
def test_provider_class_deviating_from_the_plan_is_detected(
    tmp_path: Path, fault: str, error: type[Exception], message: str
) -> None:
    harness = OctodnsHarness(tmp_path, fault=fault)
    desired_rrset = make_rrset(WWW_KEY, "192.0.2.1", "192.0.2.3")
    with pytest.raises(error, match=message):
        harness.write((OLD_RRSET, desired_rrset))
    if error is ProviderRefusal:
        assert harness.zone == initial_zone()


def test_ttl_enforced_by_the_class_is_accepted_with_a_notice(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path, fault="keeps ttl")
    receipt = harness.write((OLD_RRSET, NEW_RRSET))
    assert receipt.rrsets == (make_rrset(WWW_KEY, "192.0.2.1", ttl=300),)
    (notice,) = receipt.notices
    assert notice == (
        "the provider stored www.example.org A with TTL 300 instead of 60; set ttl = 300 for this "
        "name"
    )
    second_receipt = harness.write((receipt.rrsets[0], NEW_RRSET))
    assert second_receipt.rrsets == receipt.rrsets
    assert len([call for call in harness.calls if call.startswith("apply")]) == 1


@pytest.mark.parametrize(
    ("name", "rrsets_by_type", "message"),
    [
        (
            "www",
            {"ALIAS": [60, ["cdn.example.net."]]},
            "of type ALIAS at .*, which cannot coexist",
        ),
        ("a.b", {}, r"below the NS records of b\.example\.org"),
    ],
)
def test_names_with_conflicting_record_types_are_refused(
    tmp_path: Path, name: str, rrsets_by_type: dict[str, Any], message: str
) -> None:
    zone = {**initial_zone(), "b": {"NS": [60, ["ns.example.net."]]}, name: rrsets_by_type}
    harness = OctodnsHarness(tmp_path, zone)
    key = RRsetKey(f"{name}.example.org", "A")
    old_rrset = harness.read_snapshot(key.name).rrsets.get(key)
    with pytest.raises(ProviderRefusal, match=message):
        harness.write((old_rrset, make_rrset(key, "192.0.2.30")))
    assert harness.zone == zone


def test_invalid_address_is_reported_and_not_overwritten() -> None:
    # octoDNS refuses such records in its own types, and a class may have types of its own.
    invalid_record = SimpleNamespace(
        name="WWW", _type="A", ttl=60, values=["192.0.2.1", "fe80::1%eth0"]
    )
    contents = to_zone_contents(SimpleNamespace(records=[invalid_record]), ZONE, {WWW_KEY.name})
    snapshot = ZoneSnapshot(NAME, ZONE, frozenset({WWW_KEY.name}), contents)
    assert snapshot.rrsets[WWW_KEY].values == ("192.0.2.1", "fe80::1%eth0")
    with pytest.raises(ProviderRefusal, match=r"invalid address .*; correct the record manually"):
        snapshot.edits([make_change(snapshot.rrsets[WWW_KEY], NEW_RRSET)])


def test_a_dynamic_record_is_not_replaced(tmp_path: Path) -> None:
    pools = {"one": {"values": [{"value": "192.0.2.1"}]}}
    dynamic_record = {
        "values": ["192.0.2.1"],
        "dynamic": {"pools": pools, "rules": [{"pool": "one"}]},
    }
    harness = OctodnsHarness(tmp_path, {**initial_zone(), "www": {"A": [60, dynamic_record]}})
    with pytest.raises(ProviderRefusal, match="is a dynamic record"):
        harness.write((NEW_RRSET, make_rrset(WWW_KEY, "192.0.2.2")))


def test_provider_specific_record_settings_are_preserved(tmp_path: Path) -> None:
    proxied_record = {"values": ["192.0.2.1", "192.0.2.2"], "octodns": {"shelf": {"proxied": True}}}
    harness = OctodnsHarness(tmp_path, {**initial_zone(), "www": {"A": [60, proxied_record]}})
    executor = TaskExecutor(ProviderSpec(NAME, harness.settings, "zone"))
    executor.run(ReadZoneTask(ZONE, frozenset({WWW_KEY.name})))
    executor.run(PlanEditsTask((FAILOVER_EDIT,)))
    assert executor._plan.changes[0].new.octodns == {"shelf": {"proxied": True}}


def zone_with_hosts(host_count: int) -> dict[str, dict[str, list[Any]]]:
    rrsets_by_host: dict[str, dict[str, list[Any]]] = {
        f"h{index}": {"A": [60, [f"192.0.2.{index}"]]} for index in range(host_count)
    }
    return {**rrsets_by_host, "_dnslb": {"TXT": [300, [MARKER_TEXT]]}}


def test_failover_of_all_names_is_not_blocked_by_default_thresholds(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path, zone_with_hosts(20))
    keys = [RRsetKey(f"h{n}.example.org", "A") for n in range(20)]
    replacements = [
        (make_rrset(key, f"192.0.2.{index}"), make_rrset(key, f"203.0.113.{index}"))
        for index, key in enumerate(keys)
    ]
    harness.write(*replacements)
    assert harness.zone["h19"]["A"] == [60, ["203.0.113.19"]]


def test_only_thresholds_that_the_user_set_limit_a_change(tmp_path: Path) -> None:
    keys = [RRsetKey(f"h{n}.example.org", "A") for n in range(10)]
    deletions = [(make_rrset(key, f"192.0.2.{n}"), None) for n, key in enumerate(keys)]
    with pytest.raises(ProviderRefusal, match=r"unsafe .*Too many deletes.*delete_pcent_threshold"):
        OctodnsHarness(tmp_path, zone_with_hosts(20), delete_pcent_threshold=0.3).write(*deletions)
    default_harness = OctodnsHarness(tmp_path, zone_with_hosts(20))
    default_harness.write(*deletions)
    assert len(default_harness.zone) == 21
    assert default_harness.zone["h0"] == {}
    strict_harness = OctodnsHarness(tmp_path, zone_with_hosts(20), update_pcent_threshold=0.3)
    updates = [
        (make_rrset(key, f"192.0.2.{index}"), make_rrset(key, "203.0.113.1"))
        for index, key in enumerate(keys)
    ]
    with pytest.raises(ProviderRefusal, match="Too many updates"):
        strict_harness.write(*updates)


def read_blockers(harness: OctodnsHarness, *names: str) -> dict[RRsetKey, str]:
    reading = trio.run(harness.make_in_process_provider().read, ZONE, frozenset(names))
    assert harness.calls == ["populate"]
    return {key: str(blocker) for key, blocker in reading.blockers.items()}


@pytest.mark.parametrize(
    ("record", "fault", "message"),
    [
        ({"values": ["192.0.2.1"], "octodns": {"ignored": True}}, "", "would skip"),
        (["192.0.2.1", "192.0.2.2", "192.0.2.3"], "writes others", "would write 192.0.2.2 for"),
    ],
)
def test_read_reports_blockers_for_records_the_class_would_not_change(
    tmp_path: Path, record: object, fault: str, message: str
) -> None:
    harness = OctodnsHarness(tmp_path, {**initial_zone(), "www": {"A": [60, record]}}, fault=fault)
    blockers_by_key = read_blockers(harness, *NAMES)
    assert list(blockers_by_key) == [WWW_KEY]
    assert message in blockers_by_key[WWW_KEY]


@pytest.mark.parametrize("setting", ["update_pcent_threshold", "delete_pcent_threshold"])
@pytest.mark.parametrize(("threshold", "is_blocked"), [(0.3, True), (1.0, False)])
def test_reading_shows_a_threshold_that_would_stop_a_failover(
    tmp_path: Path, setting: str, threshold: float, is_blocked: bool
) -> None:
    zone = zone_with_hosts(10)
    for index in range(10):
        zone[f"h{index}"]["AAAA"] = [60, [f"2001:db8::{index + 1}"]]
    harness = OctodnsHarness(tmp_path, zone, **{setting: threshold})
    blockers_by_key = read_blockers(harness, *(f"h{n}.{ZONE}" for n in range(10)))
    assert len(blockers_by_key) == (20 if is_blocked else 0)
    assert all(f"remove {setting} from" in text for text in blockers_by_key.values())


def test_class_without_txt_records_is_not_ready_unless_ownership_is_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(f"{NAME}.SUPPORTS", frozenset({"A", "AAAA", "CNAME", "NS"}))
    harness = OctodnsHarness(tmp_path, {"www": {"A": [60, list(OLD_RRSET.values)]}})
    assert (
        "dnslb-ownership = false"
        in harness.read_snapshot(WWW_KEY.name).blockers([WWW_KEY.name])[WWW_KEY].fix
    )
    with pytest.raises(ProviderRefusal, match="dnslb-ownership = false"):
        harness.fence(lambda fence: fence.take(ZONE, TOKEN))
    harness.write((OLD_RRSET, NEW_RRSET), uses_marker=False)
    assert harness.zone["www"]["A"] == [60, list(NEW_RRSET.values)]


def test_write_with_apply_disabled_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ProviderRefusal, match="apply_disabled"):
        OctodnsHarness(tmp_path, apply_disabled=True).write((OLD_RRSET, NEW_RRSET))


@pytest.mark.parametrize("fault", ["raises at apply", "exits at apply"])
def test_failure_during_apply_has_unknown_outcome(tmp_path: Path, fault: str) -> None:
    with pytest.raises(OutcomeUnknown, match=r"failed while updating example\.org"):
        OctodnsHarness(tmp_path, fault=fault).write((OLD_RRSET, NEW_RRSET))


# -------------------------------------------------------------------------------------- marker


def test_the_marker_is_read_taken_and_removed(tmp_path: Path) -> None:
    harness = OctodnsHarness(tmp_path)
    assert harness.fence(lambda fence: fence.read(ZONE)) == TOKEN
    next_token = TOKEN._replace(term=2, nonce="two")
    harness.fence(lambda fence: fence.take(ZONE, next_token))
    assert harness.zone["_dnslb"]["TXT"] == [
        300,
        ["dnslb owner=tests epoch=1 term=2 nonce=two"],
    ]
    with pytest.raises(FenceLost):
        harness.fence(lambda fence: fence.take(ZONE, TOKEN))
    harness.fence(lambda fence: fence.reset(ZONE))
    assert harness.fence(lambda fence: fence.read(ZONE)) is None
    harness.fence(lambda fence: fence.take(ZONE, TOKEN))
    assert harness.zone == initial_zone()


def test_foreign_marker_is_taken_over_only_from_the_named_owner(tmp_path: Path) -> None:
    foreign_marker = "dnslb owner=theirs epoch=1 term=1 nonce=n"
    harness = OctodnsHarness(
        tmp_path, {**initial_zone(), "_dnslb": {"TXT": [300, [foreign_marker]]}}
    )
    with pytest.raises(ProviderRefusal, match="belongs to the owner id 'theirs'"):
        harness.fence(lambda fence: fence.take(ZONE, TOKEN))
    with pytest.raises(ProviderRefusal):
        harness.fence(lambda fence: fence.take(ZONE, TOKEN, Takeover(previous_owner="somebody")))
    harness.fence(lambda fence: fence.take(ZONE, TOKEN, Takeover(previous_owner="theirs")))
    assert harness.fence(lambda fence: fence.read(ZONE)) == TOKEN


def test_invalid_marker_is_an_error_until_reset(tmp_path: Path) -> None:
    harness = OctodnsHarness(
        tmp_path, {**initial_zone(), "_dnslb": {"TXT": [300, ["something else"]]}}
    )
    with pytest.raises(ProviderRefusal, match=r"dnslb fence reset example\.org"):
        harness.fence(lambda fence: fence.read(ZONE))
    with pytest.raises(ProviderRefusal, match=r"dnslb fence reset example\.org"):
        harness.fence(lambda fence: fence.take(ZONE, TOKEN))
    harness.fence(lambda fence: fence.reset(ZONE))
    assert harness.fence(lambda fence: fence.read(ZONE)) is None
