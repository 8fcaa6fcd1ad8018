"""Which configuration is active in DNS, and what another may change without approval (rule 3.5)."""

import pytest

from dnslb.decide.events_and_actions import (
    CommandReceived,
    LeaseChanged,
    MemberConfigsCompared,
    SettingsChanged,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_rows import ConfigDigests
from tests.decide.changes.active_config_setup import (
    FOREIGN_IP,
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    WWW,
    sim_with_active_config,
    start_next_leader,
    www_lb,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

IPV6_A, IPV6_B = "2001:db8::1", "2001:db8::2"


def test_config_differences_of_a_new_leader_are_held() -> None:
    """Rule 3.5 of `leadership.md`."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B, IP_D, ttl=300)
    )
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    [alert] = [alert for alert in sim.status.attention if alert.kind == "held-configuration"]
    assert alert.severity == "warning"
    assert alert.sentence.startswith(f"the leader's new configuration of {WWW} ")
    assert f"would withdraw {IP_C}, add {IP_D} and set the TTL to 300," in alert.sentence
    assert "give all Raft voters the same configuration" in alert.next
    assert not sim.applied_plans
    [change] = [view for view in sim.status.changes if view.state == "held"]
    assert (change.before, change.after) == ((IP_A, IP_B, IP_C), (IP_A, IP_B, IP_D))
    assert change.cause == "configuration"


@pytest.mark.parametrize("resolution", ["reload", "agreement", "release"])
def test_name_of_the_active_configuration_that_the_leader_lacks_is_critical(
    resolution: str,
) -> None:
    """Rule 3.5 of `leadership.md`."""
    api_lb = make_balancer("api.example.org", IP_A, IP_B)
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B), api_lb), www_lb(IP_A, IP_B))
    [alert] = sim.status.attention
    assert (alert.severity, alert.kind) == ("critical", "leader-lacks-name")
    assert alert.sentence.startswith("api.example.org is in the cluster's active configuration but")
    if resolution == "reload":
        reload(sim, www_lb(IP_A, IP_B), api_lb, digest="old")
    elif resolution == "agreement":
        sim.feed(MemberConfigsCompared("new"))
    else:
        assert sim.command("release", api_lb.name).ok
    assert sim.alert_kinds() == (["released"] if resolution == "agreement" else [])


def test_name_that_the_leader_lacks_is_critical_before_its_first_write() -> None:
    old_sim, api_lb = (
        sim_with_active_config(www_lb(IP_A, IP_B)),
        make_balancer("api.example.org", IP_C, IP_D),
    )
    old_sim.feed(SettingsChanged(settings(www_lb(IP_A, IP_B), api_lb, digest="newer")))
    assert old_sim.dns(api_lb.name) == ()
    sim = start_next_leader(old_sim, www_lb(IP_A, IP_B), digest="old")
    assert sim.alert_kinds() == ["leader-lacks-name"]
    assert sim.command("release", api_lb.name).ok
    assert sim.alert_kinds() == []
    assert sim.state.active_config.digest == "old"
    assert sim.command("release", api_lb.name).ok, "a repeated release succeeds"


def test_deleting_a_name_that_the_leader_lacks_removes_it_from_the_active_config() -> None:
    api_lb = make_balancer("api.example.org", IP_A, IP_B)
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B), api_lb), www_lb(IP_A, IP_B))
    assert sim.command("release", api_lb.name, delete=True).ok
    sim.wait(5)
    assert (sim.dns(api_lb.name), sim.alert_kinds()) == ((), [])


def test_outdated_leader_does_not_undo_a_removal_whose_write_is_unconfirmed() -> None:
    old_sim = sim_with_active_config(www_lb(IP_A, IP_B, IP_C))
    old_sim.holds_writes = True
    reload(old_sim, www_lb(IP_A, IP_B), digest="new")
    old_sim.publish(WWW, IP_A, IP_B)
    outdated_settings = settings(www_lb(IP_A, IP_B, IP_C), digest="old")
    sim = ControllerSim(outdated_settings, records=old_sim.records, state=old_sim.state).start(
        with_lease=False
    )
    sim.vote_all("up")
    sim.wait(5)
    sim.feed(LeaseChanged(sim.make_lease(term=1)))
    assert (sim.dns(WWW), sim.alert_kinds()) == ((IP_A, IP_B), ["held-configuration"])


def test_name_that_the_leader_removes_by_a_reload_is_only_a_warning() -> None:
    sim = sim_with_active_config(www_lb(IP_A, IP_B), make_balancer("api.example.org", IP_A, IP_B))
    sim.holds_commits = True
    reload(sim, www_lb(IP_A, IP_B), digest="new")
    assert [(alert.severity, alert.kind) for alert in sim.status.attention] == [
        ("warning", "released")
    ]


def test_failover_continues_while_a_config_change_is_held() -> None:
    """Rule 3.5 of `leadership.md`."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B, IP_D, ttl=300)
    )
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C)
    assert sim.records[next(iter(sim.records))][0] == 60
    assert sim.alert_kinds().count("held-configuration") == 1
    sim.vote_all({IP_B: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)


@pytest.mark.parametrize("other_vote", ["unknown", "down"])
def test_failure_is_critical_if_the_leader_does_not_list_the_other_published_address(
    other_vote: str,
) -> None:
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_C)), www_lb(IP_A, IP_B))
    sim.vote_all({IP_A: "down", IP_B: other_vote})
    sim.wait(29)
    assert "failover-blocked" not in sim.alert_kinds()
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "failover-blocked")
    assert alert.sentence.startswith(f"{IP_A} is down but not withdrawn from {WWW}")


