"""The error for an endpoint in another product's notation shows one that dnslb accepts."""

import pytest

from dnslb.config.load import load_config
from tests.config.loading import MINIMAL_ARGV

SERVERS = """
[servers.web]
web1 = ["192.0.2.1", "2001:db8::1"]
web2 = ["192.0.2.2"]
[servers.other]
spare = ["192.0.2.9"]
"""
LB = '[lb."www.example.org"]\n'
STANDBY = '{ address = "spare", priority = 1 }'
WEB2_AS_STANDBY = '"web1", { address = "web2", priority = 1 }'


@pytest.mark.parametrize(
    ("endpoints", "keys", "suggestion"),
    [
        ('"web"', "backup = true", '{ address = "192.0.2.1", priority = 1 }'),
        ('"web"', 'standby = ["spare"]', STANDBY),
        ('"spare backup"', "", STANDBY),
        ('"2001:db8::9 backup"', "", '{ address = "2001:db8::9", priority = 1 }'),
        ('{ server = "spare" }', "", STANDBY),
        ('{ address = "spare", backup = true }', "", STANDBY),
        ('"web", { address = "web2", priority = 1 }', "", WEB2_AS_STANDBY),
        ('{ address = "web2", priority = 1 }, "web"', "", WEB2_AS_STANDBY),
        ('"web"', "port = 3000", '"http://{web}:3000/"'),
        ('"web"', 'port = 3000\npath = "/up"', '"http://{web}:3000/up"'),
        ('"web"', "port = 8443", '"https://{web}:8443/"'),
        ('"2001:db8::1"', "port = 3306", '"mysql://[2001:db8::1]:3306"'),
        ('"web"', 'check = "smtp"', '"smtp://{web}"'),
        ('"web"', 'protocol = "TCP"\nport = 9000', '"tcp://{web}:9000"'),
        ('{ address = "web1", port = 443 }', "", '"https://{web1}:443/"'),
        ('"web.web1"', "", '"web1"'),
        ('"servers.web"', "", '"web"'),
        ('"servers.web.web1.v6"', "", '"web1.ipv6"'),
        ('"web:ipv4"', "", '"web.ipv4"'),
        ('"web*"', "", '"web"'),
        ('{ address = "sp*", priority = 1 }', "", '"spare"'),
        ('"web1, web2"', "", '"web1", "web2"'),
        ('"web1 192.0.2.7"', "", '"web1", "192.0.2.7"'),
        ('"web"', 'record = "A"', '"web.ipv4"'),
        ('"web"', 'record = "AAAA"', '"web.ipv6"'),
    ],
)
def test_error_shows_endpoints_that_load(loader, endpoints, keys, suggestion):
    problems = loader.problems(f"{SERVERS}{LB}endpoints = [{endpoints}]\n{keys}")
    assert problems
    assert all(suggestion in problem for problem in problems), problems
    assert loader.problems(f"{SERVERS}{LB}endpoints = [{suggestion}]") == []


@pytest.mark.parametrize(
    ("lines", "advice"),
    [
        (f'{LB}servers = ["web"]', "endpoints = [...]"),
        ('[lb.www.example.org]\nservers = ["web"]', 'write [lb."www.example.org"]'),
        (f'{LB}endpoints = ["http://{{servers.web}}/"]', "write {web}"),
        (f'{LB}endpoints = ["web"]\nfallback = ["{{other.spare}}"]', "write {spare}"),
        (f'{LB}endpoints = ["web"]\ncheck = "/health"', 'set path = "/health"'),
        ('web3.example.org = ["192.0.2.3"]', "even in quotes: write web3 = [...]"),
        ('www.example.org = ["web"]', 'write "www.example.org" = [...]'),
        ('web3 = ["192.0.2.3 backup"]', '{ address = "192.0.2.3", priority = 1 }'),
        ('[servers.eu.example.org]\nweb3 = ["192.0.2.3"]', "a group's name cannot contain dots"),
        ('[lb]\ncheck = "smtp"', '"smtp://192.0.2.1"'),
        ('web3 = { port = 3000, address = "192.0.2.3" }', '"http://192.0.2.3:3000/"'),
        ('web3 = { backup = true, address = "192.0.2.3" }', '"192.0.2.3", priority = 1'),
        ("backup = true", "priority = 1"),
        ("[lb]\nbackup = true", "priority = 1"),
    ],
)
def test_error_shows_what_to_write(loader, lines, advice):
    assert advice in loader.problems(SERVERS + lines)[-1]


@pytest.mark.parametrize("table", ["", "[lb]", f'{LB}endpoints = ["web"]'])
def test_error_for_port_explains_both_meanings(loader, table):
    [problem] = loader.problems(f"{SERVERS}{table}\nport = 3000")
    assert ':3000/"' in problem
    assert "metrics" in problem


