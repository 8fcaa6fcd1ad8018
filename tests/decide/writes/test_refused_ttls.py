"""The default TTL is not requested after a refusal, nor where a write deletes the records first."""

import pytest

from dnslb.decide.events_and_actions import SettingsChanged, WriteEnded
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.dns.records import Capabilities, Failure, Plan, RRsetKey
from dnslb.model.state.decision_settings import Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW, API = "www.example.org", "api.example.org"
IP_A, IP_B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
KEY = RRsetKey(WWW, "A")
MAY_REFUSE = Capabilities(may_refuse_ttl=True)
DELETES_FIRST = Capabilities(may_refuse_ttl=True, deletes_first=True)
REFUSAL = Failure("refused", "the TTL is too low")
SCRIPT_REFUSAL = Failure("refused", "exec-command exited with 1", is_isolated=True)


class StrictSim(ControllerSim):
    """A provider that fails each write with a TTL below 300 s, and counts those writes."""

    failure = REFUSAL

    def _write(self, plan: Plan) -> WriteEnded:
        if any(change.after and change.after.ttl < 300 for change in plan.changes):
            self.refused_write_count += 1
            self.write_failures.append(self.failure)
        return super()._write(plan)


def make_settings(capabilities: Capabilities, *names: str, **policy: object) -> Settings:
    policy = policy or {"keeps_ttl": True}
    lbs = (make_balancer(name, IP_A, IP_B, **policy) for name in (WWW, *names))
    return settings(*lbs, capabilities=capabilities)


def start(sim: ControllerSim, ttl: int | None = 3600) -> ControllerSim:
    if ttl is not None:
        for lb in sim.settings.loadbalancers:
            sim.publish(lb.name, IP_A, IP_B, ttl=ttl)
    sim.start().vote_all("up")
    sim.wait(120)
    return sim


def fail_and_recover(sim: ControllerSim, ttl: int) -> None:
    sim.vote_all({IP_A: "down"})
    sim.wait(2)
    assert sim.records[KEY] == (ttl, (IP_B,))
    sim.vote_all({IP_A: "up"})
    sim.wait(60)
    assert sim.records[KEY] == (ttl, (IP_A, IP_B))


@pytest.mark.parametrize("failure", [REFUSAL, SCRIPT_REFUSAL], ids=["refusal", "script"])
def test_refused_default_ttl_is_never_requested_again(failure: Failure) -> None:
    sim = StrictSim(make_settings(MAY_REFUSE))
    sim.failure = failure
    fail_and_recover(start(sim), 3600)
    assert sim.refused_write_count == 1
    (notice,) = (text for kind, text in sim.log if kind == "notice")
    assert notice.startswith(
        f"{KEY} keeps its TTL, because the provider refused to lower it to 60 s"
    )
    state = from_bytes(to_bytes(SavedState(sim.state)), "state.json").state
    sim = start(StrictSim(sim.settings, records=sim.records, state=state), ttl=None)
    fail_and_recover(sim, 3600)
    assert (sim.refused_write_count, sim.alert_kinds()) == (0, ["long-ttl"])


def test_refusal_is_reported_as_a_long_ttl_until_one_is_configured() -> None:
    sim = start(StrictSim(make_settings(MAY_REFUSE)))
    (alert,) = sim.status.attention
    assert alert.sentence.endswith("reach clients; the provider refused to lower it")
    sim.feed(SettingsChanged(make_settings(MAY_REFUSE, ttl=300)))
    sim.wait(5)
    assert (sim.records[KEY][0], sim.alert_kinds()) == (300, [])


def test_refused_batch_is_searched_once() -> None:
    sim = start(StrictSim(make_settings(MAY_REFUSE, API)), ttl=300)
    assert (sim.refused_write_count, sim.alert_kinds()) == (3, [])


def test_refusal_is_forgotten_once_the_ttl_is_accepted() -> None:
    sim = ControllerSim(make_settings(MAY_REFUSE))
    sim.write_failures.append(REFUSAL)
    assert start(sim).state.owned[KEY].refused_ttl == 60
    sim.feed(SettingsChanged(make_settings(MAY_REFUSE, ttl=60)))
    sim.wait(15)
    assert sim.records[KEY][0] == 60
    assert not sim.state.owned[KEY].refused_ttl


