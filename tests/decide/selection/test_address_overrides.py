"""A drain or force-down follows its address when the check changes (`drains.md` 8.1)."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from dnslb.control.serializers import active_command_messages, override_message
from dnslb.decide.events_and_actions import EndpointsDiscovered, SettingsChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    cname_endpoint,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import CommandKind, Override
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.migrated_overrides import copies_of, with_migrated

pytestmark = pytest.mark.slow

WWW, IP_1, IP_2, IP_3 = "www.example.org", "192.0.2.1", "192.0.2.2", "192.0.2.3"
OLD_URL, NEW_URL, TLS_URL = f"http://{IP_2}:80/old", f"http://{IP_2}:8080/new", f"tcp://{IP_2}:443"
CDN_HOST = "a.example.net."
for_each_override_kind = pytest.mark.parametrize("kind", ["drain", "force-down"])


def www_lb(*endpoints: str | EndpointSpec) -> LoadBalancer:
    return make_balancer(WWW, IP_1, *endpoints)


def auto_check_lb() -> LoadBalancer:
    """Return the load balancer with `IP_2` as a bare address, whose check is auto-detected."""
    auto_checks = checks_before_detection([template_endpoint(WWW, IP_2)])
    return replace(www_lb(*auto_checks.checks), visits=auto_checks)


def cname_lb(port: int | None) -> LoadBalancer:
    """Return a CNAME load balancer that checks `CDN_HOST` on ``port``, or lacks it."""
    url_by_host = {CDN_HOST: f"tcp://{CDN_HOST}:{port}"} if port else {}
    url_by_host["b.example.net."] = "tcp://b.example.net.:80"
    monitor_by_host = {
        host: Monitor.from_url(url, allow_names=True) for host, url in url_by_host.items()
    }
    endpoints = (
        cname_endpoint(WWW, EndpointSpec(monitor, host), host)
        for host, monitor in monitor_by_host.items()
    )
    return make_balancer(WWW, *endpoints, record="CNAME")


def vote_and_settle(sim: ControllerSim, *down_ips: str) -> ControllerSim:
    for _ in range(3):
        sim.vote_all({ip: "down" if ip in down_ips else "up" for ip in (IP_1, IP_2)})
        sim.wait(10)
    return sim


def start_sim(lb: LoadBalancer, *overrides: Override) -> ControllerSim:
    return vote_and_settle(
        ControllerSim(settings(lb), state=with_migrated(State(), overrides)).start()
    )


def reload(sim: ControllerSim, lb: LoadBalancer) -> ControllerSim:
    sim.settings = settings(lb)
    sim.feed(SettingsChanged(sim.settings))
    return vote_and_settle(sim)


def restart_controller(sim: ControllerSim, lb: LoadBalancer) -> ControllerSim:
    state = from_bytes(to_bytes(SavedState(sim.state)), "the file").state
    new_sim = ControllerSim(settings(lb), records=sim.records, state=state, now=sim.now)
    return vote_and_settle(new_sim.start())


def single_alert_of_kind(sim: ControllerSim, kind: str) -> StatusAlert:
    (matching_alert,) = [alert for alert in sim.status.attention if alert.kind == kind]
    return matching_alert


type ApplyConfig = Callable[[ControllerSim, LoadBalancer], ControllerSim]
for_reload_and_restart = pytest.mark.parametrize("change", [reload, restart_controller])


@for_each_override_kind
@for_reload_and_restart
@pytest.mark.parametrize(
    ("subject", "lb"), [(IP_2, None), (IP_2, WWW), (OLD_URL, None), (f"{IP_2}:80", None)]
)
def test_override_holds_under_a_new_check_until_it_is_cleared(
    kind: CommandKind, change: ApplyConfig, subject: str, lb: str | None
) -> None:
    sim = start_sim(www_lb(OLD_URL))
    assert sim.command(kind, subject, lb=lb).ok
    sim = change(vote_and_settle(sim), www_lb(NEW_URL))
    assert sim.dns(WWW) == (IP_1,)
    assert list(sim.state.operator.overrides) == [(WWW, OLD_URL)]
    assert "address-reused" not in sim.alert_kinds()
    assert sim.command("clear", subject, lb=lb).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1, IP_2)


@for_each_override_kind
def test_override_beats_a_force_up_of_the_site_that_the_address_moves_to(kind: CommandKind) -> None:
    first_endpoint = replace(make_endpoint(f"tcp://{IP_1}:80"), site="fra")
    sim = start_sim(make_balancer(WWW, first_endpoint, OLD_URL))
    assert sim.command(kind, IP_2).ok
    assert sim.command("force-up", "site:fra").ok
    moved_endpoint = replace(make_endpoint(NEW_URL), site="fra")
    assert reload(sim, make_balancer(WWW, first_endpoint, moved_endpoint)).dns(WWW) == (IP_1,)


def test_force_up_stays_with_its_check() -> None:
    sim = start_sim(www_lb(OLD_URL))
    assert sim.command("force-up", IP_2).ok
    assert vote_and_settle(reload(sim, www_lb(NEW_URL)), IP_2).dns(WWW) == (IP_1,)
    assert active_command_messages(sim.status)[0]["unmatched"]


@pytest.mark.parametrize("subject", [IP_2, NEW_URL])
def test_later_force_up_replaces_the_drain_of_an_earlier_check(subject: str) -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", IP_2)
    response = reload(sim, www_lb(NEW_URL)).command("force-up", subject)
    assert "this replaces the drain by kim" in response.sentence
    assert vote_and_settle(sim, IP_2).dns(WWW) == (IP_1, IP_2)
    assert [key for key in sim.state.operator.overrides if key[0] == WWW] == [(WWW, NEW_URL)]


def test_drain_of_a_removed_check_beats_the_force_up_of_another_check() -> None:
    sim = start_sim(www_lb(OLD_URL, TLS_URL))
    sim.command("drain", OLD_URL)
    sim.command("force-up", TLS_URL)
    assert vote_and_settle(sim).dns(WWW) == reload(sim, www_lb(TLS_URL)).dns(WWW) == (IP_1,)


def test_clear_of_a_url_ends_only_that_override() -> None:
    sim = start_sim(www_lb(OLD_URL, TLS_URL))
    sim.command("drain", OLD_URL, user="eve")
    sim.command("drain", TLS_URL)
    assert reload(sim, www_lb(TLS_URL)).command("clear", TLS_URL).ok
    repeat_response = vote_and_settle(sim).command("clear", TLS_URL)
    assert (repeat_response.ok, vote_and_settle(sim).dns(WWW)) == (False, (IP_1,))
    assert repeat_response.sentence == (
        f'{IP_2} is drained by eve (reason "test"), but under an earlier check; to end that, run '
        f"dnslbctl --lb {WWW} clear {OLD_URL}"
    )
    assert sim.command("clear", OLD_URL, lb=WWW).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1, IP_2)


def test_drain_of_an_address_can_be_cleared_through_its_new_check() -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", IP_2)
    assert reload(sim, www_lb(NEW_URL)).command("clear", NEW_URL, lb=WWW).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1, IP_2)


def test_short_drain_of_the_new_check_does_not_end_the_earlier_one() -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", OLD_URL)
    assert reload(sim, www_lb(NEW_URL)).command("drain", NEW_URL, expires_wall=sim.now.wall + 5).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1,)
    assert list(sim.state.operator.overrides) == [(WWW, OLD_URL)]


@pytest.mark.parametrize(
    "lb", [www_lb(OLD_URL), auto_check_lb()], ids=["explicit", "auto-detected"]
)
def test_repeated_drain_of_the_address_renews_the_override_of_the_earlier_check(
    lb: LoadBalancer,
) -> None:
    sim = start_sim(lb)
    sim.command("drain", IP_2)
    assert reload(sim, www_lb(NEW_URL)).command("drain", IP_2, expires_wall=sim.now.wall + 5).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1, IP_2)


def test_only_an_endpoint_without_its_own_check_shows_the_override() -> None:
    def shown_override_subjects() -> list[str | None]:
        endpoint_views = sim.status.loadbalancers[WWW].endpoints[1:]
        messages = [override_message(view.override) for view in endpoint_views]
        return [
            None if message is None else message.get("subject", "its own") for message in messages
        ]

    sim = start_sim(www_lb(OLD_URL, TLS_URL))
    sim.command("drain", OLD_URL)
    assert shown_override_subjects() == ["its own", None]
    reload(sim, www_lb(NEW_URL, TLS_URL))
    assert shown_override_subjects() == [OLD_URL, OLD_URL]


@pytest.mark.parametrize(
    "checks_per_reload", [[[NEW_URL]], [[], [OLD_URL]], [[], [NEW_URL], [OLD_URL]]]
)
def test_drain_of_the_same_server_has_no_last_resort(checks_per_reload: list[list[str]]) -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", IP_2)
    for checks in checks_per_reload:
        reload(sim, www_lb(*checks))
    assert vote_and_settle(sim, IP_1).dns(WWW) == (IP_1,)
    assert "address-reused" not in sim.alert_kinds()


@for_reload_and_restart
def test_address_that_returns_with_another_check_has_a_last_resort_and_a_warning(
    change: ApplyConfig,
) -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", IP_2)
    assert "unmatched" not in active_command_messages(sim.status)[0]
    assert active_command_messages(reload(vote_and_settle(sim), www_lb()).status)[0]["unmatched"]
    sim = change(sim, www_lb(NEW_URL))
    assert sim.dns(WWW) == (IP_1,)
    warning_alert = single_alert_of_kind(sim, "address-reused")
    assert warning_alert.sentence == (
        f'{WWW}: {IP_2} may now be another server, but is still drained by kim (reason "test"); '
        f"that override was set for {OLD_URL}"
    )
    assert warning_alert.next == (
        f"if it is the same server, repeat the drain of {IP_2}; otherwise run dnslbctl --lb {WWW} "
        f"clear {OLD_URL}"
    )
    assert vote_and_settle(sim, IP_1).dns(WWW) == (IP_2,)
    assert (
        f"{IP_2} is drained, but published" in single_alert_of_kind(sim, "drain-ignored").sentence
    )
    assert vote_and_settle(vote_and_settle(sim)).command("drain", IP_2).ok
    assert not {"address-reused", "drain-ignored"} & {*vote_and_settle(sim, IP_1).alert_kinds()}
    assert sim.dns(WWW) == (IP_1,)


def test_configuration_error_is_not_an_absence() -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("drain", IP_2)
    reload(sim, replace(www_lb(), endpoints=(), fault="invalid endpoint"))
    assert vote_and_settle(reload(sim, www_lb(NEW_URL)), IP_1).dns(WWW) == (IP_1,)


@pytest.mark.parametrize(("url_at_upgrade", "expects_warning"), [(OLD_URL, False), (NEW_URL, True)])
def test_override_of_an_earlier_release_follows_its_address(
    url_at_upgrade: str, expects_warning: bool
) -> None:
    sim = start_sim(
        www_lb(url_at_upgrade), Override(WWW, OLD_URL, "drain", "test", "kim", 1_700_000_000.0)
    )
    assert reload(sim, www_lb(NEW_URL)).dns(WWW) == (IP_1,)
    assert ("address-reused" in sim.alert_kinds()) == expects_warning
    assert vote_and_settle(sim, IP_1).dns(WWW) == ((IP_2,) if expects_warning else (IP_1,))


def test_force_up_that_followed_a_lapsed_drain_in_an_earlier_release_stays_in_effect() -> None:
    drain_override = Override(WWW, OLD_URL, "drain", "test", "kim", 1_699_999_000.0)
    force_override = Override(WWW, NEW_URL, "force-up", "test", "kim", 1_699_999_500.0)
    assert start_sim(www_lb(NEW_URL), drain_override, force_override).dns(WWW) == (IP_1, IP_2)


@for_each_override_kind
def test_address_that_awaits_its_replacement_can_be_taken_out(kind: CommandKind) -> None:
    sim = reload(start_sim(www_lb(OLD_URL)), www_lb(IP_3))
    assert sim.dns(WWW) == (IP_1, IP_2), "the health of its replacement is unknown"
    assert sim.command(kind, IP_2).ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1,)


def test_drained_address_that_is_removed_during_downtime_awaits_no_replacement() -> None:
    sim = start_sim(www_lb(OLD_URL))
    sim.command("pause")
    sim.command("drain", IP_2)
    sim = restart_controller(sim, www_lb(IP_3))
    assert sim.command("resume").ok
    assert vote_and_settle(sim).dns(WWW) == (IP_1,)


def test_last_resort_of_a_drained_site_raises_a_warning() -> None:
    sim = start_sim(www_lb(replace(make_endpoint(OLD_URL), site="fra")))
    assert sim.command("drain", "site:fra").ok
    assert "drain-ignored" not in vote_and_settle(sim).alert_kinds()
    assert single_alert_of_kind(vote_and_settle(sim, IP_1), "drain-ignored").severity == "warning"
    assert active_command_messages(reload(sim, www_lb()).status)[0]["unmatched"]


def test_source_that_has_not_answered_yet_is_not_an_absence() -> None:
    def discovering_lb(source_name: str, port: int) -> LoadBalancer:
        source = EndpointSource(source_name, (make_endpoint(f"tcp://{ANY_ADDRESS}:{port}"),))
        return replace(www_lb(), sources=(source,))

    sim = start_sim(discovering_lb("old.example.net.", 80))
    sim.feed(EndpointsDiscovered(Discovered(endpoints={"old.example.net.": (Target(IP_2),)})))
    assert vote_and_settle(sim).command("drain", IP_2).ok
    reload(sim, discovering_lb("new.example.net.", 8080))
    sim.feed(EndpointsDiscovered(Discovered(endpoints={"new.example.net.": (Target(IP_2),)})))
    assert sim.status.loadbalancers[WWW].total == 2
    assert vote_and_settle(sim).dns(WWW) == vote_and_settle(sim, IP_1).dns(WWW) == (IP_1,)


def test_url_of_an_earlier_check_still_selects_the_override_of_a_cname_target() -> None:
    sim = start_sim(cname_lb(80))
    assert sim.command("force-down", "tcp://a.example.net:80").ok
    assert reload(sim, cname_lb(8080)).command("force-down", "a.example.net:80").ok
    assert not sim.command("clear", "a.example.net:81").ok
    assert sim.command("clear", "a.example.net:80").ok
    assert not sim.state.operator.overrides


def override_of(sim: ControllerSim, address: str) -> Override | None:
    """Return the override that the status shows for an address."""
    endpoint_views = sim.status.loadbalancers[WWW].endpoints
    return next(view.override for view in endpoint_views if view.endpoint.address == address)


def is_flagged_as_reused(sim: ControllerSim, address: str) -> bool:
    """Return whether an address's override has both a last resort and the warning."""
    override = override_of(sim, address)
    assert override is not None
    assert override.has_last_resort == ("address-reused" in sim.alert_kinds())
    return override.has_last_resort


