"""Tests for the servers and groups in a load balancer's endpoints and fallback."""

import pytest

from dnslb.config.load import load_config
from dnslb.config.tables import endpoint_limit, server_expansion
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

SERVERS = """[servers.web]
web1 = ["192.0.2.1", "2001:db8::1"]
web2 = ["192.0.2.2", "2001:db8::2"]
[servers.other]
nat = [{ monitor = "tcp://[fd00::3]:80", address = "192.0.2.3", priority = 1, site = "fra" }]
mx = ["smtp://192.0.2.4", "imap://192.0.2.4"]
"""


@pytest.fixture
def loader(tmp_path):
    return ConfigLoader(tmp_path)


def file_with(value, servers=SERVERS):
    return f'{servers}[lb]\n"a.example.org" = {value}\n'


@pytest.mark.parametrize(
    ("named", "plain"),
    [
        ('"web2", "{web1.ipv6}"', '"192.0.2.2", "2001:db8::2", "2001:db8::1"'),
        ('"web.ipv4"', '"192.0.2.1", "192.0.2.2"'),
        ('"mx.ipv4"', '"smtp://192.0.2.4", "imap://192.0.2.4"'),
        ('"smtp://{web1}"', '"smtp://192.0.2.1", "smtp://[2001:db8::1]"'),
        ('"https://{web.ipv4}/up"', '"https://192.0.2.1/up", "https://192.0.2.2/up"'),
        ('"ssh://{mx}", "ping://{mx}"', '"ssh://192.0.2.4", "ping://192.0.2.4"'),
        ('{ address = "web1.ipv4", priority = 1 }', '{ address = "192.0.2.1", priority = 1 }'),
        (
            '{ monitor = "ssh://{mx}", site = "ams" }',
            '{ monitor = "ssh://192.0.2.4", site = "ams" }',
        ),
        (
            '{ monitor = "exec:///bin/true", address = "mx" }',
            '{ monitor = "exec:///bin/true", address = "192.0.2.4" }',
        ),
        (
            '"ssh://{nat.ipv4}"',
            '{ monitor = "ssh://[fd00::3]", address = "192.0.2.3", priority = 1, site = "fra" }',
        ),
    ],
)
def test_reference_equals_its_endpoints_and_a_drain_by_name_selects_them(loader, named, plain):
    before = loader.load(file_with(f"[{plain}]"))
    after = loader.load(file_with(f"[{named}]"))
    assert (after.loadbalancers, after.digest) == (before.loadbalancers, before.digest)
    (lb,) = after.loadbalancers
    for endpoint in lb.endpoints:
        assert endpoint in lb.select(f"{after.server_by_address[endpoint.address]}.")


@pytest.mark.parametrize("fallback", ['["{web2}", "192.0.2.9", "{mx}"]', '"{web2},192.0.2.9,{mx}"'])
def test_fallback_takes_names_in_braces(loader, fallback):
    config = loader.load(file_with(f'{{ endpoints = ["web1"], fallback = {fallback} }}'))
    expected = ("192.0.2.2", "2001:db8::2", "192.0.2.9", "192.0.2.4")
    assert config.loadbalancers[0].policy.fallback == expected


