"""How the controller handles readiness results: alerts, and writes that block no other name."""

from dataclasses import replace
from typing import Any

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import LeaderChanged, LeaseChanged, SettingsChanged, WriteEnded
from dnslb.incidents.root_causes import link_to_root_causes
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
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAMES = [f"w{i:02}.example.org" for i in range(20)]
INCLUDE_BLOCKER = Blocker("its records are in an included file", "move them to the zone file")


class BlockingSim(ControllerSim):
    """Reports ``blockers_by_name``, and refuses those names if ``refuses_writes``."""

    blockers_by_name: dict[str, Blocker]
    refuses_writes = True
    failure = Failure("refused", "not allowed")
    needs_test_write = False
    write_attempts = 0
    read_count = 0

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        self.read_count += 1
        reading = super()._read(zone, names)
        blockers_by_key = {
            RRsetKey(name, "A"): blocker
            for name, blocker in self.blockers_by_name.items()
            if name in names
        }
        if isinstance(reading, Failure):
            return reading
        return replace(reading, blockers=blockers_by_key, needs_test_write=self.needs_test_write)

    def _write(self, plan: Plan) -> WriteEnded:
        self.write_attempts += 1
        self.needs_test_write = False
        if self.refuses_writes and any(
            change.key.name in self.blockers_by_name for change in plan.changes
        ):
            return WriteEnded(WriteOutcome(plan, self.failure))
        return super()._write(plan)

    def readiness_alerts(self) -> list[tuple[str, str, str]]:
        alerts = (alert for alert in self.status.attention if alert.kind == "not-ready")
        return [(alert.severity, alert.sentence, alert.next) for alert in alerts]

    def fail_one_endpoint_of_each(self) -> None:
        self.vote_all({ip_pair(i)[0]: "down" for i in range(len(NAMES))})

    def names_not_failed_over(self) -> list[str]:
        return [name for name in NAMES if len(self.dns(name)) == 2]


def ip_pair(i: int) -> list[str]:
    return [f"192.0.2.{2 * i}", f"192.0.2.{2 * i + 1}"]


def start_sim(blockers_by_name: dict[str, Blocker], **options: object) -> BlockingSim:
    """DNS is as configured, so nothing has to be written."""
    sim = BlockingSim(
        settings(*[make_balancer(n, *ip_pair(i)) for i, n in enumerate(NAMES)], **options)
    )
    sim.blockers_by_name = blockers_by_name
    for i, name in enumerate(NAMES):
        sim.publish(name, *ip_pair(i))
    sim.start(with_lease=not sim.settings.dry_run)
    sim.vote_all("up")
    sim.wait(5)
    assert sim.write_attempts == 0
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("dry_run", [False, True])
def test_blocked_name_is_critical_before_any_failure(dry_run: bool) -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER}, dry_run=dry_run)
    message = f"{NAMES[3]} cannot fail over: {INCLUDE_BLOCKER.cause}"
    assert sim.readiness_alerts() == [("critical", message, INCLUDE_BLOCKER.fix)]


@pytest.mark.slow
def test_names_with_one_cause_share_one_alert() -> None:
    ((_, message, _),) = start_sim(dict.fromkeys(NAMES, INCLUDE_BLOCKER)).readiness_alerts()
    assert message.startswith(f"{', '.join(NAMES[:3])} and 17 more cannot fail over")


@pytest.mark.slow
def test_number_of_alerts_for_a_zone_is_limited() -> None:
    alerts = start_sim({name: Blocker(f"{name} is odd") for name in NAMES}).readiness_alerts()
    assert len(alerts) == 11
    assert any(
        message.startswith("more names in zone example.org") and message.endswith("and 7 more")
        for _, message, _ in alerts
    )


@pytest.mark.slow
def test_alert_resolves_with_the_next_reading() -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER})
    sim.blockers_by_name = {}
    sim.command("sync")
    assert sim.readiness_alerts() == []


@pytest.mark.slow
def test_alert_resolves_as_soon_as_the_name_has_failed_over() -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER})
    sim.blockers_by_name = {}
    sim.vote_all({ip_pair(3)[0]: "down"})
    sim.wait(3)
    assert len(sim.dns(NAMES[3])) == 1
    assert sim.readiness_alerts() == []


@pytest.mark.slow
def test_wrong_result_of_the_readiness_check_costs_only_one_more_read() -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER})
    sim.refuses_writes = False
    for address in ip_pair(3):
        sim.vote_all({address: "down"})
        sim.wait(5)
        sim.vote_all("up")
        sim.wait(5)
    assert sim.write_attempts > 1
    assert sim.read_count == 2


@pytest.mark.slow
def test_alert_resolves_when_the_name_leaves_the_configuration() -> None:
    sim = start_sim({NAMES[0]: INCLUDE_BLOCKER})
    new_settings = replace(sim.settings, loadbalancers=sim.settings.loadbalancers[1:])
    sim.feed(SettingsChanged(new_settings))
    assert sim.readiness_alerts() == []