def test_the_id_of_what_is_held_does_not_change_with_health() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B, ttl=60)
    )
    held_ids = sim.held_ids()
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C)
    assert sim.held_ids() == held_ids
    assert sim.command("approve", *held_ids).ok
    assert sim.dns(WWW) == (IP_A,)


def test_held_config_is_applied_once_all_voters_have_it() -> None:
    """Rule 3.5 of `leadership.md`."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B, IP_D)
    )
    sim.feed(MemberConfigsCompared("old"))
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    sim.feed(MemberConfigsCompared("new"))
    sim.wait(1)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_D)
    assert sim.state.active_config.digest == "new"
    sim.feed(MemberConfigsCompared(""))
    sim.wait(5)
    assert not sim.held_ids()


@pytest.mark.slow
def test_new_leader_with_the_active_config_needs_no_activation() -> None:
    """Rule 3.5 of `leadership.md`."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B, IP_C), digest="old"
    )
    commit_count = len(sim.commits)
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B, IP_C)
    assert not [
        change
        for commit in sim.commits
        for change in commit.changes
        if "active_config" in getattr(change, "replaced", ())
    ]
    assert len(sim.commits) > commit_count


def test_single_instance_never_holds_a_config_change() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B), digest=""), www_lb(IP_B, IP_C), digest=""
    )
    assert sim.dns(WWW) == (IP_B, IP_C)
    assert sim.state.active_config == ConfigDigests()


@pytest.mark.parametrize("voters_agree", [False, True])
def test_active_config_is_stored_before_dns_is_written(voters_agree: bool) -> None:
    """A member that takes over midway must know which configuration the decisions were based on."""
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B)), www_lb(IP_A, IP_B, IP_C))
    sim.holds_commits = True
    if voters_agree:
        sim.feed(MemberConfigsCompared("new"))
    else:
        sim = sim_with_active_config(www_lb(IP_A, IP_B))
        sim.holds_commits = True
        reload(sim, www_lb(IP_A, IP_C), digest="newer")
    sim.wait(8)
    assert sim.dns(WWW) == (IP_A, IP_B)
    [commit] = sim.pending_commits
    assert [change.replaced for change in commit.changes] == [("active_config",)]
    sim.finish_commits()
    sim.wait(5)
    assert sim.dns(WWW) == ((IP_A, IP_B, IP_C) if voters_agree else (IP_A, IP_C))


def test_config_activation_is_retried_after_a_store_failure() -> None:
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B)), www_lb(IP_A, IP_B, IP_C))
    sim.log.clear()
    sim.commit_errors.extend(["the disk is full"] * 2)
    sim.feed(MemberConfigsCompared("new"))
    assert ("state-store", "cannot save state: the disk is full") in sim.log
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "configuration" not in [kind for kind, _ in sim.log]
    sim.wait(10)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    assert [kind for kind, _ in sim.log].count("configuration") == 1
    # After a success the patience is as short as at first.
    sim.commit_errors.append("the disk is full")
    reload(sim, www_lb(IP_A, IP_C), digest="newer", wait_s=1.5)
    assert sim.state.active_config.digest == "newer"