def test_each_provider_gets_its_own_address_of_a_server(loader, tmp_path):
    tables = ""
    for name in ("inside", "outside"):
        (tmp_path / name).mkdir()
        tables += f'[provider.{name}]\ntype = "file"\nzones = ["example.org"]\n'
        tables += f'file-dir = "{tmp_path / name}"\n'
    tables += """[servers.web]
web1 = [{ address = { inside = "10.0.0.1", outside = "192.0.2.1" } }]
web2 = [{ address = { inside = "10.0.0.2", outside = "2001:db8::2" } }]
"""
    text = file_with('{ endpoints = ["ssh://{web1}"], fallback = ["{web2}"] }', tables)
    lbs = loader.load(text).loadbalancers
    assert [([e.id for e in lb.endpoints], lb.policy.fallback) for lb in lbs] == [
        (["tcp://10.0.0.1:22"], ("10.0.0.2",)),
        (["tcp://192.0.2.1:22"], ("2001:db8::2",)),
    ]
    (problem,) = loader.problems(text.replace("{web2}", "{web2.ipv4}"))
    assert "web2.ipv4 has no address at the provider outside" in problem


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ('["web", "nat.ipv6"]', "nat has no IPv6 address"),
        ('["web.v4"]', 'write "web.ipv4"'),
        ('["web", "web1"]', "web1 is listed twice"),
        ('["web", { address = "web2", priority = 1 }]', "web2 is listed twice"),
        ('["ssh://{web1}", "ssh://{web}"]', "web1 is listed twice"),
        ('["smtp://{Web1}"]', "no server or group Web1; did you mean web1?"),
        ('["Web1"]', "no server or group Web1; did you mean web1?"),
        ('["web1:8080"]', "http://{web1}:8080"),
        ('["{web.ipv4}/ready"]', "http://{web.ipv4}/ready"),
        ('["smtp://{web1}.ipv4:25"]', "the whole host must be one name in braces"),
        ('["smtp://{web1,web2}"]', "one endpoint for each: {web1}, {web2}"),
        ('[{ monitor = "smtp://[{web1.ipv6}]:25" }]', "the whole host must be one name in braces"),
        ('["tcp://{web}"]', "write tcp://{web}:PORT"),
        ('["tcp://{web}:99999"]', "port"),
        ('["smtp://web1"]', "write {web1} for the server"),
        ('{ endpoints = ["web1"], fallback = ["web2"] }', "write {web2} for the server"),
        ('{ endpoints = ["web1"], fallback = ["{mx.ipv6}"] }', "mx has no IPv6 address"),
        ('[{ address = "web", prio = 1 }]', "unknown endpoint key 'prio'"),
        ('[{ address = "other", priority = 2 }]', "nat has another priority"),
        ('[{ monitor = "web1", priority = 1 }]', 'write address = "web1"'),
        ('[{ monitor = "smtp://{web1}", address = "192.0.2.9" }]', "web1 supplies the address"),
        ('[{ address = { inside = "web1" } }]', "move this table to the server's line"),
        ('{ endpoints = ["https://{web1}/"], record = "CNAME" }', "a CNAME needs a name"),
    ],
)
def test_bad_reference_is_one_error_at_its_line(loader, value, message):
    (problem,) = loader.problems(file_with(value))
    assert problem.startswith("dnslb.toml:8: lb.")
    assert message in problem


USES_OF_WEB3 = """[lb]
"a.example.org" = ["web1", "web3"]
"b.example.org" = ["web"]
"c.example.org" = "smtp://{web3.ipv4}"
"d.example.org" = { endpoints = ["web1"], when-all-down = "fallback", fallback = ["{web3}"] }
"""


@pytest.mark.parametrize(
    ("line", "message"),
    [("", "no server or group web3 (used on lines 9, 11, 12)"), ("web3 = []", "found none")],
)
def test_deleted_or_broken_server_is_one_error_and_freezes_its_names(loader, line, message):
    (problem,) = loader.problems(f"{SERVERS}{line}\n{USES_OF_WEB3}")
    assert message in problem

    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    assert len(config.lb_errors) == 1
    assert [message in lb.fault for lb in config.loadbalancers] == [True, False, True, True]


def test_error_for_a_retired_server_suggests_neither_its_group_nor_a_sibling(loader):
    (problem,) = loader.problems(file_with('["web3"]'))
    assert problem.endswith("has no server or group web3")


def test_braces_outside_the_host_are_not_a_reference(loader):
    assert not loader.problems(file_with('["exec://192.0.2.1:25/bin/true {host}"]'))


def test_name_in_braces_is_an_error_without_any_server(loader):
    (problem,) = loader.problems(argv=[*MINIMAL_ARGV, "--lb", "a.example.org=smtp://{web1}"])
    assert "has no server or group web1" in problem


@pytest.mark.parametrize(
    ("value", "host"),
    [
        ('["http://web/"]', "web"),
        ('["http://web1.ipv4/"]', "web1.ipv4"),
        ('{ endpoints = ["mx"], fallback = ["web"] }', "web"),
    ],
)
def test_name_without_braces_stays_a_lookup_with_a_warning(loader, value, host):
    config = loader.load(file_with(value))
    assert config.loadbalancers[0].places == (host,)
    assert any(f"write {{{host}}}" in warning for warning in config.warnings)