@pytest.mark.slow
def test_alert_ends_when_another_instance_leads() -> None:
    sim = start_sim({NAMES[0]: INCLUDE_BLOCKER})
    sim.feed(LeaseChanged(None))
    sim.feed(LeaderChanged(2))
    assert sim.readiness_alerts() == []


@pytest.mark.slow
def test_failed_readiness_check_is_retried_sooner_only_if_reads_are_cheap() -> None:
    cheap_sim = start_sim(
        {NAMES[0]: INCLUDE_BLOCKER}, capabilities=Capabilities(refused_s_max=10.0)
    )
    costly_sim = start_sim({NAMES[0]: INCLUDE_BLOCKER})
    for sim in (cheap_sim, costly_sim):
        sim.blockers_by_name = {}
        sim.wait(60)
    assert (cheap_sim.readiness_alerts(), cheap_sim.read_count) == ([], 2)
    assert (len(costly_sim.readiness_alerts()), costly_sim.read_count) == (1, 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "blocked_names", [NAMES[:1], NAMES[7:8], NAMES[:-1]], ids=["first", "one", "most"]
)
def test_blocked_names_do_not_delay_the_others(blocked_names: list[str]) -> None:
    sim = start_sim(dict.fromkeys(blocked_names, INCLUDE_BLOCKER))
    sim.fail_one_endpoint_of_each()
    sim.wait(3)
    assert sim.names_not_failed_over() == blocked_names
    assert (len(sim.applied_plans), sim.write_attempts) == (1, 2)


@pytest.mark.slow
def test_blocked_name_with_unknown_write_outcomes_does_not_delay_a_later_failover() -> None:
    sim = start_sim({NAMES[0]: INCLUDE_BLOCKER})
    sim.failure = Failure("unknown", "no signed response")
    sim.vote_all({ip_pair(0)[0]: "down"})
    sim.wait(90)
    sim.fail_one_endpoint_of_each()
    sim.wait(1)
    assert sim.names_not_failed_over() == NAMES[:1]


@pytest.mark.slow
def test_back_off_of_one_cause_does_not_delay_a_name_with_another() -> None:
    sim = start_sim({NAMES[0]: INCLUDE_BLOCKER, NAMES[1]: Blocker("its key is denied")})
    sim.vote_all({ip_pair(0)[0]: "down"})
    sim.wait(3)
    assert sim.write_attempts == 1
    sim.refuses_writes = False
    sim.vote_all({ip_pair(1)[0]: "down"})
    sim.wait(3)
    assert sim.dns(NAMES[1]) == (ip_pair(1)[1],)


def test_new_address_family_is_probed_at_once() -> None:
    capabilities = Capabilities(probes_rrsets=True)
    sim = ControllerSim(settings(make_balancer(NAMES[0], *ip_pair(0)), capabilities=capabilities))
    sim.start()
    sim.holds_reads = True
    sim.feed(
        SettingsChanged(replace(sim.settings, loadbalancers=(make_balancer(NAMES[0], "::1"),)))
    )
    (read_request,) = sim.pending_reads
    assert read_request.configured_keys == {RRsetKey(NAMES[0], "AAAA")}


@pytest.mark.slow
def test_test_write_changes_no_address_and_waits_for_the_end_of_a_pause() -> None:
    sim = start_sim({})
    assert sim.command("pause").ok
    sim.needs_test_write = True
    sim.command("sync")
    sim.wait(5)
    assert (sim.write_attempts, sim.status.changes) == (0, ())
    assert sim.command("resume").ok
    sim.wait(60)
    (plan,) = sim.applied_plans
    assert [change.before == change.after for change in plan.changes] == [True]
    assert sim.status.changes == ()


@pytest.mark.slow
def test_names_with_the_same_blocker_share_one_back_off() -> None:
    sim = start_sim(dict.fromkeys(NAMES, INCLUDE_BLOCKER))
    sim.fail_one_endpoint_of_each()
    sim.wait(95)
    assert 3 <= sim.write_attempts <= 5


@pytest.mark.slow
def test_withdrawals_go_out_as_soon_as_the_blocker_is_gone() -> None:
    sim = start_sim(dict.fromkeys(NAMES, INCLUDE_BLOCKER))
    sim.fail_one_endpoint_of_each()
    sim.wait(3)
    sim.blockers_by_name = {}
    sim.command("sync")
    sim.wait(1)
    assert sim.names_not_failed_over() == []


@pytest.mark.slow
def test_outdated_blocker_does_not_prevent_a_failover() -> None:
    sim = start_sim(dict.fromkeys(NAMES, INCLUDE_BLOCKER))
    sim.refuses_writes = False
    sim.fail_one_endpoint_of_each()
    sim.wait(3)
    assert sim.names_not_failed_over() == []
    assert sim.write_attempts == 2