@for_reload_and_restart
@pytest.mark.parametrize(
    ("address", "lb_versions", "expects_warning"),
    [
        (IP_2, [auto_check_lb(), www_lb(), auto_check_lb()], False),
        (IP_2, [auto_check_lb(), www_lb(NEW_URL)], False),
        (IP_2, [www_lb(OLD_URL), auto_check_lb()], False),
        (IP_2, [auto_check_lb(), www_lb(), www_lb(NEW_URL)], True),
        (IP_2, [www_lb(OLD_URL), www_lb(), auto_check_lb()], True),
        (IP_2, [auto_check_lb(), www_lb(), www_lb(NEW_URL), auto_check_lb()], False),
        (CDN_HOST, [cname_lb(80), cname_lb(None), cname_lb(80)], False),
        (CDN_HOST, [cname_lb(80), cname_lb(8080)], False),
        (CDN_HOST, [cname_lb(80), cname_lb(None), cname_lb(8080)], True),
    ],
)
def test_override_stored_by_address_is_doubted_if_it_returns_with_another_check(
    change: ApplyConfig, address: str, lb_versions: list[LoadBalancer], expects_warning: bool
) -> None:
    sim = start_sim(lb_versions[0])
    assert sim.command("force-down", address).ok
    for lb in lb_versions[1:]:
        sim = change(vote_and_settle(sim), lb)
    assert is_flagged_as_reused(sim, address) == expects_warning
    # `clear` parses the key of an override that has lost its check as an endpoint id.
    orphaned_overrides = [
        override for override in sim.state.operator.overrides.values() if override.has_lost_check
    ]
    assert all(
        EndpointSpec.from_id(override.endpoint).address == address
        for override in orphaned_overrides
    )


