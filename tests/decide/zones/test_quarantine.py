"""A name that the provider rejects does not block the other names in its zone."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged, WriteEnded
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.dns.records import Failure, Plan, RRsetKey, WriteOutcome
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.zones.rejecting_sim import RejectingSim

pytestmark = pytest.mark.slow

NAMES = [f"w{i}.example.org" for i in range(5)]


def ip_pair(i: int) -> list[str]:
    return [f"192.0.2.{2 * i}", f"192.0.2.{2 * i + 1}"]


def rejecting_sim(
    *refused_names: str, sim_class: type[RejectingSim] = RejectingSim
) -> RejectingSim:
    sim = sim_class(settings(*[make_balancer(name, *ip_pair(i)) for i, name in enumerate(NAMES)]))
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    sim.denylist, sim.refusal_count = refused_names, 0
    return sim


def vote_first_endpoints(sim: ControllerSim, vote: str) -> None:
    """Change the state of each name's first endpoint."""
    sim.vote_all({ip_pair(i)[0]: vote for i in range(5)})


def published_counts(sim: ControllerSim) -> list[int]:
    return [len(sim.dns(name)) for name in NAMES]


@pytest.mark.parametrize("refused_name", NAMES)
def test_one_refused_name_does_not_hold_up_the_others(refused_name: str) -> None:
    sim = rejecting_sim(refused_name)
    vote_first_endpoints(sim, "down")
    sim.wait(120)
    assert published_counts(sim) == [2 if name == refused_name else 1 for name in NAMES]
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert alert.sentence.startswith(
        f"in zone example.org, dnslb cannot update {refused_name}: 422 not a"
    )
    assert sim.status.zones["example.org"].refused == (refused_name,)
    vote_first_endpoints(sim, "up")
    sim.wait(10)
    assert published_counts(sim) == [2] * 5
    assert "zone-error" not in sim.alert_kinds()


@pytest.mark.parametrize("refused_names", [NAMES[:1], NAMES[1:3], NAMES[2:]])
def test_accepted_names_fail_over_within_seconds_despite_refused_names(
    refused_names: list[str],
) -> None:
    """With other providers than BIND, a refusal would delay the failover by half a minute."""
    sim = rejecting_sim(*refused_names)
    vote_first_endpoints(sim, "down")
    sim.wait(5)
    assert published_counts(sim) == [2 if name in refused_names else 1 for name in NAMES]


def test_one_refused_name_among_many_is_isolated_by_bisection() -> None:
    names = [f"w{i}.example.org" for i in range(250)]
    sim = RejectingSim(settings(*[make_balancer(name, "192.0.2.1") for name in names]))
    sim.denylist = (names[170],)
    sim.start()
    sim.vote_all("up")
    sim.wait(60)
    assert [name for name in names if not sim.dns(name)] == [names[170]]
    assert sim.refusal_count <= 21


def test_other_names_change_immediately_while_one_is_quarantined() -> None:
    sim = rejecting_sim(NAMES[0])
    vote_first_endpoints(sim, "down")
    sim.wait(300)
    for i in (1, 2, 3, 4):
        sim.vote_all({ip_pair(i)[0]: "up"})
        sim.wait(60)
        assert len(sim.dns(NAMES[i])) == 2
        sim.vote_all({ip_pair(i)[0]: "down"})
        assert len(sim.dns(NAMES[i])) == 1


def test_retries_back_off_when_all_names_are_refused() -> None:
    """Wrong credentials are not the fault of a name: no storm of single tries."""
    sim = rejecting_sim(*NAMES)
    vote_first_endpoints(sim, "down")
    assert sim.refusal_count <= 2 * len(NAMES) - 1  # each withdrawal is isolated once
    sim.wait(1800)
    assert sim.refusal_count <= 75
    sim.refusal_count = 0
    sim.wait(1800)
    assert sim.refusal_count <= 45
    sim.denylist = ()
    sim.wait(600)
    assert published_counts(sim) == [1] * 5
    assert "zone-error" not in sim.alert_kinds()


def test_sync_retries_a_refused_name_immediately() -> None:
    sim = rejecting_sim(NAMES[2])
    vote_first_endpoints(sim, "down")
    sim.wait(120)
    assert len(sim.dns(NAMES[2])) == 2
    sim.denylist = ()
    assert sim.command("sync").ok
    assert published_counts(sim) == [1] * 5
    assert "zone-error" not in sim.alert_kinds()


def test_two_refused_names_stay_quarantined_until_they_are_accepted() -> None:
    sim = rejecting_sim(NAMES[1], NAMES[3])
    vote_first_endpoints(sim, "down")
    sim.wait(400)
    assert published_counts(sim) == [1, 2, 1, 2, 1]
    sim.denylist = ()
    sim.wait(700)
    assert published_counts(sim) == [1] * 5


class CheapCallsSim(RejectingSim):
    """A provider whose calls are cheap, as BIND's are."""

    def _write(self, plan: Plan) -> WriteEnded:
        write_ended = super()._write(plan)
        result = write_ended.outcome.result
        if not isinstance(result, Failure):
            return write_ended
        return WriteEnded(WriteOutcome(plan, replace(result, refused_s_max=10.0)))


