"""Failed reads and writes of a zone back off exponentially, until one succeeds."""

import pytest

from dnslb.decide.events_and_actions import LeaderChanged, LeaseChanged, SettingsChanged
from dnslb.decide.zones.failure_backoff import BACKOFF_S_MAX, REFUSED_S_MAX, backoff_s
from dnslb.model.dns.records import Failure, FailureKind, ZoneReading
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
CANCELLED = Failure("unknown", "interrupted", is_cancelled=True)


def published_sim(*addresses: str) -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, *addresses))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == addresses
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("failure_kind", ["conflict", "temporary", "unknown", "refused"])
def test_failing_writes_back_off_even_if_reads_succeed(failure_kind: str) -> None:
    sim = published_sim(IP_A, IP_B)
    sim.refuse_writes(Failure(failure_kind, "no"))  # type: ignore[arg-type]
    sim.vote_all({IP_A: "down"})
    initial_refusal_count = sim.refused_write_count
    assert initial_refusal_count <= 2
    sim.wait(60)
    assert 1 <= sim.refused_write_count - initial_refusal_count <= 8
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert f"failed {sim.refused_write_count} times" in alert.next
    sim.wait(600)
    max_backoff_s = REFUSED_S_MAX if failure_kind == "refused" else BACKOFF_S_MAX
    assert sim.refused_write_count <= initial_refusal_count + 8 + 600 / (max_backoff_s / 2)
    sim.refuse_writes(None)
    sim.wait(max_backoff_s)
    assert sim.dns(WWW) == (IP_B,)
    assert "zone-error" not in sim.alert_kinds()


@pytest.mark.slow
@pytest.mark.parametrize("failure_kind", ["conflict", "temporary", "unknown", "refused"])
@pytest.mark.parametrize("fails_late", [False, True])
def test_write_failure_alert_resolves_when_another_instance_leads(
    failure_kind: str, fails_late: bool
) -> None:
    """This also holds for a write that fails after the lease is lost, as a cancelled one does."""
    sim = published_sim(IP_A, IP_B)
    sim.refuse_writes(Failure(failure_kind, "no"))  # type: ignore[arg-type]
    sim.holds_writes = fails_late
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    sim.feed(LeaseChanged(None))
    sim.feed(LeaderChanged(2))
    sim.finish_writes()
    assert "zone-error" not in sim.alert_kinds()
    assert sim.status.zones["example.org"].error is None


@pytest.mark.slow
@pytest.mark.parametrize(("real_count", "severity"), [(0, "warning"), (1, "critical")])
def test_writes_that_dnslb_cancelled_are_no_critical_error_of_the_zone(
    real_count: int, severity: str
) -> None:
    """The blocked failover pages instead."""
    sim = published_sim(IP_A, IP_B)
    sim.write_failures += [Failure("unknown", "timed out")] * real_count
    sim.write_failures += [CANCELLED] * 20
    sim.vote_all({IP_A: "down"})
    sim.wait(35)
    severity_by_kind = {alert.kind: alert.severity for alert in sim.status.attention}
    assert severity_by_kind["zone-error"] == severity
    assert severity_by_kind["failover-blocked"] == "critical"


