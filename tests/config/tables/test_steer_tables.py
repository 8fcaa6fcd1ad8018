"""The errors and warnings of ``[steer]`` tables."""

import pytest

from dnslb.config.load import load_config
from dnslb.errors import InvalidValue
from dnslb.model.steering import Pool, SteeredName
from dnslb.providers.powerdns.lua import cname_content
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

POOLS = """
[lb."a.example.org"]
endpoints = ["tcp://192.0.2.1:80", { monitor = "tcp://192.0.2.2:80", priority = 1 }]
[lb."b.example.org"]
endpoints = ["tcp://192.0.2.3:80", { monitor = "tcp://192.0.2.4:80", priority = 1 }]
"""
HEADER = '[steer."www.example.org"]\n'
DEFAULT = 'clients = ["default"]'
POWERDNS = 'provider = "powerdns"\npowerdns-url = "http://127.0.0.1:1"\npowerdns-key = "the key"'


def steer(a: str = "weight = 1", b: str = "weight = 2") -> str:
    pools = f'{{ name = "a.example.org", {a} }}, {{ name = "B.example.org.", {b} }}'
    return f"{HEADER}pools = [{pools}]\n"


def clients(item: str) -> str:
    return steer(DEFAULT, f'clients = ["{item}"]')


def test_names_and_clients_are_normalized_and_leave_the_digest_alone(loader: ConfigLoader) -> None:
    config = loader.load(POOLS + steer('clients = ["Country:tr", "2001:DB8::1"]', DEFAULT))
    (steered,) = config.steered_names
    assert [(pool.name, steered.share_text(pool)) for pool in steered.used_pools] == [
        ("b.example.org", "default"),
        ("a.example.org", "country:TR, 2001:db8::1/128"),
    ]
    assert config.warnings == loader.load(POOLS).warnings
    assert config.digest == loader.load(POOLS).digest


@pytest.mark.parametrize(
    ("table", "error"),
    [
        (HEADER, "pools must be a list"),
        (HEADER + "pool = []", "did you mean pools?"),
        (HEADER + "pools = [1]", "each pool needs the name"),
        (HEADER + 'pools = ["c.example.org"]', "unknown pool c.example.org"),
        (HEADER + 'pools = ["www.example.org"]', "its own pool"),
        (HEADER + 'pools = ["a.example.org", "A.example.org"]', "listed twice"),
        ("[steer.www.example.org]\npools = []", "must be quoted"),
        ("[[steer]]", "expected tables"),
        (steer() + steer().replace("www", "WWW"), "two [steer] tables"),
        (steer("weight = 0", "weight = 0"), "all weights are 0"),
        *((steer(f"weight = {w}"), "from 0 to 255") for w in ("-1", "256", "0.5", "true", '"1"')),
        (steer("wieght = 1"), "did you mean weight?"),
        (steer(DEFAULT), "mixed policies"),
        (steer(f"weight = 1, {DEFAULT}"), "both weight and clients"),
        (steer('clients = ["country:DE"]', "clients = []"), 'must list "default"'),
        (steer(DEFAULT, f"clients = {['default'] * 501}"), "at most 500"),
        (clients("default"), "default is listed twice"),
        (clients("aws:eu-west-1"), "mixed policies"),
        (clients("country:UK"), "country:GB"),
        (clients("continent:Europe"), "one of the continents"),
        (clients("10.1.2.3/16"), "such as 10.1.0.0/16"),
        (clients("fe80::%'..error()..'/64"), "or a network"),
    ],
)
def test_invalid_table_gets_one_error(loader: ConfigLoader, table: str, error: str) -> None:
    (problem,) = loader.problems(POOLS + table)
    assert problem.startswith("dnslb.toml:")
    assert error in problem


@pytest.mark.parametrize(
    ("provider", "table", "error"),
    [
        (POWERDNS, steer('clients = ["aws:eu-west-1"]', "clients = []"), "cannot steer by aws"),
        ('provider = "route53"', clients("10.0.0.0/8"), "need PowerDNS"),
        ('provider = "file"\nfile-dir = "/"', steer(), "powerdns or route53, not file"),
    ],
)
def test_provider_must_be_able_to_express_the_policy(
    loader: ConfigLoader, provider: str, table: str, error: str
) -> None:
    head = f'owner-id = "tests"\n{provider}\n{POOLS}'
    (problem,) = loader.problems(head + table)
    assert error in problem
    assert loader.problems(f'{head}{HEADER}pools = ["a.example.org"]') == []