def logged_failures(sim: ControllerSim) -> list[str]:
    return [message for kind, message in sim.log if kind == "write-failed"]


def failed_change_ids(sim: ControllerSim) -> list[str]:
    """Changes that DNS lacks since they were refused; each was tried many times."""
    return [change.id for change in sim.status.changes if change.state == "failed"]


@pytest.mark.parametrize("refused_count", [1, 2, 5])
def test_refused_names_are_retried_within_seconds_if_provider_calls_are_cheap(
    refused_count: int,
) -> None:
    """No event shows that a zone was thawed, or that the server's policy changed."""
    sim = rejecting_sim(*NAMES[:refused_count], sim_class=CheapCallsSim)
    vote_first_endpoints(sim, "down")
    sim.wait(300)
    sim.refusal_count, logged_count = 0, len(logged_failures(sim))
    sim.wait(300)
    assert len(logged_failures(sim)) <= logged_count + 2
    assert 30 <= sim.refusal_count <= 65
    assert len(failed_change_ids(sim)) == len(set(failed_change_ids(sim))) == refused_count
    sim.denylist = ()
    sim.wait(11)
    assert published_counts(sim) == [1] * 5
    assert not failed_change_ids(sim)
    assert "zone-error" not in sim.alert_kinds()


def test_every_refused_name_is_eventually_retried() -> None:
    sim = rejecting_sim(*NAMES, sim_class=CheapCallsSim)
    vote_first_endpoints(sim, "down")
    sim.wait(900)
    sim.denylist = tuple(NAMES[:4])
    sim.wait(60)
    assert published_counts(sim) == [2, 2, 2, 2, 1]


class FamilyRejectingSim(RejectingSim):
    """Accepts no record of type ``refused_rtype``, as with an `update-policy` that lacks it."""

    refused_rtype = "AAAA"

    def _write(self, plan: Plan) -> WriteEnded:
        if any(change.key.rtype == self.refused_rtype for change in plan.changes):
            self.refusal_count += 1
            failure = Failure("refused", "REFUSED", refused_s_max=10.0)
            return WriteEnded(WriteOutcome(plan, failure))
        return super()._write(plan)


