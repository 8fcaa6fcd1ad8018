"""Which checks send the load balancer's name, or the steered name, without ``host-header``."""

import pytest

from dnslb.config.tables import loadbalancers
from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.discovery.file_sd.targets import parse_targets
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.balancers.paced_urls import with_paced_urls
from dnslb.model.votes.health import UP
from dnslb.sources.receiver.codec import WireMonitors
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

WWW = "www.example.org"
LB = f'[lb."{WWW}"]\n'
URL = "http://192.0.2.1/ready"
TARGETS = "/etc/targets.json"
SERVERS = f'[servers.web]\nweb1 = ["{URL}"]\n'
POOL = f'[steer."{WWW}"]\npools = ["a.example.org"]\n[lb."a.example.org"]\n'


def hosts(loader: ConfigLoader, toml: str | None, *flags: str) -> list[str | None]:
    lbs = loader.load(toml, (*MINIMAL_ARGV, *flags)).loadbalancers
    templates = (template for lb in lbs for source in lb.sources for template in source.patterns)
    endpoints = (*(endpoint for lb in lbs for endpoint in lb.written_endpoints), *templates)
    return [endpoint.monitor.host_header for endpoint in endpoints]


def running_checks(loader, toml, target):
    lbs = with_discovered_endpoints(loader.load(toml).loadbalancers, {TARGETS: (target,)})
    return {endpoint.monitor for lb in with_paced_urls(lbs, {}) for endpoint in lb.endpoints}


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("http://192.0.2.1/", WWW),
        ("http://192.0.2.1:80/healthz", WWW),
        ("https://[2001:db8::1]/ready", WWW),
        ("http://192.0.2.1:80", None),
        ("http://192.0.2.1:8080/ready", None),
        ("http://web.example.net/ready", None),
        ("tls://192.0.2.1:443", None),
    ],
)
def test_url_with_an_address_a_web_port_and_a_path_sends_the_name(
    loader: ConfigLoader, url: str, host: str | None
) -> None:
    assert hosts(loader, f'{LB}endpoints = ["{url}"]') == [host]


def test_wildcard_sends_a_name_that_it_covers(loader: ConfigLoader) -> None:
    assert hosts(loader, f'[lb]\n"*.example.org" = ["{URL}"]') == [WWW]


def test_host_header_replaces_the_name(loader: ConfigLoader) -> None:
    (lb,) = loader.load(f'{LB}endpoints = ["{URL}"]\nhost-header = "x.example"').loadbalancers
    monitor = lb.endpoints[0].monitor
    assert (monitor.host_header, monitor.has_default_host) == ("x.example", False)


def test_empty_host_header_affects_only_urls(loader: ConfigLoader) -> None:
    assert hosts(loader, f'{LB}endpoints = ["192.0.2.1", "{URL}"]\nhost-header = ""') == [WWW, None]


@pytest.mark.parametrize(
    ("entry", "host"),
    [
        ('"web"', None),
        ('"web1.ipv4"', None),
        ('{ address = "web1", priority = 1 }', None),
        ('"http://{web}/health"', WWW),
    ],
)
def test_check_of_a_server_sends_no_name(
    loader: ConfigLoader, entry: str, host: str | None
) -> None:
    assert hosts(loader, f"{SERVERS}{LB}endpoints = [{entry}]") == [host]


def test_url_that_a_server_already_has_is_listed_twice(loader: ConfigLoader) -> None:
    entry = '{ monitor = "http://192.0.2.1:80/ready", priority = 1 }'
    (problem,) = loader.problems(f'{SERVERS}{LB}endpoints = ["web", {entry}]')
    assert problem.endswith("http://192.0.2.1:80/ready is listed twice")


def test_go_formats_send_no_name(loader: ConfigLoader) -> None:
    assert hosts(loader, None, "--lb", f"{WWW}={URL}") == [None]
    etcd_flags = ("--etcd", "http://127.0.0.1:2379", "--agent", "one")
    assert hosts(loader, f'{LB}endpoints = ["{URL}"]', *etcd_flags) == [None]