@pytest.mark.parametrize(
    ("subject", "lb_at_upgrade", "later_lb", "expects_warning"),
    [
        (IP_2, auto_check_lb(), auto_check_lb(), False),
        (IP_2, www_lb(NEW_URL), www_lb(NEW_URL), False),
        (CDN_HOST, cname_lb(80), cname_lb(8080), False),
        (IP_2, www_lb(), auto_check_lb(), True),
        (CDN_HOST, cname_lb(None), cname_lb(80), True),
        (OLD_URL, www_lb(), www_lb(OLD_URL), True),
    ],
)
def test_override_that_matched_nothing_at_the_upgrade_is_doubted_until_it_is_repeated(
    subject: str, lb_at_upgrade: LoadBalancer, later_lb: LoadBalancer, expects_warning: bool
) -> None:
    old_override = Override(WWW, subject, "force-down", "test", "kim", 1_700_000_000.0)
    sim = restart_controller(start_sim(lb_at_upgrade, old_override), later_lb)
    assert is_flagged_as_reused(sim, old_override.target) == expects_warning
    assert sim.command("force-down", old_override.target).ok
    assert not is_flagged_as_reused(vote_and_settle(sim), old_override.target)


def test_drain_of_a_bare_address_that_returns_with_a_check_has_a_last_resort() -> None:
    sim = start_sim(auto_check_lb())
    assert sim.command("drain", IP_2).ok
    assert reload(reload(vote_and_settle(sim), www_lb()), www_lb(NEW_URL)).dns(WWW) == (IP_1,)
    assert single_alert_of_kind(sim, "address-reused").sentence.endswith(
        "was set for an earlier endpoint"
    )
    assert vote_and_settle(sim, IP_1).dns(WWW) == (IP_2,)


