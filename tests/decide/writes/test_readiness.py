"""How the controller handles readiness results: alerts, and writes that block no other name."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, WriteEnded
from dnslb.decide.status.alerts.root_causes import link_to_root_causes
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import (
    AdvisedFailure,
    Capabilities,
    Failure,
    Plan,
    RRsetKey,
    WriteOutcome,
    ZoneReading,
)
from tests.decide.world import World, balancer, settings

NAMES = [f"w{i:02}.example.org" for i in range(20)]
INCLUDED = Blocker("its records are in an included file", "move them to the zone file")


class Blocking(World):
    """A provider that reports ``blockers``, and refuses those names if ``refuses`` is set."""

    blockers: dict[str, Blocker]
    refuses = True
    failure = Failure("refused", "not allowed")
    needs_test_write = False
    attempts = 0
    readings = 0

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        self.readings += 1
        reading = super()._read(zone, names)
        found = {RRsetKey(name, "A"): one for name, one in self.blockers.items() if name in names}
        if isinstance(reading, Failure):
            return reading
        return replace(reading, blockers=found, needs_test_write=self.needs_test_write)

    def _write(self, plan: Plan) -> WriteEnded:
        self.attempts += 1
        self.needs_test_write = False
        if self.refuses and any(change.key.name in self.blockers for change in plan.changes):
            return WriteEnded(WriteOutcome(plan, self.failure))
        return super()._write(plan)

    def alerts(self) -> list[tuple[str, str, str]]:
        rows = (row for row in self.status.attention if row.kind == "not-ready")
        return [(row.severity, row.sentence, row.next) for row in rows]

    def fail_one_endpoint_of_each(self) -> None:
        self.vote_all({pair(i)[0]: "down" for i in range(len(NAMES))})

    def not_failed_over(self) -> list[str]:
        return [name for name in NAMES if len(self.dns(name)) == 2]


def pair(i: int) -> list[str]:
    return [f"192.0.2.{2 * i}", f"192.0.2.{2 * i + 1}"]


def started(blockers: dict[str, Blocker], **options: object) -> Blocking:
    """DNS is as configured, so nothing has to be written."""
    world = Blocking(settings(*[balancer(n, *pair(i)) for i, n in enumerate(NAMES)], **options))
    world.blockers = blockers
    for i, name in enumerate(NAMES):
        world.publish(name, *pair(i))
    world.start(lease=not world.settings.dry_run)
    world.vote_all("up")
    world.wait(5)
    assert world.attempts == 0
    return world


@pytest.mark.parametrize("dry_run", [False, True])
def test_blocked_name_is_critical_before_any_failure(dry_run: bool) -> None:
    world = started({NAMES[3]: INCLUDED}, dry_run=dry_run)
    sentence = f"{NAMES[3]} cannot fail over: {INCLUDED.cause}"
    assert world.alerts() == [("critical", sentence, INCLUDED.fix)]


def test_names_with_one_cause_share_one_alert() -> None:
    ((_, sentence, _),) = started(dict.fromkeys(NAMES, INCLUDED)).alerts()
    assert sentence.startswith(f"{', '.join(NAMES[:3])} and 17 more cannot fail over")


def test_number_of_alerts_for_a_zone_is_limited() -> None:
    alerts = started({name: Blocker(f"{name} is odd") for name in NAMES}).alerts()
    assert len(alerts) == 11
    assert any(
        sentence.startswith("more names in zone example.org") and sentence.endswith("and 7 more")
        for _, sentence, _ in alerts
    )


def test_alert_resolves_with_the_next_reading() -> None:
    world = started({NAMES[3]: INCLUDED})
    world.blockers = {}
    world.command("sync")
    assert world.alerts() == []


def test_alert_resolves_as_soon_as_the_name_has_failed_over() -> None:
    world = started({NAMES[3]: INCLUDED})
    world.blockers = {}
    world.vote_all({pair(3)[0]: "down"})
    world.wait(3)
    assert len(world.dns(NAMES[3])) == 1
    assert world.alerts() == []


def test_wrong_result_of_the_readiness_check_costs_only_one_more_read() -> None:
    world = started({NAMES[3]: INCLUDED})
    world.refuses = False
    for address in pair(3):
        world.vote_all({address: "down"})
        world.wait(5)
        world.vote_all("up")
        world.wait(5)
    assert world.attempts > 1
    assert world.readings == 2


def test_alert_resolves_when_the_name_leaves_the_configuration() -> None:
    world = started({NAMES[0]: INCLUDED})
    rest = replace(world.settings, loadbalancers=world.settings.loadbalancers[1:])
    world.feed(SettingsChanged(rest))
    assert world.alerts() == []


def test_alert_ends_with_the_lease() -> None:
    world = started({NAMES[0]: INCLUDED})
    world.feed(LeaseChanged(None))
    assert world.alerts() == []


def test_failed_readiness_check_is_retried_sooner_only_if_reads_are_cheap() -> None:
    cheap = started({NAMES[0]: INCLUDED}, capabilities=Capabilities(refused_s_max=10.0))
    costly = started({NAMES[0]: INCLUDED})
    for world in (cheap, costly):
        world.blockers = {}
        world.wait(60)
    assert (cheap.alerts(), cheap.readings) == ([], 2)
    assert (len(costly.alerts()), costly.readings) == (1, 1)


@pytest.mark.parametrize(
    "blocked", [NAMES[:1], NAMES[7:8], NAMES[:-1]], ids=["first", "one", "most"]
)
def test_blocked_names_do_not_delay_the_others(blocked: list[str]) -> None:
    world = started(dict.fromkeys(blocked, INCLUDED))
    world.fail_one_endpoint_of_each()
    world.wait(3)
    assert world.not_failed_over() == blocked
    assert (len(world.applied), world.attempts) == (1, 2)


def test_blocked_name_with_unknown_write_outcomes_does_not_delay_a_later_failover() -> None:
    world = started({NAMES[0]: INCLUDED})
    world.failure = Failure("unknown", "no signed response")
    world.vote_all({pair(0)[0]: "down"})
    world.wait(90)
    world.fail_one_endpoint_of_each()
    world.wait(1)
    assert world.not_failed_over() == NAMES[:1]


def test_back_off_of_one_cause_does_not_delay_a_name_with_another() -> None:
    world = started({NAMES[0]: INCLUDED, NAMES[1]: Blocker("its key is denied")})
    world.vote_all({pair(0)[0]: "down"})
    world.wait(3)
    assert world.attempts == 1
    world.refuses = False
    world.vote_all({pair(1)[0]: "down"})
    world.wait(3)
    assert world.dns(NAMES[1]) == (pair(1)[1],)


def test_new_address_family_is_probed_at_once() -> None:
    capabilities = Capabilities(probes_rrsets=True)
    world = World(settings(balancer(NAMES[0], *pair(0)), capabilities=capabilities))
    world.start()
    world.hold_reads = True
    world.feed(SettingsChanged(replace(world.settings, loadbalancers=(balancer(NAMES[0], "::1"),))))
    (read,) = world.reads_held
    assert read.configured == {RRsetKey(NAMES[0], "AAAA")}


def test_test_write_changes_no_address_and_waits_for_the_end_of_a_pause() -> None:
    world = started({})
    assert world.command("pause").ok
    world.needs_test_write = True
    world.command("sync")
    world.wait(5)
    assert (world.attempts, world.status.changes) == (0, ())
    assert world.command("resume").ok
    world.wait(60)
    (plan,) = world.applied
    assert [change.before == change.after for change in plan.changes] == [True]
    assert world.status.changes == ()


def test_names_with_the_same_blocker_share_one_back_off() -> None:
    world = started(dict.fromkeys(NAMES, INCLUDED))
    world.fail_one_endpoint_of_each()
    world.wait(95)
    assert 3 <= world.attempts <= 5


def test_withdrawals_go_out_as_soon_as_the_blocker_is_gone() -> None:
    world = started(dict.fromkeys(NAMES, INCLUDED))
    world.fail_one_endpoint_of_each()
    world.wait(3)
    world.blockers = {}
    world.command("sync")
    world.wait(1)
    assert world.not_failed_over() == []


def test_outdated_blocker_does_not_prevent_a_failover() -> None:
    world = started(dict.fromkeys(NAMES, INCLUDED))
    world.refuses = False
    world.fail_one_endpoint_of_each()
    world.wait(3)
    assert world.not_failed_over() == []
    assert world.attempts == 2


def test_repair_that_waits_for_the_budget_does_not_delay_a_withdrawal() -> None:
    limits = CallLimits((RateLimit(20, 3600.0, writes_only=True),))
    world = started({NAMES[1]: INCLUDED}, capabilities=Capabilities(call_limits=limits))
    world.refuses = False
    for _ in range(2):
        world.publish(NAMES[0], *pair(0), ttl=9)
        world.command("sync")
    assert len(world.applied) == 1
    world.vote_all({pair(1)[0]: "down"})
    world.wait(3)
    assert world.dns(NAMES[1]) == (pair(1)[1],)


@pytest.mark.parametrize(("kind", "severity"), [("refused", "critical"), ("temporary", "warning")])
def test_refused_marker_is_critical_at_once(kind: str, severity: str) -> None:
    marked = Capabilities(marked=True)
    world = World(settings(balancer(NAMES[0], *pair(0)), capabilities=marked))
    world.fail_fence.append(Failure(kind, "the marker was not written"))  # type: ignore[arg-type]
    world.start()
    (row,) = [row for row in world.status.attention if row.kind == "zone-error"]
    assert row.severity == severity


@pytest.mark.parametrize("step", ["fail_fence", "fail_read", "fail_write"])
def test_zone_that_keeps_failing_is_critical_within_seconds(step: str) -> None:
    marked = Capabilities(marked=True)
    world = World(settings(balancer(NAMES[0], *pair(0)), capabilities=marked))
    getattr(world, step).extend([Failure("temporary", "the signed copy is lagging")] * 100)
    world.start()
    world.vote_all("up")
    for wait_s, severity in [(5, "warning"), (15, "critical")]:
        world.wait(wait_s)
        (row,) = [row for row in world.status.attention if row.kind == "zone-error"]
        assert row.severity == severity


@pytest.mark.parametrize("scope", [(), ("example.org",)], ids=["everything", "zone"])
def test_marker_of_a_paused_zone_is_written_only_after_resume(scope: tuple[str, ...]) -> None:
    world = started({NAMES[0]: INCLUDED}, capabilities=Capabilities(marked=True))
    assert world.command("pause", *scope).ok
    world.feed(LeaseChanged(None))
    world.feed(LeaseChanged(world.lease(term=1)))
    world.fail_one_endpoint_of_each()
    world.wait(30)
    assert (world.fences, world.attempts, len(world.alerts())) == (1, 0, 1)
    assert world.command("resume", *scope).ok
    world.wait(3)
    assert (world.fences, world.not_failed_over()) == (2, NAMES[:1])


def test_provider_specific_alias_is_reported_once_and_not_called_a_cname() -> None:
    name = NAMES[0]
    world = Blocking(settings(balancer(name, *pair(0))), cnames={name: "elsewhere.example"})
    world.blockers = {name: Blocker(f"{name} has a record of type ALIAS")}
    world.start()
    world.vote_all("up")
    world.wait(5)
    (alert,) = (one for one in world.status.attention if one.severity == "critical")
    assert alert.sentence == f"{name} cannot fail over: {name} has a record of type ALIAS"
    assert "CNAME" not in str(alert)


def test_why_gives_the_current_zone_error_before_an_earlier_blocker() -> None:
    world = started({NAMES[3]: INCLUDED})
    zone = replace(world.status.zones["example.org"], error="the server is down")
    status = replace(world.status, zones={"example.org": zone})
    why = why_message(status, status.loadbalancers[NAMES[3]], world.now)
    assert why["blockers"] == ["the server is down", f"earlier, {INCLUDED}"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, "DNS updates enabled"),
        ({"providers": ()}, "running as a single instance; DNS is not updated (no provider)"),
    ],
)
def test_single_instance_logs_whether_it_updates_dns(
    options: dict[str, Any], expected: str
) -> None:
    world = World(replace(settings(balancer(NAMES[0], *pair(0))), **options))
    world.start(lease=False)
    world.feed(LeaseChanged(replace(world.lease(), runs=frozenset({"n1"}))))
    assert [text for kind, text in world.log if kind == "lease"] == [expected]


def test_refused_write_of_a_blocked_name_is_grouped_under_its_readiness_alert() -> None:
    world = started({NAMES[3]: INCLUDED})
    world.vote_all({pair(3)[0]: "down"})
    world.wait(5)
    rows = link_to_root_causes(world.status.attention, world.status.zones)
    (row,) = [row for row in rows if row.kind == "zone-error"]
    assert row.part_of == NAMES[3]
    assert row.next.startswith("fix the cause, then run dnslbctl sync")


def test_zone_error_has_the_next_step_that_came_with_the_refusal() -> None:
    world = started({})
    world.refuse_writes(AdvisedFailure("refused", "it is taken", next_step="stop the other"))
    world.vote_all({pair(3)[0]: "down"})
    world.wait(5)
    assert [r.next for r in world.status.attention if r.kind == "zone-error"] == ["stop the other"]