def test_go_agents_keep_checking_healthz(loader: ConfigLoader) -> None:
    toml = "[lb]\n" + "".join(f'"{n}.example.org" = ["http://192.0.2.1/healthz"]\n' for n in "ab")
    wire = WireMonitors(MonitorList.of(loader.load(toml).loadbalancers))
    assert wire.legacy_body.count(b'"http://192.0.2.1:80"') == 2
    status = b'{"IP": "192.0.2.1", "Port": 80, "Healthy": true}'
    matched = wire.match(b"[%b,%b]" % (status, status), is_rich=False, trust_position=False)
    assert list(matched.votes) == [UP, UP]


@pytest.mark.parametrize("key", [f'endpoints = ["{URL}"]', f'endpoints-from = "{TARGETS}"'])
@pytest.mark.parametrize(
    ("name_count", "interval_s", "kind", "actual_interval_s"),
    [(10, 2, "url", 2), (11, 2, "paced-url", 20), (11, 300, "paced-url", 300)],
)
def test_url_of_many_names_sends_each_name_but_not_at_a_short_interval(
    loader, key, name_count, interval_s, kind, actual_interval_s
):
    names = [f"s{n}.example.org" for n in range(name_count)]
    lines = "".join(f'"{name}" = {{ {key}, interval = {interval_s} }}\n' for name in names)

    monitors = running_checks(loader, f"[lb]\n{lines}", Target("192.0.2.1", 80, "http", "/ready"))

    assert sorted(monitor.host_header for monitor in monitors) == sorted(names)
    assert {(m.kind, m.interval_s) for m in monitors} == {(kind, actual_interval_s)}


@pytest.mark.parametrize(("port", "setting"), [(8080, "ttl = 30"), (80, 'host-header = ""')])
def test_url_of_many_names_that_sends_no_name_keeps_its_interval(loader, port, setting):
    table = f'{{ endpoints-from = "{TARGETS}", interval = 2, {setting} }}'
    lines = "".join(f'"s{n}.example.org" = {table}\n' for n in range(11))

    monitors = running_checks(loader, f"[lb]\n{lines}", Target("192.0.2.1", port, "http", "/ready"))

    assert [(m.host_header, m.interval_s) for m in monitors] == [(None, 2)]


@pytest.mark.parametrize(
    ("target", "host"),
    [
        (Target("192.0.2.1", 443, "https", "/"), WWW),
        (Target("192.0.2.1", 8080, "http", "/"), None),
        (Target("192.0.2.1", 80, "http"), None),
        (Target("192.0.2.1", 80, "tcp"), None),
        (Target("192.0.2.1", 80, "http", "/", "web.example.net"), "web.example.net"),
    ],
)
def test_url_in_a_targets_file_follows_the_same_rule(
    loader: ConfigLoader, target: Target, host: str | None
) -> None:
    lbs = loader.load(f'{LB}endpoints-from = "/etc/targets.json"').loadbalancers
    (lb,) = with_discovered_endpoints(lbs, {"/etc/targets.json": (target,)})
    monitor = lb.endpoints[0].monitor
    assert (monitor.host_header, monitor.has_default_host) == (host, host == WWW)


@pytest.mark.parametrize(
    "settings",
    [
        'endpoints = ["192.0.2.1"]',
        f'endpoints = ["{URL}"]',
        'record = "CNAME"\nendpoints = ["https://a.example.net/"]',
    ],
)
def test_pool_requests_the_steered_name(loader: ConfigLoader, settings: str) -> None:
    assert hosts(loader, POOL + settings) == [WWW]
    assert loader.load(POOL + settings).steered_names[0].warnings == ()
    assert hosts(loader, f'{POOL}{settings}\nhost-header = "x.example"') == ["x.example"]