@pytest.mark.slow
def test_cancelled_writes_do_not_hide_the_refusal_of_another_name() -> None:
    balancers = make_balancer(WWW, IP_A, IP_B), make_balancer("api.example.org", IP_B, IP_C)
    sim = ControllerSim(settings(*balancers)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.refuse_writes(Failure("refused", "not authorised"))
    sim.vote_all({IP_A: "down"})
    sim.wait(3)
    sim.refuse_writes(CANCELLED)
    sim.vote_all({IP_C: "down"})
    for _ in range(20):
        sim.wait(1)
        (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
        assert alert.severity == "critical"


@pytest.mark.slow
def test_time_of_cancelled_writes_does_not_count_against_the_provider() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.refuse_writes(CANCELLED)
    sim.vote_all({IP_A: "down"})
    sim.wait(16)
    sim.refuse_writes(Failure("temporary", "busy"))
    sim.command("sync")
    sim.wait(2)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert (alert.severity, alert.sentence) == ("warning", "zone example.org: busy")


def test_first_write_conflict_is_retried_immediately() -> None:
    """Another writer was faster, so the zone is read and planned again."""
    sim = published_sim(IP_A, IP_B)
    sim.write_failures.append(Failure("conflict", "the RRset is not as it was read"))
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_B,)
    assert "zone-error" not in sim.alert_kinds()


@pytest.mark.slow
def test_reload_retries_a_failed_write_immediately() -> None:
    """The reload may have fixed the cause, such as a password or a policy."""
    sim = published_sim(IP_A, IP_B)
    sim.refuse_writes(Failure("refused", "not authorised"))
    sim.vote_all({IP_A: "down"})
    sim.wait(200)
    sim.refuse_writes(None)
    sim.wait(1)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.feed(SettingsChanged(sim.settings))
    assert sim.dns(WWW) == (IP_B,)


def test_write_failure_alert_resolves_when_the_change_is_no_longer_needed() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.refuse_writes(Failure("refused", "not authorised"))
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert "zone-error" in sim.alert_kinds()
    sim.vote_all({IP_A: "up"})
    sim.wait(60)
    assert "zone-error" not in sim.alert_kinds()


def test_write_retry_honors_retry_after() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.write_failures.append(Failure("temporary", "429 Too Many Requests", retry_after_s=120.0))
    sim.vote_all({IP_A: "down"})
    sim.wait(119)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.wait(2)
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.parametrize(
    ("kind", "max_backoff_s"),
    [("temporary", BACKOFF_S_MAX), ("unknown", BACKOFF_S_MAX), ("refused", REFUSED_S_MAX)],
)
def test_back_off_grows_and_is_bounded(kind: FailureKind, max_backoff_s: float) -> None:
    delays_s = [backoff_s(n, Failure(kind, "no", jitter=0.0)) for n in range(1, 2000)]
    assert delays_s[0] > 0
    assert delays_s == sorted(delays_s)
    assert delays_s[-1] == max_backoff_s / 2
    assert backoff_s(2000, Failure(kind, "no", jitter=1.0)) == max_backoff_s
    assert backoff_s(1, Failure(kind, "no", retry_after_s=900.0)) == 900.0


def test_zone_read_from_an_older_lease_is_not_used_for_writes() -> None:
    """It may show the zone before the other writer's last change."""
    sim = published_sim(IP_A, IP_B)
    sim.holds_reads = True
    sim.command("sync")
    stale_reading = sim._read("example.org", frozenset({WWW}))
    assert isinstance(stale_reading, ZoneReading)
    sim.feed(LeaseChanged(None))
    sim.publish(WWW, IP_B)
    sim.feed(LeaseChanged(sim.make_lease(term=2, nonce="n2")))
    sim.vote_all({IP_A: "down"})
    sim.holds_writes = True
    sim.finish_read(stale_reading)
    assert not sim.queued_plans
    sim.finish_read()
    assert not sim.queued_plans
    assert sim.status.loadbalancers[WWW].published == (IP_B,)


@pytest.mark.parametrize("failure_kind", ["conflict", "temporary", "refused"])
def test_failure_of_an_obsolete_write_raises_no_alert(failure_kind: str) -> None:
    """The endpoint recovered while the write was in flight, and the zone is as desired."""
    sim = published_sim(IP_A, IP_B)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    sim.refuse_writes(Failure(failure_kind, "no"))  # type: ignore[arg-type]
    sim.finish_writes()
    sim.wait(60)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.alert_kinds() == []


def test_obsolete_queued_plan_is_cancelled() -> None:
    """A slow provider need not apply an obsolete change only to undo it."""
    sim = published_sim(IP_A, IP_B)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    assert len(sim.queued_plans) == 1
    sim.vote_all({IP_A: "up"})
    sim.wait(10)
    assert sim.queued_plans == []
    sim.holds_writes = False
    sim.wait(60)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert len(sim.applied_plans) == 1
    assert sim.alert_kinds() == []


@pytest.mark.slow
def test_stale_zone_data_is_not_used_for_writes_while_the_zone_is_unreadable() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.refuse_reads("503")
    sim.wait(400)
    sim.vote_all({IP_A: "down"})
    sim.wait(400)
    assert len(sim.applied_plans) == 1
    sim.refuse_reads(None)
    sim.wait(BACKOFF_S_MAX)
    assert sim.dns(WWW) == (IP_B,)


def test_after_a_refusal_the_zone_is_read_again() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.holds_reads = True
    sim.write_failures.append(Failure("refused", "422 not a valid record"))
    sim.vote_all({IP_A: "down"})
    assert len(sim.pending_reads) == 1


def test_published_addresses_of_an_unread_name_are_unknown_not_empty() -> None:
    """Other names of its zone were read, which does not make this one empty."""
    sim = published_sim(IP_A, IP_B)
    sim.holds_reads = True
    sim.settings = settings(
        make_balancer(WWW, IP_A, IP_B), make_balancer("api.example.org", "192.0.2.9")
    )
    sim.feed(SettingsChanged(sim.settings))
    assert sim.status.loadbalancers["api.example.org"].published is None
    assert sim.status.loadbalancers[WWW].published == (IP_A, IP_B)