@pytest.mark.parametrize("other_count", [0, 3])
def test_a_family_that_is_refused_does_not_hold_up_the_other(other_count: int) -> None:
    """IPv6 is added to a name, and the server accepts only A records from us."""
    name, (first_ip, second_ip) = NAMES[0], ip_pair(0)
    other_lbs = [make_balancer(NAMES[i], *ip_pair(i)) for i in range(1, other_count + 1)]
    sim = FamilyRejectingSim(settings(make_balancer(name, first_ip, second_ip), *other_lbs)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.settings = settings(make_balancer(name, first_ip, second_ip, "2001:db8::1"), *other_lbs)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(60)
    assert sim.dns(name) == (first_ip, second_ip)
    sim.vote_all({first_ip: "down"})
    sim.wait(2)
    assert sim.dns(name) == (second_ip,)
    sim.vote_all({first_ip: "up"})
    sim.wait(60)
    assert sim.dns(name) == (first_ip, second_ip)
    assert "zone-error" in sim.alert_kinds()
    sim.refusal_count = 0
    sim.wait(900)
    assert sim.refusal_count <= 200


def test_a_name_keeps_its_only_family_while_the_other_is_refused() -> None:
    name, (first_ip, _) = NAMES[0], ip_pair(0)
    sim = FamilyRejectingSim(settings(make_balancer(name, first_ip))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.settings = settings(make_balancer(name, first_ip, "2001:db8::1"))
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({first_ip: "down"})
    sim.wait(600)
    assert sim.dns(name) == (first_ip,)


def test_refusal_of_both_address_families_causes_no_retry_storm() -> None:
    """A frozen zone: each try costs, and none helps."""
    dual_stack_lbs = [
        make_balancer(name, *ip_pair(i), f"2001:db8::{i}") for i, name in enumerate(NAMES)
    ]
    sim = RejectingSim(settings(*dual_stack_lbs))
    sim.denylist = tuple(NAMES)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.refusal_count <= 16  # The search for an accepted name slows down as it fails.
    assert "zone-error" in sim.alert_kinds()
    sim.wait(1200)
    assert sim.refusal_count <= 95
    sim.denylist = ()
    sim.wait(600)
    assert published_counts(sim) == [2] * 5


def test_a_family_that_is_refused_for_many_names_prevents_no_failover() -> None:
    """Each name gets IPv6, and all share the endpoint that fails."""
    names = [f"w{i}.example.org" for i in range(50)]
    shared_ips = ("192.0.2.1", "192.0.2.2")
    sim = FamilyRejectingSim(
        settings(*[make_balancer(name, *shared_ips) for name in names])
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.settings = settings(*[make_balancer(name, *shared_ips, "2001:db8::1") for name in names])
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(60)
    sim.vote_all({shared_ips[0]: "down"})
    sim.wait(15)  # a refusal delays the whole zone for up to 10 s
    assert {sim.dns(name) for name in names} == {shared_ips[1:]}


IP_A, IP_B, IP_C, IP_D, IP_E = (f"198.51.100.{i}" for i in range(1, 6))
WWW = NAMES[0]


class AddressRejectingSim(RejectingSim):
    """Refuses every plan that adds one of the refused addresses, and never sees an empty RRset."""

    def _write(self, plan: Plan) -> WriteEnded:
        assert all(change.after for change in plan.changes)
        if any(address in self.denylist for change in plan.changes for address in change.added):
            self.refusal_count += 1
            return WriteEnded(WriteOutcome(plan, Failure("refused", "address not allowed")))
        return super()._write(plan)


def address_rejecting_sim(
    denylist: tuple[str, ...], *lbs: LoadBalancer, **initial_ips_by_label: Sequence[str]
) -> RejectingSim:
    """Start with ``initial_ips_by_label`` in DNS, and all endpoints up."""
    records_by_key = {
        RRsetKey(f"{label}.example.org", "A"): (60, tuple(values))
        for label, values in initial_ips_by_label.items()
    }
    sim = AddressRejectingSim(settings(*lbs, adopt_existing=True), records=records_by_key)
    sim.denylist = denylist
    sim.start()
    sim.vote_all("up")
    return sim


def standby_endpoint(address: str) -> EndpointSpec:
    return make_endpoint(f"tcp://{address}:80", priority=1)


@pytest.mark.parametrize("elapsed_s", [0, 5, 900])
def test_withdrawal_and_recovery_do_not_wait_for_a_refused_addition(elapsed_s: float) -> None:
    sim = address_rejecting_sim((IP_C,), make_balancer(WWW, IP_A, IP_B, IP_C), w0=(IP_A, IP_B))
    sim.wait(elapsed_s)
    sim.vote_all({IP_A: "down"})
    sim.wait(3)
    assert sim.dns(WWW) == (IP_B,)
    applied_logs = [message for kind, message in sim.log if kind == "applied"]
    assert f"withdraws {IP_A}" in applied_logs[-1]
    assert "adds" not in applied_logs[-1]
    assert "zone-error" in sim.alert_kinds()
    sim.vote_all({IP_A: "up"})
    sim.wait(330)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.denylist = ()
    sim.wait(330)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    assert "zone-error" not in sim.alert_kinds()


def test_refused_addition_never_empties_a_name() -> None:
    sim = address_rejecting_sim(
        (IP_B,), make_balancer(WWW, IP_A, standby_endpoint(IP_B)), w0=(IP_A,)
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(1800)
    assert sim.dns(WWW) == (IP_A,)
    assert sim.refusal_count <= 15


@pytest.mark.parametrize("accepted_ip", [IP_B, IP_C, IP_D, IP_E])
def test_failover_finds_the_one_standby_that_the_provider_accepts(accepted_ip: str) -> None:
    refused_ips = tuple(ip for ip in (IP_B, IP_C, IP_D, IP_E) if ip != accepted_ip)
    sim = address_rejecting_sim(
        refused_ips,
        make_balancer(WWW, IP_A, *map(standby_endpoint, (IP_B, IP_C, IP_D, IP_E))),
        w0=(IP_A,),
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(8)
    assert sim.dns(WWW) == (accepted_ip,)


def test_partial_change_respects_min_published() -> None:
    sim = address_rejecting_sim(
        (IP_C,), make_balancer(WWW, IP_A, IP_B, IP_C, min_published=2), w0=(IP_A, IP_B)
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(120)
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_withdrawal_does_not_wait_for_refused_additions_at_other_names() -> None:
    other_lbs = [make_balancer(name, IP_B, IP_C) for name in NAMES[1:3]]
    sim = address_rejecting_sim(
        (IP_C,), make_balancer(WWW, IP_A, IP_B), *other_lbs, w0=(IP_A, IP_B), w1=(IP_B,), w2=(IP_B,)
    )
    sim.wait(3)
    assert sim.status.zones["example.org"].refused == tuple(NAMES[1:3])
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.parametrize("accepted_name", NAMES)
def test_only_accepted_withdrawal_does_not_wait_for_the_refused_ones(accepted_name: str) -> None:
    sim = rejecting_sim(*(name for name in NAMES if name != accepted_name))
    vote_first_endpoints(sim, "down")
    sim.wait(10)
    assert published_counts(sim) == [1 if name == accepted_name else 2 for name in NAMES]


@pytest.mark.parametrize(("failed_writes", "failed_reads"), [(1, 0), (2, 0), (1, 1)])
def test_withdrawal_is_retried_promptly_after_a_brief_refusal(
    failed_writes: int, failed_reads: int
) -> None:
    sim = rejecting_sim()
    sim.write_failures.extend([Failure("refused", "HTTP 403")] * failed_writes)
    sim.read_failures.extend([Failure("refused", "HTTP 403")] * failed_reads)
    sim.vote_all({ip_pair(0)[0]: "down"})
    sim.wait(6)
    assert published_counts(sim) == [1, 2, 2, 2, 2]
    assert "zone-error" not in sim.alert_kinds()