def test_tls_check_of_a_cname_pool_verifies_the_steered_name(loader: ConfigLoader) -> None:
    toml = f'{POOL}record = "CNAME"\nendpoints = ["tls://a.example.net:993"]'
    (lb,) = loader.load(toml).loadbalancers
    assert lb.endpoints[0].monitor.http.server_name == WWW


def other_hosts(loader, entry, name_count, target=None):
    lines = "".join(f'"s{n}.example.org" = {{ {entry} }}\n' for n in range(name_count))
    lbs = loader.load(f"[lb]\n{lines}").loadbalancers
    lbs = with_discovered_endpoints(lbs, dict.fromkeys(lbs[0].places, (target,)))
    return {e.monitor.other_host for lb in lbs for e in lb.endpoints} - {""}


RESOLVED = Target("192.0.2.1", name="web.example.net")
FROM_FILE = f'endpoints-from = "{TARGETS}"'


@pytest.mark.parametrize(
    ("entry", "target", "names_max"),
    [
        ('endpoints = ["http://192.0.2.1:8080/"]', None, 1),
        ('endpoints = ["http://192.0.2.1:8080"]', None, 0),
        ('endpoints = ["http://192.0.2.1:8080/"], host-header = ""', None, 0),
        ('endpoints = ["http://192.0.2.1:8080/"], host-header = "x.example"', None, 0),
        ('endpoints = ["https://web.example.net/"]', RESOLVED, 10),
        ('endpoints = ["https://web.example.net:8443/"]', RESOLVED, 1),
        ('endpoints = ["tcp://web.example.net:80"]', RESOLVED, 0),
        ('endpoints-from = "srv://_http._tcp.example.net"', RESOLVED._replace(port=81), 1),
        ('endpoints-from = "k8s://nodes?check=https:443"', Target("192.0.2.1"), 10),
        ('endpoints-from = "k8s://nodes?check=tcp:80"', Target("192.0.2.1"), 0),
        (FROM_FILE, Target("192.0.2.1", 8080, "http", "/"), 1),
        (FROM_FILE, Target("192.0.2.1", 80, "http", "/", "web.example.net"), 10),
        (FROM_FILE, Target("192.0.2.1", 80, "tcp"), 0),
    ],
)
def test_other_urls_try_the_name_unless_too_many_names_share_them(loader, entry, target, names_max):
    if names_max:
        assert len(other_hosts(loader, entry, names_max, target)) == names_max
    assert other_hosts(loader, entry, names_max + 1, target) == set()


@pytest.mark.parametrize(
    "entry", ['endpoints = ["http://192.0.2.1:8080/", "http://web.example.net/"]', FROM_FILE]
)
def test_trying_the_name_changes_no_stored_digest(loader, monkeypatch, entry):
    config = loader.load(LB + entry)
    monkeypatch.setattr(loadbalancers, "with_other_host", lambda endpoint, _: endpoint)
    former = loader.load(LB + entry)
    assert config.loadbalancers != former.loadbalancers
    assert config.digest == former.digest
    assert load_balancer_digests(*config.loadbalancers) == load_balancer_digests(
        *former.loadbalancers
    )


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        ("192.0.2.1:80", {"tcp://192.0.2.1:80", "http://192.0.2.1:80/"}),
        ("192.0.2.1:443", {"tcp://192.0.2.1:443", "https://192.0.2.1:443/"}),
        ("192.0.2.1:8080", {"tcp://192.0.2.1:8080"}),
        ("tcp://192.0.2.1:80", {"tcp://192.0.2.1:80"}),
    ],
)
def test_discovered_web_port_keeps_its_port_check_and_gets_a_website_check(loader, text, urls):
    (listed,) = parse_targets(TARGETS, f'[{{"targets": ["{text}"]}}]')
    assert {m.url for m in running_checks(loader, LB + FROM_FILE, listed.target)} == urls