@pytest.mark.slow
@pytest.mark.parametrize("has_active_config", [True, False])
def test_failover_continues_while_a_config_cannot_be_activated(has_active_config: bool) -> None:
    """An older member that is down may not support it. The stored one, if any, applies
    meanwhile.
    """
    old_sim = sim_with_active_config(
        www_lb(IP_A, IP_B, IP_C), digest="old" if has_active_config else ""
    )
    sim = ControllerSim(
        settings(www_lb(IP_A, IP_B), digest="new"), records=old_sim.records, state=old_sim.state
    )
    sim.activation_error = "start the newer dnslb everywhere first"
    sim.start()
    sim.feed(MemberConfigsCompared("new"))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == ((IP_A, IP_B, IP_C) if has_active_config else (IP_A, IP_B))
    sim.vote_all({IP_B: "down"})
    sim.wait(200)
    assert sim.dns(WWW) == ((IP_A, IP_C) if has_active_config else (IP_A,))
    sim.activation_error = None
    sim.wait(100)
    assert sim.dns(WWW) == (IP_A,)
    assert sim.state.active_config.digest == "new"


def test_pending_activation_is_dropped_if_voters_disagree_under_the_next_lease() -> None:
    """The voters agreed once, and do not any more when this instance leads again."""
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B)), www_lb(IP_A, IP_B, IP_C))
    sim.commit_errors.extend(["the disk is full"])
    sim.feed(MemberConfigsCompared("new"))
    sim.feed(LeaseChanged(None))
    sim.feed(MemberConfigsCompared(""))
    sim.feed(LeaseChanged(sim.make_lease(1)))
    sim.wait(30)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.state.active_config.digest == "old"


def test_pending_activation_completes_under_the_next_lease() -> None:
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B)), www_lb(IP_A, IP_B, IP_C))
    sim.commit_errors.extend(["the disk is full"])
    sim.feed(MemberConfigsCompared("new"))
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease(1)))
    sim.wait(30)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)


def reload(sim: ControllerSim, *lbs: LoadBalancer, digest: str, wait_s: float = 5.0) -> None:
    sim.settings = settings(*lbs, digest=digest)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(wait_s)


def test_name_removed_by_a_reload_leaves_the_active_config() -> None:
    sim = sim_with_active_config(www_lb(IP_A), make_balancer("api.example.org", IP_B))
    reload(sim, www_lb(IP_A), digest="newer")
    assert sim.state.active_config.digest == "newer"
    assert [*sim.state.active_config.by_name] == [WWW]


@pytest.mark.slow
def test_two_reloads_and_an_approval_during_a_pending_commit_all_take_effect() -> None:
    """None of them reverts what another one activated."""
    api_name, mail_name = "api.example.org", "mail.example.org"
    sim = start_next_leader(
        sim_with_active_config(
            www_lb(IP_A, IP_B),
            make_balancer(api_name, IP_A, IP_B),
            make_balancer(mail_name, IP_A, IP_B),
        ),
        *(www_lb(IP_A), make_balancer(api_name, IP_A, IP_B), make_balancer(mail_name, IP_A, IP_B)),
    )
    sim.holds_commits = True
    held_ids = sim.held_ids()
    reload(
        sim,
        www_lb(IP_A),
        make_balancer(api_name, IP_A),
        make_balancer(mail_name, IP_A, IP_B),
        digest="newer",
    )
    reload(
        sim,
        www_lb(IP_A),
        make_balancer(api_name, IP_A),
        make_balancer(mail_name, IP_A),
        digest="newest",
    )
    sim.feed(CommandReceived(7, Command("approve", tuple(held_ids), "kim", "test")))
    assert {sim.dns(name) for name in (WWW, api_name, mail_name)} == {(IP_A, IP_B)}
    sim.finish_commits()
    sim.wait(5)
    assert sim.responses_by_ticket[7].ok
    assert {sim.dns(name) for name in (WWW, api_name, mail_name)} == {(IP_A,)}
    assert sim.state.active_config.digest == "newest"


@pytest.mark.slow
def test_reload_activates_changes_only_for_names_that_were_not_held() -> None:
    """The leader's own change is applied, and changes that were already held stay held."""
    changed_name, unchanged_name = "api.example.org", "mail.example.org"
    sim = start_next_leader(
        sim_with_active_config(
            www_lb(IP_A, IP_B, IP_C),
            make_balancer(changed_name, IP_A, IP_B),
            make_balancer(unchanged_name, IP_A),
        ),
        www_lb(IP_A, IP_B),
        make_balancer(changed_name, IP_A, IP_B),
        make_balancer(unchanged_name, IP_A),
    )
    assert len(sim.held_ids()) == 1
    new_lb = make_balancer("new.example.org", IP_D)
    reload(
        sim,
        www_lb(IP_A, IP_B),
        make_balancer(changed_name, IP_A),
        make_balancer(unchanged_name, IP_A),
        new_lb,
        digest="newer",
    )
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    assert sim.dns(changed_name) == (IP_A,)
    assert sim.dns("new.example.org") == (IP_D,)
    assert sim.state.active_config.digest not in ("", "old", "new", "newer")
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.state.active_config.digest == "newer"