@pytest.mark.parametrize(
    ("address", "old_lb", "new_lb"),
    [(IP_2, auto_check_lb(), www_lb(NEW_URL)), (CDN_HOST, cname_lb(80), cname_lb(8080))],
)
def test_force_up_stored_by_address_stays_with_its_check(
    address: str, old_lb: LoadBalancer, new_lb: LoadBalancer
) -> None:
    sim = start_sim(old_lb)
    assert sim.command("force-up", address).ok
    assert override_of(reload(vote_and_settle(sim), new_lb), address) is None
    assert active_command_messages(sim.status)[0]["unmatched"]
    assert override_of(reload(sim, old_lb), address) is not None


@pytest.mark.parametrize(
    "initial_lb", [www_lb(OLD_URL), auto_check_lb()], ids=["explicit", "auto-detected"]
)
@pytest.mark.parametrize("saw_change", [False, True])
def test_force_up_under_a_leader_of_an_earlier_release_replaces_the_drain(
    initial_lb: LoadBalancer, saw_change: bool
) -> None:
    sim = start_sim(initial_lb)
    assert sim.command("drain", IP_2).ok
    reload(sim, www_lb(NEW_URL) if saw_change else initial_lb)
    force_override = Override(WWW, NEW_URL, "force-up", "test", "kim", sim.now.wall)
    copies = [*copies_of(sim.state), force_override]
    sim.state = with_migrated(sim.state, copies, keeps_records=True)
    for _ in range(2):
        sim = restart_controller(sim, www_lb(NEW_URL))
        assert sim.dns(WWW) == (IP_1, IP_2)
