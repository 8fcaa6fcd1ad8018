"""The keys ``path`` and ``options-path``: what they make agents request, and what they keep."""

import pytest

from dnslb.config.digests import digest_parts
from dnslb.decide.changes.config_digests import DigestComparison, load_balancer_digests
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.auto_checks.expansion import with_auto_checks
from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.checks.monitor import Monitor
from tests.config.loading import ConfigLoader

WWW = "www.example.org"
LB = f'[lb."{WWW}"]\nendpoints = ["192.0.2.1"]\n'


def load_monitors(loader: ConfigLoader, extra_toml: str, auto_check: AutoCheck) -> list[Monitor]:
    lbs = loader.load(LB + extra_toml).loadbalancers
    (lb,) = with_auto_checks(lbs, {WWW: StoredAutoCheck(auto_check)}, {})
    return [endpoint.monitor for endpoint in lb.endpoints]


def test_path_keeps_the_published_name_and_the_interval(loader: ConfigLoader) -> None:
    page_monitor, port_monitor = load_monitors(
        loader, 'path = "/health?full=1"', AutoCheck("https", 443)
    )
    assert page_monitor.secret_url == "https://192.0.2.1:443/health?full=1"
    assert (page_monitor.host_header, page_monitor.interval_s, port_monitor.url) == (
        WWW,
        10,
        "tcp://192.0.2.1:443",
    )


def test_path_does_not_inherit_what_was_accepted_for_the_front_page(loader: ConfigLoader) -> None:
    auto_check = AutoCheck("https", 443, 404, "https://login.example.org")
    assert load_monitors(loader, 'path = "/health"', auto_check)[0].expect == OK_RANGES


def test_options_request_has_the_headers_but_not_the_body_of_the_page_check(
    loader: ConfigLoader,
) -> None:
    extra_toml = 'options-path = "/api/x"\nbody = "Shop"\nheaders = { X-Probe = "1" }'
    page_monitor, _, options_monitor = load_monitors(loader, extra_toml, AutoCheck("https", 443))
    assert page_monitor.http is not None
    assert options_monitor.http is not None
    assert (page_monitor.path, page_monitor.http.method, page_monitor.http.body) == (
        "/",
        "GET",
        "Shop",
    )
    assert (options_monitor.path, options_monitor.http.method, options_monitor.http.body) == (
        "/api/x",
        "OPTIONS",
        "",
    )
    assert (options_monitor.host_header, options_monitor.interval_s) == (WWW, 10)
    assert options_monitor.http.headers == page_monitor.http.headers


def test_configuration_without_the_keys_keeps_the_ids_and_digest_of_0_3_0(
    loader: ConfigLoader,
) -> None:
    config = loader.load(LB)
    assert [endpoint.monitor.id for endpoint in config.loadbalancers[0].endpoints] == [
        "4773ead54363",
        "8119e72ce7ed",
    ]
    assert config.digest == "40a297e11c3a358f"


def test_each_key_changes_the_digests_that_members_compare(loader: ConfigLoader) -> None:
    variants = ("", 'path = "/a"', 'options-path = "/a"', 'options-path = "/b"')
    configs = [loader.load(LB + variant) for variant in variants]
    assert len({config.digest for config in configs}) == len(variants)
    assert len({digest_parts(config)[WWW]["192.0.2.1"] for config in configs}) == len(variants)
    assert len({load_balancer_digests(cfg.loadbalancers[0]) for cfg in configs}) == len(variants)


@pytest.mark.parametrize("key", ["path", "options-path"])
@pytest.mark.parametrize("path", ["health", "", "/a b", "/a#b", "/ä", "/" + "a" * 1024])
def test_invalid_path_is_one_error_at_its_key(loader: ConfigLoader, key: str, path: str) -> None:
    (problem,) = loader.problems(f'{LB}{key} = "{path}"')
    assert f".{key}: expected a URL path such as /health" in problem


def test_path_without_a_bare_address_is_a_warning(loader: ConfigLoader) -> None:
    toml = f'[lb."{WWW}"]\nendpoints = ["http://192.0.2.1"]\npath = "/health"'
    assert any("no effect without an auto-detected check" in text for text in loader.warnings(toml))


@pytest.mark.parametrize(("path", "is_same"), [("/", True), ("/other", False)])
def test_same_options_path_is_the_same_check_in_another_configuration(
    loader: ConfigLoader, path: str, is_same: bool
) -> None:
    """Otherwise a leader whose name differs in any setting would hold all its failovers."""
    (active_lb,) = loader.load(f'{LB}options-path = "/"').loadbalancers
    (lb,) = loader.load(f'{LB}options-path = "{path}"\nttl = 30').loadbalancers
    comparison = DigestComparison(load_balancer_digests(active_lb), lb, (), is_migrated=False)
    assert comparison.has_same_monitors("192.0.2.1") is is_same
