"""The default interval of a URL check depends on how many checks its port has."""

import pytest

from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.election.raft.peers.check_matching import find_peer_positions
from dnslb.model.balancers.auto_checks.rates import needs_turns
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.state.decision_settings import Settings
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.config.loading import ConfigLoader

URL = '"https://192.0.2.1:8443/health"'


def names(count, endpoints=URL, keys=""):
    return "".join(
        f'[lb."s{n}.example.org"]\nendpoints = [{endpoints.replace("N", str(n))}]\n'
        f'host-header = "s{n}.example.org"\n{keys}\n'
        for n in range(count)
    )


def load(loader: ConfigLoader, toml: str) -> Settings:
    return Settings(loader.load(toml).loadbalancers).with_discovery(Discovered(), {})


def intervals_s(settings):
    return {m.interval_s for m in settings.monitors.monitors if m.protocol != "tcp"}


@pytest.mark.parametrize(
    ("count", "interval_s", "has_budget"),
    [(1, 1, False), (2, 2, False), (10, 10, False), (11, 20, True), (200, 320, True)],
)
def test_port_gets_about_one_request_a_second(loader, count, interval_s, has_budget):
    settings = load(loader, names(count))
    body = WireMonitors(settings.monitors).rich_body
    monitors = parse_monitors(body, is_rich=True).monitors.monitors
    assert {(m.interval_s, needs_turns(m)) for m in monitors[:count]} == {(interval_s, has_budget)}
    assert [monitor.kind for monitor in monitors[count:]] == ["port"] * has_budget
    assert all(len(lb.endpoints) == 1 for lb in settings.loadbalancers)


@pytest.mark.parametrize(("endpoints", "interval_s"), [(URL, 1), (URL, 5), ('"192.0.2.1"', 10)])
def test_configured_interval_is_kept_even_if_it_equals_the_default(loader, endpoints, interval_s):
    settings = load(loader, names(30, endpoints, f"interval = {interval_s}"))
    assert intervals_s(settings) == {interval_s}


@pytest.mark.parametrize(("url_count", "interval_s"), [(1, 1), (2, 40), (10, 40)])
def test_websites_on_the_same_port_count_too(loader, url_count, interval_s):
    websites = "".join(f'[lb."w{n}.example.org"]\nendpoints = ["192.0.2.1"]\n' for n in range(30))
    settings = load(loader, names(url_count, '"https://192.0.2.1/health"') + websites)
    assert settings.loadbalancers[0].endpoints[0].monitor.interval_s == interval_s


def test_other_ports_and_protocols_do_not_count(loader):
    settings = load(loader, names(9, '"http://192.0.2.1:800N/", "tls://192.0.2.1:8443"'))
    assert intervals_s(settings) == {1}


def test_check_that_most_names_share_keeps_its_interval(loader):
    toml = "".join(
        f'[lb."s{n}.example.org"]\nendpoints = [{URL}, "https://192.0.2.1:8443/{n}"]\n'
        for n in range(12)
    )
    shared, own = load(loader, toml).loadbalancers[0].endpoints
    assert (shared.monitor.interval_s, own.monitor.interval_s) == (1, 20)


@pytest.mark.parametrize(("count", "other_count"), [(1, 2), (3, 4), (10, 11), (40, 41), (1, 200)])
def test_adding_names_keeps_the_votes_and_digests_of_the_others(loader, count, other_count):
    few, many = load(loader, names(count)), load(loader, names(other_count))
    expected = list(range(count))
    kept = many.monitors.monitors[:count]
    assert [many.monitors.find_in(few.monitors, monitor) for monitor in kept] == expected
    assert list(find_peer_positions(many.monitors, few.monitors.ids)[:count]) == expected
    assert list(find_peer_positions(few.monitors, many.monitors.ids)[:count]) == expected
    configured = loader.load(names(1)).loadbalancers[0]
    assert load_balancer_digests(many.loadbalancers[0]) == load_balancer_digests(configured)