@pytest.mark.parametrize(
    ("pools", "warning"),
    [
        (POOLS.replace(", priority = 1", "", 1), "a.example.org has no standby"),
        (POOLS + "min-published = 2\n", "b.example.org has min-published = 2"),
        (POOLS.replace('["tcp', '["tcp://[2001:db8::1]:80", "tcp', 1), "b.example.org has no IPv6"),
        (POOLS + '[lb."www.example.org"]\nendpoints = ["192.0.2.1"]\n', "also has an [lb] table"),
    ],
)
def test_risky_pool_gets_a_warning(loader: ConfigLoader, pools: str, warning: str) -> None:
    assert sum(warning in text for text in loader.warnings(pools + steer())) == 1


@pytest.mark.parametrize(
    ("setting", "table", "standby_pool"),
    [
        ("", clients("country:DE"), "a.example.org"),
        ("", steer(), ""),
        ("", clients("country:DE") + steer().replace("www", "api"), ""),
        ('when-all-down = "keep"\n', clients("10.0.0.0/8"), ""),
        ('when-all-down = "none"\n', clients("country:DE"), ""),
    ],
)
def test_only_a_locations_pool_without_its_own_policy_fails_over_to_the_default_pool(
    loader: ConfigLoader, setting: str, table: str, standby_pool: str
) -> None:
    config = loader.load(POOLS.replace(", priority = 1", "") + setting + table)
    assert [lb.standby_pool for lb in config.loadbalancers] == ["", standby_pool]
    warnings = "".join(config.steered_names[0].warnings)
    assert "a.example.org has no standby" in warnings
    assert ("b.example.org has no standby" in warnings) == (not standby_pool)


def test_standby_needs_the_families_of_the_other_pools(loader: ConfigLoader) -> None:
    pools = POOLS.replace('["tcp', '["tcp://[2001:db8::1]:80", "tcp')
    warnings = loader.load(pools + steer()).steered_names[0].warnings
    assert "b.example.org has no IPv6 address at priority 1" in warnings[0]
    pools = pools.replace("}]", '}, { monitor = "tcp://[2001:db8::2]:80", priority = 1 }]')
    assert loader.load(pools + steer()).steered_names[0].warnings == ()


@pytest.mark.parametrize(
    ("provider", "items", "warning"),
    [
        (POWERDNS, ["country:EN", "country:DE", "country:XK"], "unknown country code EN in"),
        (POWERDNS, ["country:EH"], ""),
        (POWERDNS, [f"2001:db8:{i}::/48" for i in range(499)], ""),
        (POWERDNS, [f"200{i}::/{n}" for i in range(4) for n in range(16, 129)], "exec-limit"),
        ('provider = "route53"', ["country:EH"], "no geolocation record for EH"),
        (
            'provider = "route53"',
            [f"country:{a}{b}" for a in "ABCDEFGHIJ" for b in "ABCDEFGHIJ"],
            "101 items in clients, but Route 53 allows 100",
        ),
    ],
)
def test_clients_that_the_provider_cannot_serve_get_a_warning(
    loader: ConfigLoader, provider: str, items: list[str], warning: str
) -> None:
    table = steer(DEFAULT, f"clients = {items}")
    (steered,) = loader.load(f'owner-id = "tests"\n{provider}\n{POOLS}{table}').steered_names
    assert warning in "".join(steered.warnings)
    assert bool(steered.warnings) == bool(warning)


def test_invalid_table_does_not_keep_the_pools_from_starting(loader: ConfigLoader) -> None:
    loader.file.write_text(POOLS + steer("weight = -1"))
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    assert [lb.fault for lb in config.loadbalancers] == ["", ""]
    assert config.lb_errors == (config.steered_names[0].fault,)


def test_text_that_escaped_validation_does_not_become_lua_code() -> None:
    with pytest.raises(InvalidValue):
        cname_content(SteeredName("www.example.org", (Pool("a'..error()..'", 1),)))
