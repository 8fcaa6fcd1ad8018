"""One zone at several providers: split-horizon views, or the same addresses at two services."""

from pathlib import Path

import pytest

from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.discovery.file_sd.targets import parse_targets
from dnslb.errors import InvalidValue
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.dns.records import Capabilities
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

PROVIDER_TABLE_TEMPLATE = (
    '[provider.{0}]\ntype = "file"\nfile-dir = "{1}/{0}"\nzones = ["example.org"]\n'
)


@pytest.fixture
def tables_toml(tmp_path: Path) -> str:
    for name in ("outside", "inside"):
        (tmp_path / name).mkdir()
    return "".join(PROVIDER_TABLE_TEMPLATE.format(name, tmp_path) for name in ("outside", "inside"))


def published_addresses(config: Config) -> dict[str, dict[str, tuple[str, ...]]]:
    return {
        provider_config.provider_name: {
            lb.name: lb.addresses for lb in provider_config.loadbalancers
        }
        for provider_config in config.provider_configs
    }


def test_views_publish_different_addresses_but_share_health_checks(
    loader: ConfigLoader, tables_toml: str
) -> None:
    config = loader.load(
        f"""{tables_toml}
        [lb]
        "www.example.org" = [
          {{ monitor = "tcp://10.0.0.1:80", address = {{ inside = "10.0.0.1", outside = "::9" }} }},
          {{ monitor = "tcp://10.0.0.2:80", address = {{ inside = "10.0.0.2" }} }},
          "tcp://192.0.2.3:80",
        ]
        """
    )
    assert published_addresses(config) == {
        "outside": {"www.example.org@outside": ("::9", "192.0.2.3")},
        "inside": {"www.example.org@inside": ("10.0.0.1", "10.0.0.2", "192.0.2.3")},
    }
    settings = config.to_settings(
        [
            provider_config.to_provider_settings(Capabilities())
            for provider_config in config.provider_configs
        ]
    )
    assert len(settings.monitors) == 3
    provider_by_dns_name = {
        n: settings.provider_of(n).name for n in ("example.org", "a.example.org@inside")
    }
    assert provider_by_dns_name == {"example.org": "", "a.example.org@inside": "inside"}


def test_a_view_without_an_address_does_not_have_the_name(
    loader: ConfigLoader, tables_toml: str
) -> None:
    endpoint_toml = '{ monitor = "tcp://10.0.0.1:80", address = { inside = "10.0.0.1" } }'
    config = loader.load(f'{tables_toml}[lb]\n"www.example.org" = [{endpoint_toml}]\n')
    assert published_addresses(config) == {
        "outside": {},
        "inside": {"www.example.org@inside": ("10.0.0.1",)},
    }


def test_two_services_without_zones_both_have_all_names(
    loader: ConfigLoader, tables_toml: str
) -> None:
    config = loader.load(
        tables_toml.replace("zones =", "# ") + '[lb]\n"www.example.org" = ["tcp://192.0.2.1:80"]\n'
    )
    assert published_addresses(config) == {
        "outside": {"www.example.org@outside": ("192.0.2.1",)},
        "inside": {"www.example.org@inside": ("192.0.2.1",)},
    }


def test_checks_use_the_public_name_without_the_view_suffix(
    loader: ConfigLoader, tables_toml: str
) -> None:
    config = loader.load(f'{tables_toml}[lb]\n"www.example.org" = ["192.0.2.1"]\n')
    host_headers = {e.monitor.host_header for lb in config.loadbalancers for e in lb.endpoints}
    assert host_headers == {"www.example.org"}
    assert {n for names in config.to_settings().monitors.names for n in names} == {
        "www.example.org"
    }


@pytest.mark.parametrize(
    ("address", "message"),
    [
        (
            '{ insid = "10.0.0.1" }',
            "'insid' is not a provider of this load balancer; did you mean inside?",
        ),
        ("{}", "expected per-provider addresses (inside, outside), found none"),
        ('{ inside = "10.0.0" }', "[0]: '10.0.0' is not an IPv4 or IPv6 address"),
    ],
)
def test_invalid_per_view_address_gives_one_error(
    loader: ConfigLoader, tables_toml: str, address: str, message: str
) -> None:
    lb = f'[lb]\n"www.example.org" = [{{ monitor = "tcp://10.0.0.1:80", address = {address} }}]\n'
    (problem,) = loader.problems(tables_toml + lb)
    assert message in problem


def test_per_provider_addresses_require_provider_tables(loader: ConfigLoader) -> None:
    (problem,) = loader.problems(
        '[lb]\n"www.example.org" = [{ monitor = "tcp://10.0.0.1:80", address = { a = "::1" } }]\n'
    )
    assert "per-provider addresses require a [provider.NAME] table" in problem


