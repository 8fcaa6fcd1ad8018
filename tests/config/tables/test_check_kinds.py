"""The kind of a check depends on how the endpoint is written, and never on its settings."""

from dataclasses import replace

import pytest

from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.auto_checks.expansion import with_auto_checks
from dnslb.model.balancers.auto_checks.rates import needs_turns
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.config.loading import ConfigLoader

WWW = "www.example.org"
LB = f'[lb."{WWW}"]\n'


def load_expanded(loader: ConfigLoader, toml: str) -> tuple[LoadBalancer, ...]:
    detected = {WWW: StoredAutoCheck(AutoCheck("https", 443))}
    return with_auto_checks(loader.load(LB + toml).loadbalancers, detected, {})


@pytest.mark.parametrize("timing", ["timeout = 3", "interval = 15"])
def test_agents_budget_a_website_with_expect_and_its_own_timing(
    loader: ConfigLoader, timing: str
) -> None:
    toml = f'endpoints = ["192.0.2.1"]\noptions-path = "/"\nexpect = [200, 204]\n{timing}'
    body = WireMonitors(MonitorList.of(load_expanded(loader, toml))).rich_body
    monitors = parse_monitors(body, is_rich=True).monitors.monitors
    assert [(monitor.kind, monitor.has_own_expect) for monitor in monitors] == [
        ("website", True),
        ("port", False),
        ("options", False),
    ]
    assert list(map(needs_turns, monitors)) == [True, False, True]


@pytest.mark.parametrize(
    "settings",
    [
        f'host-header = "{WWW}"\ninterval = 10\ntimeout = 10',
        "expect = [200, 299, 401, 401, 429, 429]",
    ],
)
def test_url_with_the_settings_of_a_website_check_stays_a_url(
    loader: ConfigLoader, settings: str
) -> None:
    (lb,) = load_expanded(loader, f'endpoints = ["https://192.0.2.1/"]\n{settings}')
    assert [endpoint.monitor.kind for endpoint in lb.endpoints] == ["url"]


@pytest.mark.parametrize(
    "endpoints", ['"192.0.2.1", "tcp://192.0.2.1:443"', '"tcp://192.0.2.1:443", "192.0.2.1"']
)
def test_name_that_also_lists_its_port_check_has_it_once(
    loader: ConfigLoader, endpoints: str
) -> None:
    (lb,) = load_expanded(loader, f"endpoints = [{endpoints}]")
    assert sorted(endpoint.monitor.kind for endpoint in lb.endpoints) == ["port", "website"]


def test_port_check_and_the_same_url_in_another_name_differ_only_in_their_wire_ids(
    loader: ConfigLoader,
) -> None:
    other_table = '[lb."b.example.org"]\nendpoints = ["tcp://192.0.2.1:443"]'
    monitors = MonitorList.of(load_expanded(loader, f'endpoints = ["192.0.2.1"]\n{other_table}'))
    _, port_check, url_check = monitors.monitors
    assert port_check == replace(url_check, kind="port")
    assert (port_check.id, port_check.fingerprint()) == (url_check.id, url_check.fingerprint())
    assert monitors.ids[1:] == (f"{url_check.id}-port", url_check.id)


def test_check_keeps_its_votes_when_a_reload_changes_only_its_kind(loader: ConfigLoader) -> None:
    before = MonitorList.of(load_expanded(loader, 'endpoints = ["tcp://192.0.2.1:443"]'))
    after = MonitorList.of(load_expanded(loader, 'endpoints = ["192.0.2.1"]'))
    assert [after.find_in(before, monitor) for monitor in after.monitors] == [None, 0]