@pytest.mark.slow
def test_approval_activates_the_config_of_one_name_only() -> None:
    other_name = "api.example.org"
    old_sim = sim_with_active_config(www_lb(IP_A, IP_B), make_balancer(other_name, IP_A, IP_B))
    sim = start_next_leader(old_sim, www_lb(IP_A), make_balancer(other_name, IP_A))
    held_ids_by_name = {
        change.key.name: change.id for change in sim.status.changes if change.state == "held"
    }
    response = sim.command("approve", held_ids_by_name[WWW])
    assert response.ok
    assert response.sentence == f"approved the configuration of {WWW}"
    assert (sim.dns(WWW), sim.dns(other_name)) == ((IP_A,), (IP_A, IP_B))
    assert sim.state.active_config.digest not in ("", "old", "new"), "no member has it"
    # A member with the old file needs approval to revert that.
    new_sim = start_next_leader(
        sim, www_lb(IP_A, IP_B), make_balancer(other_name, IP_A, IP_B), digest="old"
    )
    assert (new_sim.dns(WWW), new_sim.dns(other_name)) == ((IP_A,), (IP_A, IP_B))
    assert new_sim.alert_kinds().count("held-configuration") == 1
    new_sim.feed(MemberConfigsCompared("old"))
    new_sim.wait(5)
    assert new_sim.dns(WWW) == (IP_A, IP_B)


def test_an_approved_configuration_passes_the_guard_like_a_reload() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C, IP_D)), www_lb(IP_A, max_withdraw=0.5)
    )
    assert sim.command("approve", *sim.held_ids()).ok
    assert len(sim.dns(WWW)) == 2
    assert "held-withdrawal" in sim.alert_kinds()


def test_both_address_families_of_a_name_share_one_held_change() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IPV6_A, IPV6_B)), www_lb(IP_A, IPV6_A)
    )
    [held_id] = sim.held_ids()
    [alert] = [alert for alert in sim.status.attention if alert.kind == "held-configuration"]
    assert f"withdraw {IP_B}, {IPV6_B}" in alert.sentence
    assert sim.command("approve", held_id).ok
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((IP_A,), (IPV6_A,))


def test_name_missing_from_the_active_config_is_published_only_on_approval() -> None:
    new_name = "new.example.org"
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A)), www_lb(IP_A), make_balancer(new_name, IP_B)
    )
    assert sim.dns(new_name) == ()
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(new_name) == (IP_B,)


def test_name_missing_from_the_active_config_is_not_adopted_without_approval() -> None:
    new_name = "new.example.org"
    old_sim = sim_with_active_config(www_lb(IP_A))
    old_sim.publish(new_name, FOREIGN_IP)
    sim = start_next_leader(
        old_sim, www_lb(IP_A), make_balancer(new_name, IP_B), adopt_existing=True
    )
    assert sim.dns(new_name) == (FOREIGN_IP,)
    assert sim.alert_kinds().count("held-configuration") == 1


def test_name_missing_from_the_config_of_a_new_leader_is_released() -> None:
    other_name = "api.example.org"
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A), make_balancer(other_name, IP_B)), www_lb(IP_A)
    )
    assert sim.dns(other_name) == (IP_B,)
    assert (sim.status.released_names, sim.alert_kinds()) == ((other_name,), ["leader-lacks-name"])


def test_leader_with_an_invalid_config_for_a_name_keeps_its_active_config() -> None:
    """The member with the right file needs no approval when it takes over again."""
    www_lb, api_lb = (
        make_balancer(WWW, make_endpoint(f"tcp://{IP_A}:80")),
        make_balancer("api.example.org", IP_B),
    )
    first_leader = sim_with_active_config(www_lb, api_lb)
    invalid_lb = LoadBalancer(WWW, (), fault="its configuration has a mistake: x")
    second_leader = start_next_leader(first_leader, invalid_lb, api_lb)
    assert second_leader.state.active_config.by_name == first_leader.state.active_config.by_name
    assert second_leader.dns(WWW) == (IP_A,)
    third_leader = start_next_leader(second_leader, www_lb, api_lb, digest="old")
    assert not third_leader.held_ids()
    assert third_leader.dns(WWW) == (IP_A,)