@pytest.mark.parametrize(("server", "warning_count"), [("mx2", 1), ("mx", 0)])
def test_group_beats_a_server_of_the_same_name(loader, server, warning_count):
    config = loader.load(file_with('["mx"]', f'{SERVERS}[servers.mx]\n{server} = ["192.0.2.9"]\n'))
    assert config.loadbalancers[0].addresses == ("192.0.2.9",)
    assert sum("both a group and a server" in text for text in config.warnings) == warning_count


def test_server_in_two_groups_can_be_listed_only_if_its_lines_are_equal(loader):
    servers = f'{SERVERS}[servers.db]\nweb1 = ["10.0.0.1"]\nweb2 = ["192.0.2.2", "2001:db8::2"]\n'
    (problem,) = loader.problems(file_with('["web1", "web2"]', servers))
    assert "web1 has different lines in the groups web, db" in problem


@pytest.mark.parametrize("key", ["addresses", "ipv4", "ip", "ip-address"])
def test_table_for_each_machine_gets_one_warning_with_the_right_form(loader, key):
    servers = f'[servers.web1]\n{key} = ["192.0.2.1"]\n[servers.web2]\n{key} = ["192.0.2.2"]\n'
    warnings = loader.warnings(file_with('["web1", "web2"]', servers))
    (warning,) = (text for text in warnings if f'one machine called "{key}"' in text)
    assert 'web1 = ["192.0.2.1"' in warning


def test_limit_on_endpoints_applies_before_any_group_is_expanded(loader, monkeypatch):
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 3)
    assert not loader.problems(file_with('["web.ipv4"]'))
    monkeypatch.delattr(server_expansion.ServerExpander, "expand_endpoints")
    assert loader.problems(file_with('["web"]')) == ["more than 3 endpoints are configured"]


def test_oversized_group_is_refused_before_its_addresses_are_parsed(loader, monkeypatch):
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 3)
    servers = "[servers.web]\n" + "".join(f'web{n} = ["invalid"]\n' for n in range(4))
    problems = loader.problems(file_with('["web"]', servers))
    assert problems == ["more than 3 endpoints are configured"]


def test_groups_in_fallbacks_are_limited(loader, monkeypatch):
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 3)
    problems = loader.problems(file_with('{ endpoints = ["mx"], fallback = ["{web}"] }'))
    assert problems == ["more than 3 fallback addresses are configured"]


def test_ipv6_address_that_starts_with_a_server_name_is_an_address(loader):
    config = loader.load(file_with('["fd00:1::1"]', f'{SERVERS}fd00 = ["192.0.2.9"]\n'))
    assert config.loadbalancers[0].addresses == ("fd00:1::1",)


SHARED_ENTRY_VALUES = (
    '["tcp://{web}:443"]',
    '["https://{web}/up"]',
    '["https://{web}/up", "tcp://{web}:443"]',
    '[{ monitor = "tcp://{web}:443", priority = 1 }, "mx"]',
    '{ endpoints = ["tcp://{web}:443"], interval = 5 }',
    '{ endpoints = ["tcp://{web}:443"], site = "ams" }',
    '{ endpoints = ["https://{web}/up"], user = "probe", password = "first" }',
    '{ endpoints = ["https://{web}/up"], user = "probe", password = "second" }',
)


def read_loadbalancers(path, lines):
    path.write_text(f"{SERVERS}[lb]\n{''.join(lines)}")
    return load_config([*MINIMAL_ARGV, "--config", str(path)], {}).loadbalancers


def test_names_that_list_the_same_entry_are_parsed_as_if_each_were_alone(tmp_path):
    lines = [f'"n{i}.example.org" = {value}\n' for i, value in enumerate(SHARED_ENTRY_VALUES)]
    alone = [lb for line in lines for lb in read_loadbalancers(tmp_path / "one.toml", [line])]
    assert [*read_loadbalancers(tmp_path / "all.toml", lines)] == alone


def test_names_with_the_same_entry_and_options_share_its_endpoints(tmp_path):
    lines = [f'"{label}.example.org" = ["tcp://{{web}}:443"]\n' for label in "ab"]
    first, second = read_loadbalancers(tmp_path / "dnslb.toml", lines)
    assert len(first.endpoints) == 4
    assert all(a is b for a, b in zip(first.endpoints, second.endpoints, strict=True))
