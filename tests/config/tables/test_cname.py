"""The configuration of load balancers with ``record = "CNAME"``."""

import pytest

from dnslb.cli.check.zone_files import find_unservable_lbs
from dnslb.config.tables.table_keys import LB_KEYS, LbKey
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from tests.config.loading import ConfigLoader

TABLE_HEADER = '[lb."www.example.org"]\nrecord = "CNAME"\n'
ONE_ENDPOINT = 'endpoints = ["https://a.cdn.example/"]\n'


def test_target_defaults_to_the_monitors_host_and_checks_send_the_published_name(
    loader: ConfigLoader,
):
    (lb,) = loader.load(
        TABLE_HEADER + 'endpoints = ["https://A.cdn.example/", "tls://c.example:8443", '
        '{ monitor = "http://192.0.2.1:8080/", target = "b.cdn.example", priority = 1 }]'
    ).loadbalancers
    https_monitor, tls_monitor, http_monitor = (endpoint.monitor for endpoint in lb.endpoints)
    assert lb.addresses == ("a.cdn.example.", "c.example.", "b.cdn.example.")
    assert lb.sources == ()
    assert (https_monitor.host_header, http_monitor.host_header) == (
        "www.example.org",
        "www.example.org:8080",
    )
    assert tls_monitor.http is not None
    assert tls_monitor.http.server_name == "www.example.org"


def test_host_name_without_record_is_still_a_discovery_source(loader: ConfigLoader):
    (lb,) = loader.load('[lb."www.example.org"]\n' + ONE_ENDPOINT).loadbalancers
    assert (lb.places, lb.rtypes) == (("a.cdn.example",), ("A", "AAAA"))


@pytest.mark.parametrize("text", ["A.cdn.example", "a.cdn.example:443", "https://a.cdn.example/"])
def test_commands_select_a_target_without_its_final_dot(loader: ConfigLoader, text: str):
    (lb,) = loader.load(TABLE_HEADER + ONE_ENDPOINT).loadbalancers
    assert lb.endpoints[0].matches_selector(normalize_selector(text))


@pytest.mark.parametrize(
    ("toml", "error"),
    [
        (TABLE_HEADER + ONE_ENDPOINT + "min-published = 2", "always has exactly one target"),
        (TABLE_HEADER + ONE_ENDPOINT + 'when-all-down = "none"', "the CNAME stays"),
        (TABLE_HEADER + ONE_ENDPOINT + 'fallback = ["192.0.2.1"]', "the CNAME stays"),
        (TABLE_HEADER + ONE_ENDPOINT + "hold = true", "keeps no idle connection"),
        (TABLE_HEADER + ONE_ENDPOINT + 'path = "/up"', "put the path in each endpoint's URL"),
        (TABLE_HEADER + 'endpoints = ["a.cdn.example"]', 'write "https://a.cdn.example/"'),
        (TABLE_HEADER + 'endpoints = ["192.0.2.1"]', "a URL with a host name"),
        (TABLE_HEADER + 'endpoints = ["https://192.0.2.1/"]', "cannot point to the address"),
        (TABLE_HEADER + 'endpoints = [{ address = "192.0.2.1" }]', "address cannot be used"),
        (
            TABLE_HEADER + 'endpoints = [{ monitor = "http://a.b/", target = "::1" }]',
            "not a host name",
        ),
        (TABLE_HEADER + 'endpoints = ["https://www.example.org/"]', "cannot be its own endpoint"),
        (
            TABLE_HEADER + 'endpoints = ["https://a.example/", "https://A.example./"]',
            "listed twice",
        ),
        (TABLE_HEADER.replace("CNAME", "alias") + ONE_ENDPOINT, "expected address or CNAME"),
        ('[lb]\n"a.b" = [{ monitor = "http://c.d/", target = "c.d" }]', "target requires record"),
        (
            TABLE_HEADER
            + 'endpoints = ["http://b.example.org/"]\n[lb."b.example.org"]\nrecord = "CNAME"\n'
            'endpoints = ["http://www.example.org/"]',
            "CNAME loop: b.example.org -> www.example.org -> b.example.org",
        ),
    ],
)
def test_setting_that_makes_no_sense_gets_one_error(loader: ConfigLoader, toml: str, error: str):
    (problem,) = loader.problems(toml)
    assert error in problem


def test_every_key_declares_whether_it_applies_to_cnames():
    assert [name for name, key in LB_KEYS.items() if not isinstance(key, LbKey)] == []


def test_record_type_may_be_in_lower_case(loader: ConfigLoader):
    lowercase_config = loader.load(TABLE_HEADER.replace("CNAME", "cname") + ONE_ENDPOINT)
    assert lowercase_config.loadbalancers == loader.load(TABLE_HEADER + ONE_ENDPOINT).loadbalancers


def test_only_discovered_host_names_become_targets(loader: ConfigLoader):
    lbs = loader.load(TABLE_HEADER + 'endpoints-from = "/etc/dnslb/web.json"').loadbalancers
    ip_target = Target("192.0.2.1", 443, "https")
    named_targets = [ip_target._replace(host=f"192.0.2.{i}", name="a.cdn.example") for i in (2, 3)]
    self_target = ip_target._replace(name="www.example.org")
    (lb,) = with_discovered_endpoints(
        lbs, {"/etc/dnslb/web.json": (ip_target, self_target, *named_targets)}
    )
    assert [(endpoint.label, endpoint.monitor.host_header) for endpoint in lb.endpoints] == [
        ("https://a.cdn.example.:443", "www.example.org")
    ]
    assert not lb.missing
    (lb,) = with_discovered_endpoints(lbs, {"/etc/dnslb/web.json": (ip_target,)})
    assert (lb.endpoints, lb.missing) == ((), lb.sources)


def test_apex_of_a_zone_file_is_an_error(loader: ConfigLoader):
    (loader.directory / "www.example.org.zone").touch()
    config = loader.load(
        f'provider = "file"\nfile-dir = "{loader.directory}"\n{TABLE_HEADER}{ONE_ENDPOINT}'
    )
    ((_, error),) = find_unservable_lbs(config)
    assert "is the apex of its zone" in error


def test_apex_of_a_listed_zone_is_an_error(loader: ConfigLoader):
    provider = f'[provider.a]\ntype = "file"\nfile-dir = "{loader.directory}"\n'
    (problem,) = loader.problems(
        f'{provider}zones = ["www.example.org"]\n{TABLE_HEADER}{ONE_ENDPOINT}'
    )
    assert "is the apex of its zone" in problem


def test_proxied_cname_is_allowed_at_the_apex_of_a_listed_zone(loader: ConfigLoader):
    provider = 'owner-id = "o"\n[provider.a]\ntype = "cloudflare"\ncloudflare-token = "token"\n'
    config = loader.load(
        f'{provider}zones = ["www.example.org"]\n{TABLE_HEADER}proxied = true\n{ONE_ENDPOINT}'
    )
    assert config.loadbalancers[0].policy.is_cname