def test_name_with_a_foreign_key_does_not_start_without_it(loader):
    loader.file.write_text(f'{SERVERS}{LB}endpoints = ["web"]\nport = 3000')
    config = load_config(["-cfg", str(loader.file), *MINIMAL_ARGV], {}, is_startup=True)
    [lb] = config.loadbalancers
    assert ":3000/" in lb.fault
    assert not lb.endpoints


@pytest.mark.parametrize("key", ["standby", "check", "port", "servers"])
def test_advice_does_not_repeat_a_url(loader, key):
    [problem] = loader.problems(f'{SERVERS}{LB}endpoints = ["web"]\n{key} = "http://a/?s3cret"')
    assert "s3cret" not in problem


@pytest.mark.parametrize(
    "endpoint",
    ["backup", "{backup}", "servers.ipv4", "db:db:db:db:db:db:db:db", "exec://{db}/bin/ls backup"],
)
def test_valid_endpoint_that_resembles_a_mistake_still_loads(loader, endpoint):
    servers = '[servers.servers]\nbackup = ["192.0.2.1"]\ndb = ["192.0.2.2"]\n'
    assert loader.problems(f'{servers}{LB}endpoints = ["{endpoint}"]') == []


@pytest.mark.parametrize(
    "endpoints",
    [
        '"web.ipv4", { address = "web2", priority = 1 }',
        '"192.0.2.7", "web", { address = "web2", priority = 1 }',
        '"web", { address = "web2", priority = 1 }, "spare"',
        '"app", { address = "app2", priority = 1 }',
    ],
)
def test_standby_advice_omits_an_example_that_would_change_the_endpoints(loader, endpoints):
    apps = "".join(f'app{n} = ["198.51.100.{n}"]\n' for n in range(1, 13))
    [problem] = loader.problems(f"{SERVERS}[servers.app]\n{apps}{LB}endpoints = [{endpoints}]")
    assert problem.endswith("list the group's servers one by one instead of the group")


@pytest.mark.parametrize(
    ("entry", "url"),
    [
        ("web:8443/up", "https://{web}:8443/up"),
        ("web:25", "smtp://{web}:25"),
        ("web:25/up", "http://{web}:25/up"),
        ("192.0.2.7:443", "https://192.0.2.7:443/"),
        ("192.0.2.7:5432", "postgres://192.0.2.7:5432"),
    ],
)
def test_advice_for_a_port_has_its_usual_protocol(loader, entry, url):
    [problem] = loader.problems(f'{SERVERS}{LB}endpoints = ["{entry}"]')
    assert problem.endswith(url)
    assert loader.problems(f'{SERVERS}{LB}endpoints = ["{url}"]') == []


@pytest.mark.parametrize("key", ['aliases = ["example.org"]', 'ServerAlias = "example.org"'])
def test_advice_for_an_alias_is_a_line_that_loads(loader, key):
    table = f'{SERVERS}{LB}endpoints = ["web", {STANDBY}]'
    [problem] = loader.problems(f"{table}\n{key}")
    line = problem.partition("below a header [lb], write ")[2]
    assert line == f'"example.org" = ["web", {STANDBY}]'
    assert loader.problems(f"{table}\n[lb]\n{line}") == []


@pytest.mark.parametrize("first", ['"192.0.2.7"', '"web"', '"tcp://[2001:db8::7]:80"'])
@pytest.mark.parametrize(
    "host_entry",
    [
        '"b.cdn.example"',
        '{ address = "b.cdn.example", priority = 1 }',
        '{ monitor = "https://b.cdn.example/", address = "b.cdn.example" }',
        '{ monitor = "https://b.cdn.example/", target = "b.cdn.example" }',
    ],
)
def test_host_name_beside_an_address_gets_no_advice_to_use_a_cname(loader, first, host_entry):
    [problem] = loader.problems(f"{SERVERS}{LB}endpoints = [{first}, {host_entry}]")
    assert 'record = "CNAME"' not in problem
    assert "addresses" in problem
    assert loader.problems(f'{SERVERS}{LB}endpoints = [{first}, "https://b.cdn.example/"]') == []


@pytest.mark.parametrize(
    ("entry", "advice"),
    [
        ('"192.0.2.1:8443"', "or https://192.0.2.1:8443/health. For an HTTP check of this port"),
        ('"[2001:db8::1]:443"', "or https://[2001:db8::1]:443/health"),
        (
            '{ address = "192.0.2.9:8443", priority = 1 }',
            'write { monitor = "https://192.0.2.9:8443/health", priority = 1 }',
        ),
    ],
)
def test_advice_for_an_address_with_a_port_keeps_the_path(loader, entry, advice):
    (problem,) = loader.problems(f'[lb."www.example.org"]\nendpoints = [{entry}]\npath = "/health"')
    assert advice in problem