@pytest.mark.parametrize("capabilities", [MAY_REFUSE, DELETES_FIRST])
def test_configured_ttl_is_retried_and_reported(capabilities: Capabilities) -> None:
    sim = start(StrictSim(make_settings(capabilities, ttl=60)))
    assert sim.refused_write_count > 1
    assert sim.alert_kinds() == ["zone-error"]


@pytest.mark.parametrize(
    ("capabilities", "failure"),
    [
        (MAY_REFUSE, Failure("temporary", "rate limit exceeded")),
        (MAY_REFUSE, Failure("temporary", "rate limit exceeded", is_isolated=True)),
        (MAY_REFUSE, Failure("unknown", "no response")),
        (MAY_REFUSE, Failure("unknown", "exec-command exited with 1", is_isolated=True)),
        (Capabilities(), Failure("refused", "the zone file is not writable")),
    ],
)
def test_ttl_is_still_lowered_after_another_failure(
    capabilities: Capabilities, failure: Failure
) -> None:
    sim = ControllerSim(make_settings(capabilities))
    sim.write_failures.append(failure)
    assert (start(sim).records[KEY][0], sim.alert_kinds()) == (60, [])


def test_refusal_is_retried_if_another_record_has_the_ttl() -> None:
    sim = ControllerSim(make_settings(MAY_REFUSE, API))
    sim.publish(API, IP_A, IP_B, ttl=60)
    sim.publish(WWW, IP_A, IP_B, ttl=3600)
    sim.write_failures.append(SCRIPT_REFUSAL)
    assert (start(sim, ttl=None).records[KEY][0], sim.alert_kinds()) == (60, [])


def test_failed_repair_of_an_edited_ttl_is_retried() -> None:
    sim = start(ControllerSim(make_settings(MAY_REFUSE)))
    sim.publish(WWW, IP_A, IP_B, ttl=3600)
    sim.write_failures.append(SCRIPT_REFUSAL)
    sim.command("sync")
    sim.wait(120)
    assert (sim.records[KEY][0], list(sim.write_failures)) == (60, [])


def test_refused_change_of_addresses_says_nothing_about_the_ttl() -> None:
    sim = ControllerSim(make_settings(MAY_REFUSE))
    sim.publish(WWW, IP_A, IP_B, ttl=3600)
    sim.write_failures.append(Failure("refused", "the zone is locked"))
    sim.start().vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(120)
    assert sim.records[KEY] == (60, (IP_B,))


@pytest.mark.parametrize(("ttl", "alerts"), [(300, []), (3600, ["long-ttl"])])
def test_provider_that_deletes_first_keeps_the_ttl_in_every_write(
    ttl: int, alerts: list[str]
) -> None:
    sim = start(StrictSim(make_settings(DELETES_FIRST)), ttl)
    assert (sim.applied_plans, sim.alert_kinds()) == ([], alerts)
    fail_and_recover(sim, ttl)
    assert sim.refused_write_count == 0


@pytest.mark.parametrize("capabilities", [MAY_REFUSE, DELETES_FIRST])
def test_ttl_that_the_operator_lowers_by_hand_is_kept(capabilities: Capabilities) -> None:
    sim = start(StrictSim(make_settings(capabilities)))
    sim.publish(WWW, IP_A, IP_B, ttl=300)
    sim.command("sync")
    sim.wait(30)
    assert (sim.applied_plans, sim.alert_kinds()) == ([], [])
    fail_and_recover(sim, 300)


@pytest.mark.parametrize("capabilities", [MAY_REFUSE, DELETES_FIRST])
def test_deleted_rrset_returns_with_its_ttl(capabilities: Capabilities) -> None:
    ipv6 = make_endpoint(f"tcp://[{IPV6}]:80", IPV6)
    lb = make_balancer(WWW, IP_A, IP_B, ipv6, keeps_ttl=True)
    sim = StrictSim(settings(lb, capabilities=capabilities))
    sim.publish(WWW, IPV6, rtype="AAAA", ttl=300)
    refusal_count = start(sim, ttl=300).refused_write_count
    assert sim.command("force-down", IPV6).ok
    sim.wait(900)
    assert sim.dns(WWW, "AAAA") == ()
    assert sim.command("clear", IPV6).ok
    sim.wait(10)
    assert sim.records[RRsetKey(WWW, "AAAA")] == (300, (IPV6,))
    assert sim.refused_write_count == refusal_count
