"""A name moves to another zone when a subzone is delegated, or merged back into its parent."""

from typing import Any

import pytest

from dnslb.decide.events_and_actions import WriteEnded
from dnslb.model.dns.records import Capabilities, Failure, Plan, RRsetKey, WriteOutcome, ZoneReading
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

ORG, SUB = "example.org", "sub.example.org"
WWW, ONE, SUBZONE_NAME_B = f"www.{ORG}", f"a.{SUB}", f"b.{SUB}"
FENCING_CAPABILITIES = Capabilities(fenced=True, marked=True, shared=True)


class ZoneMoveSim(ControllerSim):
    """A simulation whose ``zones`` may change.

    A name's records do not move to its new zone, and no zone is read or written for another zone's
    name.
    """

    def _serves(self, zone: str, name: str) -> bool:
        return max((z for z in self.zones if name.endswith(z)), key=len) == zone

    def set_zones(self, *zones: str) -> None:
        self.zones = zones
        for key in [key for key in self.records if key.name.endswith(SUB)]:
            del self.records[key]

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        if zone not in self.zones:
            return Failure("refused", f"{zone} is not here")
        reading = super()._read(zone, names)
        assert isinstance(reading, ZoneReading)
        served_by_key = {k: r for k, r in reading.rrsets.items() if self._serves(zone, k.name)}
        return ZoneReading(zone, names, served_by_key)

    def _write(self, plan: Plan) -> WriteEnded:
        for change in plan.changes:
            if not self._serves(plan.zone, change.key.name):
                refusal = Failure("refused", f"{change.key.name} is in another zone")
                return WriteEnded(WriteOutcome(plan, refusal))
        return super()._write(plan)


def zone_move_sim(*zones: str, **options: object) -> ZoneMoveSim:
    names = (WWW, ONE, SUBZONE_NAME_B)
    lbs = [make_balancer(n, f"192.0.2.{i}1", f"192.0.2.{i}2") for i, n in enumerate(names, 1)]
    sim = ZoneMoveSim(settings(*lbs, capabilities=FENCING_CAPABILITIES, **options), zones)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    assert [len(sim.dns(name)) for name in names] == [2, 2, 2]
    return sim


def assert_failover_works(sim: ZoneMoveSim) -> None:
    sim.vote_all({"192.0.2.21": "down"})
    sim.wait(120)
    assert sim.dns(ONE) == ("192.0.2.22",)
    assert len(sim.dns(WWW)) == len(sim.dns(SUBZONE_NAME_B)) == 2
    assert not {"zone-error", "drift", "no-zone"} & set(sim.alert_kinds())
    assert set(sim.status.zones) == set(sim.zones)


@pytest.mark.slow
def test_subdomain_that_became_its_own_zone_is_detected() -> None:
    sim = zone_move_sim(ORG)
    sim.set_zones(ORG, SUB)
    sim.wait(900)
    assert sim.markers_by_zone.keys() == {ORG, SUB}
    assert_failover_works(sim)


def test_alert_for_a_new_child_zone_that_refuses_writes_reports_the_moved_name() -> None:
    """The refusal alone would not explain the problem."""
    sim = zone_move_sim(ORG)
    sim.set_zones(ORG, SUB)
    sim.fence_failures.extend([Failure("refused", "the key may not write here")] * 50)
    sim.command("sync")
    sim.wait(60)
    (alert,) = [alert for alert in sim.status.attention if alert.subject == SUB]
    assert alert.sentence.startswith(
        f"{ONE} has moved from zone {ORG} to zone {SUB}, so its old records are no longer served, "
        "and dnslb cannot update the new zone: the key may not write here"
    )
    sim.fence_failures.clear()
    sim.wait(600)
    assert_failover_works(sim)


def shadow_names(sim: ControllerSim, *names: str) -> dict[RRsetKey, tuple[int, tuple[str, ...]]]:
    """Shadow these names with a new zone that refuses our writes, and return their records."""
    sim.zones = (*sim.zones, SUB)
    shadowed_by_key = {key: record for key, record in sim.records.items() if key.name in names}
    for key in shadowed_by_key:
        del sim.records[key]
    sim.fence_failures.extend([Failure("refused", "the key may not write here")] * 500)
    sim.command("sync")
    sim.wait(10)
    return shadowed_by_key


def test_name_shadowed_by_a_new_zone_is_not_reported_as_published() -> None:
    sim = zone_move_sim(ORG)
    shadow_names(sim, ONE, SUBZONE_NAME_B)
    views_by_name = sim.status.loadbalancers
    assert {name: lb.state for name, lb in views_by_name.items()} == {
        WWW: "healthy",
        ONE: "unknown",
        SUBZONE_NAME_B: "unknown",
    }
    assert views_by_name[ONE].published is None
    assert not any(endpoint.published for endpoint in views_by_name[ONE].endpoints)
    assert views_by_name[ONE].sentence.startswith(
        f"not updated, because the name has moved to zone {SUB}"
    )
    assert sim.alert_kinds() == ["zone-error"]