@pytest.mark.slow
def test_repair_that_waits_for_the_budget_does_not_delay_a_withdrawal() -> None:
    limits = CallLimits((RateLimit(20, 3600.0, writes_only=True),))
    sim = start_sim({NAMES[1]: INCLUDE_BLOCKER}, capabilities=Capabilities(call_limits=limits))
    sim.refuses_writes = False
    for _ in range(2):
        sim.publish(NAMES[0], *ip_pair(0), ttl=9)
        sim.command("sync")
    assert len(sim.applied_plans) == 1
    sim.vote_all({ip_pair(1)[0]: "down"})
    sim.wait(3)
    assert sim.dns(NAMES[1]) == (ip_pair(1)[1],)


@pytest.mark.parametrize(("kind", "severity"), [("refused", "critical"), ("temporary", "warning")])
def test_refused_marker_is_critical_at_once(kind: str, severity: str) -> None:
    capabilities = Capabilities(marked=True)
    sim = ControllerSim(settings(make_balancer(NAMES[0], *ip_pair(0)), capabilities=capabilities))
    sim.fence_failures.append(Failure(kind, "the marker was not written"))  # type: ignore[arg-type]
    sim.start()
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert alert.severity == severity


@pytest.mark.parametrize(
    "failures_attribute", ["fence_failures", "read_failures", "write_failures"]
)
def test_zone_that_keeps_failing_is_critical_within_seconds(failures_attribute: str) -> None:
    capabilities = Capabilities(marked=True)
    sim = ControllerSim(settings(make_balancer(NAMES[0], *ip_pair(0)), capabilities=capabilities))
    getattr(sim, failures_attribute).extend(
        [Failure("temporary", "the signed copy is lagging")] * 100
    )
    sim.start()
    sim.vote_all("up")
    for wait_s, severity in [(5, "warning"), (15, "critical")]:
        sim.wait(wait_s)
        (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
        assert alert.severity == severity


@pytest.mark.slow
@pytest.mark.parametrize("scope", [(), ("example.org",)], ids=["everything", "zone"])
def test_marker_of_a_paused_zone_is_written_only_after_resume(scope: tuple[str, ...]) -> None:
    sim = start_sim({NAMES[0]: INCLUDE_BLOCKER}, capabilities=Capabilities(marked=True))
    assert sim.command("pause", *scope).ok
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease(term=1)))
    sim.fail_one_endpoint_of_each()
    sim.wait(30)
    assert (sim.marker_claim_count, sim.write_attempts, len(sim.readiness_alerts())) == (1, 0, 1)
    assert sim.command("resume", *scope).ok
    sim.wait(3)
    assert (sim.marker_claim_count, sim.names_not_failed_over()) == (2, NAMES[:1])


def test_provider_specific_alias_is_reported_once_and_not_called_a_cname() -> None:
    name = NAMES[0]
    sim = BlockingSim(
        settings(make_balancer(name, *ip_pair(0))), cnames={name: "elsewhere.example"}
    )
    sim.blockers_by_name = {name: Blocker(f"{name} has a record of type ALIAS")}
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    (alert,) = (candidate for candidate in sim.status.attention if candidate.severity == "critical")
    assert alert.sentence == f"{name} cannot fail over: {name} has a record of type ALIAS"
    assert "CNAME" not in str(alert)


@pytest.mark.slow
def test_why_gives_the_current_zone_error_before_an_earlier_blocker() -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER})
    zone = replace(sim.status.zones["example.org"], error="the server is down")
    status = replace(sim.status, zones={"example.org": zone})
    explanation = why_message(status, status.loadbalancers[NAMES[3]], sim.now)
    assert explanation["blockers"] == ["the server is down", f"earlier, {INCLUDE_BLOCKER}"]


@pytest.mark.parametrize(
    ("options", "expected_message"),
    [
        ({}, "DNS updates enabled"),
        ({"providers": ()}, "running as a single instance; DNS is not updated (no provider)"),
    ],
)
def test_single_instance_logs_whether_it_updates_dns(
    options: dict[str, Any], expected_message: str
) -> None:
    sim = ControllerSim(replace(settings(make_balancer(NAMES[0], *ip_pair(0))), **options))
    sim.start(with_lease=False)
    sim.feed(LeaseChanged(replace(sim.make_lease(), runs=frozenset({"n1"}))))
    assert [text for kind, text in sim.log if kind == "lease"] == [expected_message]


@pytest.mark.slow
def test_refused_write_of_a_blocked_name_is_grouped_under_its_readiness_alert() -> None:
    sim = start_sim({NAMES[3]: INCLUDE_BLOCKER})
    sim.vote_all({ip_pair(3)[0]: "down"})
    sim.wait(5)
    alerts = link_to_root_causes(sim.status.attention, sim.status.zones)
    (alert,) = [alert for alert in alerts if alert.kind == "zone-error"]
    assert alert.part_of == NAMES[3]
    assert alert.next.startswith("fix the cause, then run dnslbctl sync")


@pytest.mark.slow
def test_zone_error_has_the_next_step_that_came_with_the_refusal() -> None:
    sim = start_sim({})
    sim.refuse_writes(AdvisedFailure("refused", "it is taken", next_step="stop the other"))
    sim.vote_all({ip_pair(3)[0]: "down"})
    sim.wait(5)
    assert [r.next for r in sim.status.attention if r.kind == "zone-error"] == ["stop the other"]
