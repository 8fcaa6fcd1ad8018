"""Earlier formats stored each override as copies per name, which take precedence over records."""

from typing import Any

import pytest

from dnslb.decide.overrides.ledger import OverrideLedger
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.override_records import records_from_rows
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, provider, settings
from tests.decide.overrides.harness import API, IP_1, IP_2, WWW, settle, with_sites
from tests.election.migration.earlier_documents import migrated

type Row = dict[str, Any]
LATER = "later.example.org"
LBS = [make_balancer(name, IP_1, IP_2) for name in (WWW, API, LATER)]
CHECK = f"tcp://{IP_2}:80"
DRAIN = {"kind": "drain", "reason": "new disk", "by": "kim", "created_wall": 1_699_999_000.0}

# What 0.12.0 stores for `dnslbctl drain 192.0.2.2`.
RECORD = DRAIN | {
    "selector": IP_2,
    "lb": "",
    "covered": [{"lb": API, "subject": CHECK}, {"lb": WWW, "subject": CHECK}],
    "providers": [[API, ""], [WWW, ""]],
    "reaches_later_names": True,
}
COPY = DRAIN | {"endpoint": CHECK, "match": "check", "decided_for": [""], "address": IP_2}
API_COPY = COPY | {"lb": API, "covered": [API, WWW]}
WWW_COPY = COPY | {"lb": WWW}

# A leader of 0.5.0 or earlier changed only the copies, and dropped the records from its files.
with_and_without_records = pytest.mark.parametrize("has_record", [True, False])


def migrated_overrides(copies: list[Row], record: Row, has_record: bool) -> State:
    facts = {"overrides": {"1699999000.0/00000": record}} if has_record else {}
    return migrated(overrides=copies, precedent={"facts": facts})


def start(state: State, *lbs: LoadBalancer) -> ControllerSim:
    return settle(ControllerSim(settings(*lbs), state=state).start())


def published(sim: ControllerSim) -> list[tuple[str, ...]]:
    return [sim.dns(name) for name in (WWW, API, LATER)]


def test_copies_alone_give_the_record_of_their_command() -> None:
    copies = [API_COPY, WWW_COPY]
    state = migrated_overrides(copies, RECORD, has_record=False)
    assert state == migrated_overrides(copies, RECORD, has_record=True)
    assert len(state.overrides) == 1
    assert published(start(state, *LBS)) == [(IP_1,), (IP_1,), (IP_1,)]


@with_and_without_records
def test_clear_of_one_copy_holds_and_later_names_still_inherit(has_record: bool) -> None:
    sim = start(migrated_overrides([API_COPY], RECORD, has_record), *LBS)
    assert published(sim) == [(IP_1, IP_2), (IP_1,), (IP_1,)]
    assert len(sim.state.overrides) == 1


def test_clear_of_all_copies_ends_the_command() -> None:
    assert migrated_overrides([], RECORD, has_record=True).overrides == {}


@with_and_without_records
def test_replaced_copy_takes_precedence(has_record: bool) -> None:
    force_up = DRAIN | {"lb": WWW, "endpoint": CHECK, "kind": "force-up", "by": "eve"}
    force_up["created_wall"] += 1
    sim = start(migrated_overrides([API_COPY, force_up], RECORD, has_record), *LBS)
    assert published(sim) == [(IP_1, IP_2), (IP_1,), (IP_1,)]
    assert sim.status.operator.overrides[WWW, CHECK].by == "eve"


@with_and_without_records
def test_former_address_outlasts_an_older_leaders_clear_of_the_site(has_record: bool) -> None:
    record = DRAIN | {
        "selector": "site:fra",
        "lb": "",
        "covered": [{"lb": "", "subject": "site:fra"}, {"lb": WWW, "subject": IP_2}],
        "site_addresses": [IP_2],
    }
    copy = DRAIN | {"lb": WWW, "endpoint": f"none://{IP_2}:1", "match": "check"}
    state = migrated_overrides([copy], record, has_record)
    sim = start(state, with_sites(WWW, {IP_1: "fra", IP_2: "fra-1"}))
    assert (sim.dns(WWW), list(sim.status.operator.overrides)) == ((IP_1,), [(WWW, IP_2)])


@pytest.mark.parametrize(
    ("stored_id", "subject"),
    [
        ("none://192.0.2.1:1", "192.0.2.1"),
        ("none://[2001:db8::1]:1", "2001:db8::1"),
        ("http://0.0.0.0:1/cname/cdn.example.net.", "cdn.example.net."),
        ("none://192.0.2.1:80", "none://192.0.2.1:80"),
        ("site:fra", "site:fra"),
    ],
)
def test_id_that_stood_for_an_address_becomes_the_address(stored_id: str, subject: str) -> None:
    state = migrated(overrides=[DRAIN | {"lb": WWW, "endpoint": stored_id}])
    assert list(state.operator.overrides) == [(WWW, subject)]


@pytest.mark.parametrize(
    ("owned_names", "inheriting_lbs"), [({WWW}, [f"{WWW}@backup"]), ({WWW, f"{WWW}@backup"}, [])]
)
def test_copy_without_providers_is_inherited_only_where_dnslb_has_not_written(
    owned_names: set[str], inheriting_lbs: list[str]
) -> None:
    state = migrated(overrides=[DRAIN | {"lb": WWW, "endpoint": CHECK}])
    # The mark must last until a leader has a configuration by which to resolve it.
    state = from_bytes(to_bytes(SavedState(state)), "the file").state
    (record,) = records_from_rows(state.overrides)
    assert (record.providers, record.lbs_without_providers) == ((), (WWW,))

    lbs = [make_balancer(name, IP_1, IP_2) for name in (WWW, f"{WWW}@backup")]
    providers = (provider({"name": "main"}), provider({"name": "backup"}))
    holders = {"example.org": ZoneHolder("main")}
    ledger = OverrideLedger()
    ledger.update(state, settings(*lbs, providers=providers, naming=holders), owned_names)
    assert [lb for lb, _ in ledger.in_effect] == [WWW, *inheriting_lbs]

    (change,) = ledger.housekeeping(has_expired=lambda _: False)
    (record,) = records_from_rows(state.apply(change).overrides)
    assert record.providers == ((WWW, "backup"), (WWW, "main"))
    assert record.lbs_without_providers == ()


@pytest.mark.parametrize("kind", ["drain", "force-up"])
@with_and_without_records
def test_override_keeps_a_check_whose_id_had_a_secret(has_record: bool, kind: str) -> None:
    url = f"http://{IP_2}:80/health?token=hunter"
    record = DRAIN | {"kind": kind, "selector": url, "lb": WWW, "providers": [[WWW, ""]]}
    record["covered"] = [{"lb": WWW, "subject": url}]
    copy = DRAIN | {"kind": kind, "lb": WWW, "endpoint": url, "match": "check", "decided_for": [""]}
    state = migrated_overrides([copy], record, has_record)
    assert "hunter" not in repr(state)
    sim = start(state, make_balancer(WWW, IP_1, url))
    (migrated_record,) = records_from_rows(sim.state.overrides)
    assert [coverage.match for coverage in migrated_record.covered] == ["check"]
    assert sim.dns(WWW) == ((IP_1,) if kind == "drain" else (IP_1, IP_2))