def test_error_at_startup_freezes_the_name_in_every_view(
    loader: ConfigLoader, tables_toml: str
) -> None:
    lbs_toml = (
        '[lb]\n"a.example.org" = ["tcp://192.0.2.1"]\n"b.example.org" = ["tcp://192.0.2.1:1"]\n'
    )
    loader.file.write_text(tables_toml + lbs_toml)
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    faulty_names = [lb.name for lb in config.loadbalancers if lb.fault]
    assert faulty_names == ["a.example.org@inside", "a.example.org@outside"]
    assert len(config.lb_errors) == 1


def test_each_view_may_have_a_fallback_of_its_own_also_by_name(
    loader: ConfigLoader, tables_toml: str
) -> None:
    config = loader.load(
        f"""{tables_toml}
        [lb."www.example.org"]
        endpoints = ["tcp://192.0.2.1:80"]
        when-all-down = "fallback"
        fallback = {{ inside = ["10.0.0.9", "Sorry.example"], outside = ["192.0.2.9"] }}
        """
    )
    policies = [lb.policy for lb in config.loadbalancers]
    assert [(policy.fallback, policy.fallback_names) for policy in policies] == [
        (("10.0.0.9",), ("sorry.example",)),
        (("192.0.2.9",), ()),
    ]


def test_order_of_provider_tables_does_not_affect_the_digest(
    loader: ConfigLoader, tables_toml: str
) -> None:
    lb = '[lb]\n"www.example.org" = ["tcp://192.0.2.1:80"]\n'
    outside_table, inside_table = (
        f"[provider.{table_text}" for table_text in tables_toml.split("[provider.")[1:]
    )
    assert (
        loader.load(outside_table + inside_table + lb).digest
        == loader.load(inside_table + outside_table + lb).digest
    )


def test_authenticated_check_is_not_duplicated_per_provider(
    loader: ConfigLoader, tables_toml: str
) -> None:
    lb = '[lb."www.example.org"]\nendpoints = ["http://192.0.2.1:80"]\ntoken = "secret"\n'
    single_view_config = loader.load(tables_toml.partition("[provider.inside]")[0] + lb)
    assert loader.load(tables_toml + lb).to_settings().monitors.monitors == (
        single_view_config.to_settings().monitors.monitors
    )


def test_each_view_may_have_a_file_of_its_own(loader: ConfigLoader, tables_toml: str) -> None:
    config = loader.load(
        f"""{tables_toml}
        [lb."www.example.org"]
        endpoints-from = {{ inside = "/in.json", outside = ["/out.json"] }}
        [lb."lan.example.org"]
        endpoints-from = {{ inside = "/in.json" }}
        [lb."api.example.org"]
        endpoints = [{{ monitor = "tcp://10.0.0.2:80", address = {{ inside = "10.0.0.2" }} }}]
        endpoints-from = "/out.json"
        """
    )
    targets_template = '[{"targets": ["10.0.0.1:80"], "labels": {"address": "%s"}}]'
    targets_by_file = {
        file_path: tuple(
            parsed_target.target
            for parsed_target in parse_targets(file_path, targets_template % address)
        )
        for file_path, address in (("/in.json", "10.0.0.1"), ("/out.json", "192.0.2.1"))
    }
    settings = config.to_settings().with_discovery(Discovered(targets_by_file), {})
    assert {lb.name: lb.addresses for lb in settings.loadbalancers} == {
        "www.example.org@inside": ("10.0.0.1",),
        "www.example.org@outside": ("192.0.2.1",),
        "lan.example.org@inside": ("10.0.0.1",),
        "api.example.org@inside": ("10.0.0.2", "192.0.2.1"),
        "api.example.org@outside": ("192.0.2.1",),
    }
    assert sum(monitor.protocol == "tcp" for monitor in settings.monitors.monitors) == 2


@pytest.mark.parametrize(
    ("sources_toml", "message"),
    [
        ('{ insid = "/a.json" }', "did you mean inside?"),
        ("{}", "expected per-provider discovery sources (inside, outside), found none"),
        ('{ outside = "a.json" }', "expected the absolute path of a file"),
    ],
)
def test_invalid_per_view_endpoints_from_gives_one_error(
    loader: ConfigLoader, tables_toml: str, sources_toml: str, message: str
) -> None:
    (problem,) = loader.problems(
        f'{tables_toml}[lb."www.example.org"]\nendpoints-from = {sources_toml}\n'
    )
    assert message in problem


def test_per_provider_addresses_in_a_target_file_are_rejected_with_advice() -> None:
    with pytest.raises(InvalidValue, match="endpoints-from"):
        parse_targets("/a", '[{"targets": ["10.0.0.1:80"], "labels": {"address": {"a": "::1"}}}]')
