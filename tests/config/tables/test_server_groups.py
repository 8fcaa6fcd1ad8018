"""Tests for the ``[servers]`` tables."""

from dataclasses import replace

import pytest

from dnslb.config.digests import digest_parts
from dnslb.config.load import load_config
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

WEB = """[servers.web]
web1 = ["192.0.2.1", "2001:DB8::1"]
web2 = ["192.0.2.2", "2001:db8::2"]
"""
NAMES = """[lb]
"www.example.org" = ["web"]
"shop.example.org" = { endpoints = ["192.0.2.7", "web", "192.0.2.8"], path = "/ready" }
"""
UNNAMED = NAMES.replace('"web"', '"192.0.2.1", "2001:db8::1", "192.0.2.2", "2001:db8::2"')


@pytest.fixture
def loader(tmp_path):
    return ConfigLoader(tmp_path)


def test_converting_a_file_only_adds_the_names(loader):
    before = loader.load(UNNAMED)
    after = loader.load(WEB + NAMES)
    assert tuple(replace(lb, server_names=()) for lb in after.loadbalancers) == before.loadbalancers
    assert digest_parts(after).items() > digest_parts(before).items()
    assert [lb.fingerprint() for lb in after.loadbalancers] == [
        lb.fingerprint() for lb in before.loadbalancers
    ]


def test_members_with_missing_or_swapped_names_have_different_digests(loader):
    swapped = WEB.replace("web1", "x").replace("web2", "web1").replace("x", "web2")
    configs = [loader.load(text) for text in (UNNAMED, WEB + NAMES, swapped + NAMES)]
    assert len({config.digest for config in configs}) == 3
    assert list(digest_parts(configs[2])["the server web1"]) == ["192.0.2.2", "2001:db8::2"]


@pytest.mark.parametrize(
    "entry",
    [
        '"smtp://192.0.2.1"',
        '"https://192.0.2.1:8443"',
        '"tls://192.0.2.1:993"',
        '"dns://192.0.2.1/example.org"',
        '"ping://192.0.2.1"',
        '"redis://192.0.2.1"',
        '"postgres://192.0.2.1"',
        '{ monitor = "exec:///bin/true", address = "192.0.2.1" }',
        '{ monitor = "tcp://10.0.0.1:80", address = "192.0.2.1", priority = 1 }',
        '{ address = "192.0.2.1", site = "fra" }',
    ],
)
def test_server_takes_any_endpoint_with_an_ip_address(loader, entry):
    (plain,) = loader.load(f'[lb]\n"a.example.org" = [{entry}]').loadbalancers
    text = f'[servers.web]\nweb1 = [{entry}]\n[lb]\n"a.example.org" = ["web"]'
    (named,) = loader.load(text).loadbalancers
    assert named == replace(plain, server_names=(("192.0.2.1", "web1"),))


def test_name_follows_the_address_into_other_groups_and_lists(loader):
    config = loader.load(
        f'{WEB}[servers.mail]\nweb1 = ["smtp://192.0.2.1"]\n[lb]\n"mx.example.org" = ["mail"]\n'
        '"ssh.example.org" = ["ssh://192.0.2.1", "ssh://192.0.2.9"]'
    )
    selected = [e.id for lb in config.loadbalancers for e in lb.select("web1.")]
    assert selected == ["tcp://192.0.2.1:25", "tcp://192.0.2.1:22"]


BAD_LINES = [
    ('web3 = ["192.0.2.1"]', "192.0.2.1 already belongs to the server web1"),
    ('web3 = ["192.0.2.333"]', "expected an IP address"),
    ('web3 = ["web3.example.org"]', 'a URL such as "https://web3.example.org/health"'),
    ('web3 = ["web"]', "expected an IP address"),
    ('web3 = ["http://web3.example.org/"]', 'also set record = "CNAME"'),
    ('web3 = ["192.0.2.3", "192.0.2.3"]', "192.0.2.3 is listed twice"),
    ('web3 = [{ address = "192.0.2.3", priority = -1 }]', "priority"),
    ('web3 = [{ address = { inside = "10.0.0.3" } }]', "require a [provider.NAME] table"),
    ("web3 = []", "found none"),
    ('web3 = "192.0.2.3"', "expected a list of endpoints"),
    ('Web3 = ["192.0.2.3"]', "lower-case"),
    ('3web = ["192.0.2.3"]', "starts with a letter"),
    ('"new.example.org" = ["192.0.2.3"]', "move this line directly below [lb]"),
    ('all = ["192.0.2.3"]', "reserved"),
    ('path = "/ready"', 'path is a key of [lb."NAME"]'),
    ('fallback = ["192.0.2.3"]', 'fallback is a key of [lb."NAME"]'),
]


@pytest.mark.parametrize(("line", "message"), BAD_LINES)
def test_bad_line_is_one_error_and_freezes_only_its_groups_names_at_startup(loader, line, message):
    (problem,) = loader.problems(f'{WEB}{line}\n{NAMES}"other.example.org" = ["192.0.2.1"]')
    assert problem.startswith("dnslb.toml:4: servers.web.")
    assert message in problem

    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    www, shop, other = config.loadbalancers
    assert len(config.lb_errors) == 1
    assert message in www.fault
    assert (shop.fault, shop.endpoints) == (www.fault, ())
    assert not other.fault


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ('["webb"]', "[servers] has no server or group webb; did you mean web?"),
        ('["web", "web"]', "web is listed twice"),
        ('["192.0.2.2", "web"]', "web2 is listed twice"),
        ('["web", "192.0.2.2"]', "192.0.2.2 is listed twice"),
        ('["http://web1/"]', "web1 is the name of a server, but would be looked up in DNS"),
        ('{ endpoints = ["web"], record = "CNAME" }', "a CNAME needs a name"),
    ],
)
def test_wrong_use_of_a_group_is_reported_at_the_load_balancer(loader, value, message):
    (problem,) = loader.problems(f'{WEB}[lb]\n"www.example.org" = {value}')
    assert problem.startswith("dnslb.toml:5: lb.")
    assert message in problem


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('servers = ["192.0.2.1"]', "expected a table such as [servers.web]"),
        ('[servers]\nweb1 = ["192.0.2.1"]', "expected a table such as [servers.web]"),
        ("[servers.web]", "has no servers"),
        ('[servers.Web]\nweb1 = ["192.0.2.1"]', "lower-case"),
        (f'{WEB}anchors = ["tcp://192.0.2.9:53"]', "this is a top-level key"),
    ],
)
def test_malformed_table_is_an_error_even_if_unused(loader, text, message):
    (problem,) = loader.problems(f"{text}\n{UNNAMED}")
    assert message in problem


def test_discovered_address_gets_the_name_of_its_server(loader):
    (listed,) = loader.load('[lb]\n"a.example.org" = ["tcp://192.0.2.2:80"]').loadbalancers
    (lb,) = loader.load(f'{WEB}[lb]\n"a.example.org" = ["tcp://pool.example.org:80"]').loadbalancers
    discovered = replace(lb, endpoints=listed.endpoints, found=listed.endpoints)
    assert discovered.server_by_address == {"192.0.2.2": "web2"}
    assert discovered.select("web2.") == list(listed.endpoints)