@pytest.mark.parametrize(
    ("sim_options", "reason"),
    [
        ({"hidden": frozenset({WWW})}, f"the name belongs to another zone, not to {ORG}"),
        ({"cnames": {WWW: "elsewhere.example"}}, "the name is a CNAME to elsewhere.example"),
        ({"zones": ("example.net",)}, "the provider has no zone for it"),
    ],
)
def test_a_name_that_cannot_be_published_is_not_healthy(
    sim_options: dict[str, Any], reason: str
) -> None:
    sim = ControllerSim(settings(make_balancer(WWW, "192.0.2.1")), **sim_options)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    lb_view = sim.status.loadbalancers[WWW]
    assert (lb_view.state, lb_view.published or ()) == ("unknown", ())
    assert lb_view.sentence == f"not updated, because {reason}"


@pytest.mark.slow
def test_temporarily_shadowed_names_fail_over_without_tripping_the_guard() -> None:
    """An endpoint of all names failed meanwhile.

    The guard counts the shadowed names as published; relative to the others alone, the withdrawals
    would exceed the limit.
    """
    shared_ips = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
    child_names = [f"n{i}.{SUB}" for i in range(8)]
    names = [*(f"n{i}.{ORG}" for i in range(4)), *child_names]
    lbs = [make_balancer(name, *shared_ips) for name in names]
    sim = ZoneMoveSim(settings(*lbs, capabilities=FENCING_CAPABILITIES), (ORG,))
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    shadowed_by_key = shadow_names(sim, *child_names)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(5)
    assert [len(sim.dns(name)) for name in names] == [2] * 4 + [0] * 8
    sim.zones = (ORG,)
    sim.records |= shadowed_by_key
    sim.fence_failures.clear()
    sim.command("sync")
    sim.wait(10)
    assert [len(sim.dns(name)) for name in names] == [2] * 12
    assert not sim.held_ids()


@pytest.mark.slow
def test_child_zone_merged_into_its_parent_is_detected() -> None:
    sim = zone_move_sim(ORG, SUB)
    sim.set_zones(ORG)
    sim.wait(900)
    assert_failover_works(sim)


@pytest.mark.slow
def test_names_recover_when_a_missing_zone_reappears() -> None:
    """While no server has the zone, its names stay assigned to it, and no other zone is touched."""
    sim = zone_move_sim(ORG, SUB)
    sim.set_zones(ORG)
    sim.zones = (ORG, "example.net")
    sim._serves = lambda zone, name: name == WWW  # type: ignore[method-assign]
    sim.wait(900)
    del sim._serves
    sim.zones = (ORG, SUB)
    sim.wait(900)
    assert_failover_works(sim)


def test_names_in_a_zone_that_is_gone_do_not_count_as_served() -> None:
    sim = ZoneMoveSim(
        settings(make_balancer(WWW, "192.0.2.1"), make_balancer("www.example.net", "192.0.2.2")),
        (ORG, "example.net"),
    )
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    sim.zones = (ORG,)
    sim.wait(301)
    served_lb, unserved_lb = (sim.status.loadbalancers[name] for name in (WWW, "www.example.net"))
    assert (served_lb.state, unserved_lb.state, unserved_lb.published) == (
        "healthy",
        "unknown",
        None,
    )
    assert unserved_lb.sentence.endswith(
        "because zone example.net no longer exists at the provider"
    )
    assert sim.alert_kinds() == ["zone-error"]
    sim.zones = (ORG, "example.net")
    sim.command("sync")
    sim.wait(5)
    assert [lb.state for lb in sim.status.loadbalancers.values()] == ["healthy"] * 2
    assert sim.dns("www.example.net") == ("192.0.2.2",)


@pytest.mark.slow
def test_startup_with_a_stale_stored_zone_finds_the_new_zone() -> None:
    old_sim = zone_move_sim(ORG)
    old_sim.set_zones(ORG, SUB)
    sim = ZoneMoveSim(old_sim.settings, old_sim.zones, old_sim.records, state=old_sim.state)
    sim.start()
    sim.vote_all("up")
    sim.wait(120)
    assert_failover_works(sim)


@pytest.mark.slow
def test_existing_record_in_the_new_zone_is_unmanaged() -> None:
    """It is neither drift to repair nor a record that we own."""
    sim = zone_move_sim(ORG)
    sim.set_zones(ORG, SUB)
    sim.publish(ONE, "198.51.100.1")
    sim.wait(900)
    assert sim.dns(ONE) == ("198.51.100.1",)
    assert [kind for kind in sim.alert_kinds() if kind.startswith("held")] == ["held-first-contact"]
    assert len(sim.dns(SUBZONE_NAME_B)) == 2


def test_sync_detects_a_zone_move_immediately_under_the_report_drift_policy() -> None:
    sim = zone_move_sim(ORG, drift="report")
    sim.set_zones(ORG, SUB)
    assert sim.command("sync").ok
    sim.wait(2)
    assert_failover_works(sim)
