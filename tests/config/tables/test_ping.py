"""The configuration of ping checks, and the warning about ping as an exec check."""

import pytest

from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from tests.config.loading import ConfigLoader


def lb_toml(endpoint: str, extra_toml: str = "") -> str:
    return f'[lb."nas.example.org"]\nendpoints = ["{endpoint}"]\n{extra_toml}'


@pytest.mark.parametrize("url", ["ping://192.0.2.1", "ping://[2001:db8::1]"])
def test_ping_endpoint_is_shown_and_selected_without_a_port(loader: ConfigLoader, url: str) -> None:
    (endpoint,) = loader.load(lb_toml(url)).loadbalancers[0].endpoints
    assert endpoint.monitor.url == url
    assert endpoint.matches_selector(normalize_selector(url))
    assert not endpoint.monitor.is_go_compatible


def test_ping_endpoint_may_be_a_host_name(loader: ConfigLoader) -> None:
    (source,) = loader.load(lb_toml("ping://nas1.example.org")).loadbalancers[0].sources
    assert (source.place, source.patterns[0].monitor.protocol) == ("nas1.example.org", "ping")


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("ping://192.0.2.1:7", "ping checks have no port; remove :7"),
        ("ping://192.0.2.1/x", "ping checks do not support a path"),
        ("ping://2001:db8::1", "expected ping://192.0.2.1 or ping://[2001:db8::1]"),
    ],
)
def test_invalid_ping_endpoint_is_one_error(loader: ConfigLoader, url: str, message: str) -> None:
    (problem,) = loader.problems(lb_toml(url))
    assert message in problem
