"""The three forms of a load balancer's configuration, and each error with its location."""

from typing import Any

import pytest
import trustme

from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems, describe_value
from dnslb.config.tables import endpoint_limit
from dnslb.config.tables.table_keys import (
    LB_KEYS,
    AutoCheckKeys,
    CheckKeys,
    ClientCertificateKeys,
    HttpCheckKeys,
    ProxyProtocolKeys,
    RequestKeys,
    TcpKeys,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import detection_checks, template_endpoint
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.checks.monitor import Monitor
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

LB = '[lb."www.example.org"]\n'
ONE_ENDPOINT_TOML = 'endpoints = ["tcp://192.0.2.1:80"]\n'
TTL = 'whole seconds from 1 to 86400, such as 60, "30s" or "5m"'
ERROR_PREFIX = 'dnslb.toml:3: lb."www.example.org".'


def make_endpoint(url: str, address: str | None = None, priority: int = 0) -> EndpointSpec:
    monitor = Monitor.from_url(url)
    return EndpointSpec(monitor, address or monitor.host, priority)


def test_flag_list_and_table_forms_are_equivalent(loader: ConfigLoader) -> None:
    expected_lb = LoadBalancer(
        "www.example.org",
        (make_endpoint("http://192.0.2.1:80"), make_endpoint("tcp://[2001:db8::1]:443")),
        Policy(returns_at_once=True, keeps_ttl=True),
        has_own_interval=False,
    )
    urls_toml = '["http://192.0.2.1:80", "tcp://[2001:db8:0::1]:443"]'
    flag_value = "www.example.org=http://192.0.2.1:80,tcp://[2001:db8:0::1]:443"
    for config in (
        loader.load(f'[lb]\n"www.example.org" = {urls_toml}'),
        loader.load(f'[lb."WWW.example.org."]\nendpoints = {urls_toml}'),
        loader.load(argv=[*MINIMAL_ARGV, "-lb", flag_value]),
        loader.load(environ={"LB": flag_value}),
    ):
        assert config.loadbalancers == (expected_lb,)


def test_bare_address_gets_an_auto_detected_check(loader: ConfigLoader) -> None:
    servers = [template_endpoint("www.example.org", ip) for ip in ("192.0.2.1", "2001:db8::1")]
    expected_lb = LoadBalancer(
        "www.example.org",
        detection_checks(servers),
        Policy(returns_at_once=True, keeps_ttl=True),
        visits=checks_before_detection(servers),
        has_own_interval=False,
    )
    bare_addresses_toml = '["192.0.2.1", "[2001:DB8::1]"]'
    mixed_endpoints_toml = '[{ address = "192.0.2.1" }, "2001:db8::1"]'
    for config in (
        loader.load(f'[lb]\n"www.example.org" = {bare_addresses_toml}'),
        loader.load('[lb]\n"www.example.org" = "192.0.2.1,2001:db8::1"'),
        loader.load(f"{LB}endpoints = {mixed_endpoints_toml}"),
        loader.load(argv=[*MINIMAL_ARGV, "-lb", "www.example.org=192.0.2.1,2001:db8::1"]),
    ):
        assert config.loadbalancers == (expected_lb,)


def test_bare_address_accepts_options_and_mixes_with_other_endpoints(loader: ConfigLoader) -> None:
    toml = (
        f'{LB}endpoints = [{{ address = "192.0.2.1", priority = 2 }}, "tcp://192.0.2.2:25"]\n'
        'interval = "5s"\nexpect = [200, 204]\nsite = "fra"\n'
    )
    config = loader.load(toml)
    (lb,) = config.loadbalancers
    (server,) = lb.auto_checks.servers
    assert (server.priority, server.site) == (2, "fra")
    assert (server.monitor.interval_s, server.monitor.expect) == (5.0, (200, 204))
    assert lb.addresses == ("192.0.2.1", "192.0.2.2")
    assert "timeout" not in "".join(config.warnings)
    (problem,) = loader.problems(toml.replace("tcp://192.0.2.2:25", "192.0.2.1"))
    assert problem.endswith("192.0.2.1 is listed twice")
    other_config = loader.load(toml.replace("204", "205"))
    assert other_config.digest != config.digest


@pytest.mark.parametrize(
    ("url", "expected_id"),
    [
        ("smtp://192.0.2.1", "tcp://192.0.2.1:25"),
        ("SSH://[2001:db8::1]", "tcp://[2001:db8::1]:22"),
        ("postgresql://192.0.2.1:6432", "tcp://192.0.2.1:6432"),
    ],
)
def test_well_known_protocols_become_tcp_checks_on_their_default_port(
    loader: ConfigLoader, url: str, expected_id: str
) -> None:
    (lb,) = loader.load(f'{LB}endpoints = ["{url}"]').loadbalancers
    assert [endpoint.id for endpoint in lb.endpoints] == [expected_id]


def test_host_names_files_and_srv_records_become_discovery_sources(loader: ConfigLoader) -> None:
    toml = (
        f'{LB}endpoints = ["https://LB.example", "http://lb.example:81", "tcp://192.0.2.9:1",'
        ' "exec://lb.example/bin/true {host}"]\n'
        'endpoints-from = ["/etc/web.json", "srv://_https._tcp.a.example/up"]\nsite = "fra"\n'
    )
    (lb,) = loader.load(toml).loadbalancers
    assert [endpoint.address for endpoint in lb.endpoints] == ["192.0.2.9"]
    targets_by_source = {
        "lb.example": (Target("192.0.2.1", name="lb.example"),),
        "/etc/web.json": (Target("192.0.2.2", 82, "http", "/x"), Target("192.0.2.3", 83, "tcp")),
        "srv://_https._tcp.a.example": (Target("192.0.2.4", 84, name="b.example"),),
    }
    (merged_lb,) = with_discovered_endpoints((lb,), targets_by_source)
    assert {(e.label, e.monitor.host_header, e.site) for e in merged_lb.found} == {
        ("https://192.0.2.1:443", "lb.example", "fra"),
        ("http://192.0.2.1:81", "lb.example:81", "fra"),
        ("exec://192.0.2.1/bin/true {host}", None, "fra"),
        ("http://192.0.2.2:82/x", None, "fra"),
        ("tcp://192.0.2.3:83", None, "fra"),
        ("https://192.0.2.4:84/up", "b.example:84", "fra"),
    }


@pytest.mark.parametrize(
    ("value_toml", "message"),
    [
        ('"web.json"', "expected the absolute path of a file"),
        ("[]", "found an empty list"),
        ('["/a", "/a"]', "a discovery source is listed twice"),
        ('"srv://a..b"', "is not a valid DNS name"),
        ("7", "found 7"),
    ],
)
def test_invalid_endpoints_from_gives_one_error(
    loader: ConfigLoader, value_toml: str, message: str
) -> None:
    (problem,) = loader.problems(f"{LB}endpoints-from = {value_toml}")
    assert "endpoints-from" in problem
    assert message in problem


def test_name_cannot_be_its_own_endpoint(loader: ConfigLoader) -> None:
    (problem,) = loader.problems(f'{LB}endpoints = ["https://www.example.org"]')
    assert "www.example.org cannot be its own endpoint" in problem


@pytest.mark.parametrize(
    ("spelling", "expected_url"),
    [
        ('"HTTP://192.0.2.1:80"', "http://192.0.2.1:80"),
        ('" https://192.0.2.1/ready\t"', "https://192.0.2.1:443/ready"),
        ('"http://[2001:DB8:0::1]"', "http://[2001:db8::1]:80"),
        ('{ monitor = "Tcp://192.0.2.1:1", address = " [2001:DB8::1]" }', "tcp://192.0.2.1:1"),
    ],
)
def test_alternative_endpoint_spellings_are_normalized(
    loader: ConfigLoader, spelling: str, expected_url: str
) -> None:
    toml = f'{LB}endpoints = [{spelling}]\nhost-header = "x"\nfallback = ["[2001:DB8::1]"]'
    (lb,) = loader.load(toml).loadbalancers
    (endpoint,) = lb.endpoints
    is_http = expected_url.startswith("http")
    assert endpoint.monitor == Monitor.from_url(expected_url, host_header="x" if is_http else None)
    assert endpoint.address == (endpoint.monitor.host if is_http else "2001:db8::1")
    assert lb.policy.fallback == ("2001:db8::1",)


def test_whitespace_in_the_lb_flag_is_accepted(loader: ConfigLoader) -> None:
    flag_value = " a.example = HTTP://192.0.2.1, tcp://192.0.2.2:1 b.example=tcp://192.0.2.3:1"
    config = loader.load(argv=[*MINIMAL_ARGV, "-lb", flag_value])
    assert {lb.name: [e.label for e in lb.endpoints] for lb in config.loadbalancers} == {
        "a.example": ["http://192.0.2.1:80", "tcp://192.0.2.2:1"],
        "b.example": ["tcp://192.0.2.3:1"],
    }


def test_load_balancers_keep_their_file_order(loader: ConfigLoader) -> None:
    config = loader.load(
        '[lb]\n"b.example" = ["tcp://192.0.2.1:1"]\n[lb."a.example"]\n' + ONE_ENDPOINT_TOML
    )
    assert [lb.name for lb in config.loadbalancers] == ["b.example", "a.example"]


def test_international_names_are_converted_to_punycode(loader: ConfigLoader) -> None:
    toml = """
        [lb."www.straße.example"]
        endpoints = ["http://192.0.2.1:80"]
        host-header = "straße.example:81"
        [lb."www.strasse.example"]
        endpoints = ["http://192.0.2.1:80"]
    """
    punycode_lb, ascii_lb = loader.load(toml).loadbalancers
    assert punycode_lb.name == "www.xn--strae-oqa.example"
    assert punycode_lb.endpoints[0].monitor.host_header == "xn--strae-oqa.example:81"
    assert ascii_lb.name == "www.strasse.example"


def test_every_option_reaches_the_load_balancer_model(loader: ConfigLoader) -> None:
    toml = """
        [lb."www.example.org"]
        endpoints = [
            "https://192.0.2.1:443/a,b",
            { monitor = "tcp://10.1.0.2:8081", address = "2001:DB8::2", priority = 7, site = "B" },
        ]
        site = "fra"
        ttl = 30
        interval = "500ms"
        timeout = 0.25
        host-header = "api.example.org"
        expect = [200, 204]
        rise = 3
        fall = 4
        hold = false
        up-after = "1m"
        down-after = 5
        when-all-down = "fallback"
        fallback = ["192.0.2.9"]
        min-published = 2
        max-withdraw = "40%"
    """
    (lb,) = loader.load(toml).loadbalancers
    check_options = {"interval_s": 0.5, "timeout_s": 0.25, "rise": 3, "fall": 4, "hold": False}
    https_monitor = Monitor.from_url(
        "https://192.0.2.1:443/a,b",
        host_header="api.example.org",
        expect=(200, 204),
        **check_options,
    )
    tcp_monitor = Monitor.from_url("tcp://10.1.0.2:8081", **check_options)
    assert lb.endpoints == (
        EndpointSpec(https_monitor, "192.0.2.1", site="fra"),
        EndpointSpec(tcp_monitor, "2001:db8::2", 7, "b"),
    )
    assert lb.policy == Policy(30, 60, 5, "fallback", ("192.0.2.9",), 2, 0.4)


@pytest.mark.parametrize(
    ("value_toml", "expected_version"), [("true", "v2"), ('"v1"', "v1"), ("false", "")]
)
def test_proxy_protocol_applies_to_every_check_over_tcp(loader, value_toml, expected_version):
    schemes = ("tcp", "http", "https", "tls", "redis", "smtp", "dns")
    urls = [f"{scheme}://192.0.2.{i}:81" for i, scheme in enumerate(schemes, 1)]
    toml = f"endpoints = {[*urls, '192.0.2.99']}\nproxy-protocol = {value_toml}"
    (lb,) = loader.load(LB + toml).loadbalancers
    versions = [endpoint.monitor.proxy_protocol for endpoint in lb.endpoints]
    assert versions == [*[expected_version] * 6, "", expected_version, expected_version]


def test_client_certificate_applies_to_https_and_tls_checks(loader, tmp_path):
    pem_path = tmp_path / "client.pem"
    trustme.CA().issue_cert("a.example").private_key_and_cert_chain_pem.write_to_path(pem_path)
    urls = ["https://192.0.2.1", "tls://192.0.2.2:443", "tcp://192.0.2.3:443"]
    (lb,) = loader.load(f'{LB}endpoints = {urls}\nclient-crt = "{pem_path}"').loadbalancers
    cert_and_key_paths = (str(pem_path), str(pem_path))
    assert [endpoint.monitor.client_certificate for endpoint in lb.endpoints] == [
        cert_and_key_paths,
        cert_and_key_paths,
        None,
    ]


def test_http_options_are_not_applied_to_tcp_checks(loader: ConfigLoader) -> None:
    toml = 'endpoints = ["tcp://192.0.2.1:80", "http://192.0.2.2:80"]\nhost-header = "x"'
    (lb,) = loader.load(LB + toml).loadbalancers
    assert lb.endpoints[0].monitor == Monitor.from_url("tcp://192.0.2.1:80")
    assert lb.endpoints[1].monitor.host_header == "x"


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        ('"ttl"= "soon"', f"ttl: expected {TTL}, found 'soon'"),
        ("ttl = true", f"ttl: expected {TTL}, found true"),
        ("ttl = 1.5", f"ttl: expected {TTL}, found 1.5"),
        (
            "expect = [200]",
            (
                "expect: expected pairs of lowest and highest status code, such as [200, 299], or "
                'a list with a range in quotes, such as ["200-299", 401], found [200]'
            ),
        ),
        (
            "expect = [299, 200]",
            "expect: expected pairs of lowest and highest status code, such as [200, 299]",
        ),
        (
            "expect = 204",
            'expect: expected a list of status codes and ranges, such as ["200-299", 503]; for 204',
        ),
        ("expect = [99, 200]", "expect[0]: expected a status code from 100 to 599, or a range"),
        ('host-header = "a b"', "host-header: expected a host name"),
        ("when-all-down = 'panic'", "when-all-down: expected keep, all, fallback or none"),
        ('fallback = ["192.0.2"]', "fallback[0]: expected an IP address or a host name, found"),
        ('fallback = ["::1", "::1"]', "fallback: an address is listed twice"),
        ("min-published = 2", "min-published: 2 exceeds the number of addresses (1)"),
        ('min-published = "150%"', "min-published: expected a percentage from 0% to 100%"),
        ("min-published = 0.5", "min-published: expected a whole number from 0 to 1000, or a"),
        ("max-withdraw = 0.5", "max-withdraw: expected a percentage from 0% to 100%"),
        ("interval = 0", "interval: expected a duration from 100ms to 1h, found 0"),
        ("rise = 0", "rise: expected a whole number from 1 to 100, found 0"),
        ('site = "a b"', "site: invalid site name"),
        ("riese = 2", "riese: unknown load balancer key; did you mean rise?"),
    ],
)
def test_invalid_option_gives_one_error(loader: ConfigLoader, toml: str, message: str) -> None:
    (problem,) = loader.problems(LB + ONE_ENDPOINT_TOML + toml)
    assert problem.startswith(ERROR_PREFIX + message)


@pytest.mark.parametrize(
    "url",
    ["http://me:geheim@192.0.2.1:80/", "tcp://geheim@192.0.2.1:80", "http://me:1/geheim@x:80"],
)
def test_a_login_in_an_endpoint_is_refused_without_repeating_it(
    loader: ConfigLoader, url: str
) -> None:
    (problem,) = loader.problems(f'{LB}endpoints = ["{url}"]')
    assert 'user = "NAME" and password = "file:PATH"' in problem
    assert "geheim" not in problem
    assert "geheim" not in describe_value(url)


def test_a_path_may_have_an_at_sign(loader: ConfigLoader) -> None:
    (lb,) = loader.load(f'{LB}endpoints = ["http://192.0.2.1:80/@up"]').loadbalancers
    assert lb.endpoints[0].monitor.path == "/@up"


def test_min_published_is_a_number_or_a_share(loader: ConfigLoader) -> None:
    def load_min_published(text: str) -> object:
        (lb,) = loader.load(LB + ONE_ENDPOINT_TOML + text).loadbalancers
        return lb.policy.min_published

    assert repr(load_min_published("min-published = 1")) == "1"
    assert repr(load_min_published('min-published = "50%"')) == "0.5"
    assert repr(load_min_published('min-published = "100%"')) == "1.0"


def test_names_share_a_policy_only_if_their_options_are_the_same(loader: ConfigLoader) -> None:
    values_by_label = {"a": "1", "b": '"100%"', "c": "1"}
    tables = (
        f'[lb."{label}.example.org"]\nendpoints = ["192.0.2.1"]\nmin-published = {value}\n'
        for label, value in values_by_label.items()
    )
    first, second, third = (lb.policy for lb in loader.load("".join(tables)).loadbalancers)
    assert first is third
    assert (first.min_share, second.min_share) == (None, 1.0)


@pytest.mark.parametrize(
    ("endpoint_toml", "message"),
    [
        ('""', "invalid endpoint '': expected protocol://address:port"),
        ('"192.0.2.1, 192.0.2.2"', "invalid endpoint '192.0.2.1, 192.0.2.2': quote each address"),
        ('"192.0.2.1 2001:db8::1"', "invalid endpoint '192.0.2.1 2001:db8::1': quote each address"),
        ('"192.0.2.1:80"', "'192.0.2.1:80' has no protocol; write tcp://192.0.2.1:80"),
        (
            '"gopher://192.0.2.1:70"',
            "unknown protocol 'gopher'; use tcp for any TCP service, or one of ",
        ),
        ('"htp://192.0.2.1"', "unknown protocol 'htp'; did you mean http?"),
        ('"http://example.300:80"', "'example.300' is not an IPv4 or IPv6 address"),
        (
            '"http://a..example:80"',
            "'a..example' is not a valid DNS name: it contains two consecutive",
        ),
        ('"http://192.0.2.1:0"', "invalid port 0: must be between 1 and 65535"),
        ('"tcp://192.0.2.1:80/x"', "tcp checks do not support a path"),
        (
            '"http://192.0.2.1:80/a b"',
            "invalid path '/a ...': expected at most 1024 printable ASCII",
        ),
        (f'"http://192.0.2.1:80/{"x" * 4000}"', "an endpoint URL must not exceed 2048 characters"),
        ('"tcp://192.0.2.1"', "'tcp://192.0.2.1' has no port: write tcp://192.0.2.1:PORT"),
        ("5", 'expected an endpoint such as "192.0.2.1" or "tcp://192.0.2.1:443", or a table'),
        ("{}", 'expected monitor = "protocol://address:port", found none'),
        ("{ monitor = 5 }", 'expected monitor = "protocol://address:port", found 5'),
        ('{ monitor = "tcp://192.0.2.1:1", address = 5 }', "expected address to be an IP address"),
        ('{ monitor = "tcp://192.0.2.1:1", address = "x" }', "'x' is not an IPv4 or IPv6 address"),
        ('{ monitor = "tcp://192.0.2.1:1", priority = -1 }', "invalid priority -1: must be"),
        ('{ monitor = "tcp://192.0.2.1:1", priority = true }', "expected priority to be a whole"),
        ('{ monitor = "tcp://192.0.2.1:1", site = 1 }', "expected site to be a site name"),
        ('{ monitor = "tcp://192.0.2.1:1", site = "" }', "invalid site name"),
        ('{ url = "tcp://192.0.2.1:1" }', "unknown endpoint key 'url'; did you mean monitor?"),
        ('{ monitor = "tcp://192.0.2.1:1", prio = 1 }', "unknown endpoint key 'prio'; did you"),
        ('"tcp://192.0.2.9:1"', "tcp://192.0.2.9:1 is listed twice"),
    ],
)
def test_invalid_endpoint_gives_one_error_with_its_index(
    loader: ConfigLoader, endpoint_toml: str, message: str
) -> None:
    toml = f'{LB}endpoints = ["tcp://192.0.2.9:1",\n{endpoint_toml}\n]\n'
    (problem,) = loader.problems(toml)
    assert problem.startswith(f"{ERROR_PREFIX}endpoints[1]: {message}")
    assert len(problem) < 400


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        (LB, 'dnslb.toml:1: lb."www.example.org": has no endpoints; set endpoints or'),
        (LB + "endpoints = []", "dnslb.toml:2: lb."),
        (LB + 'endpoints = "tcp://192.0.2.1:80"', "dnslb.toml:2: lb."),
        ('[lb]\n"x.example" = []', 'dnslb.toml:2: lb."x.example": expected a list of endpoints'),
        (
            '[lb]\n"a b" = ["tcp://192.0.2.1:1"]',
            "dnslb.toml:2: lb.\"a b\": 'a b' is not a valid DNS name",
        ),
        ('[lb]\n"" = ["tcp://192.0.2.1:1"]', 'dnslb.toml:2: lb."": expected a DNS name'),
        (f'[lb]\n{"x" * 2000} = ["tcp://192.0.2.1:1"]', "dnslb.toml:2: lb.xxx"),
        ('[lb]\n"_dnslb.example" = ["tcp://192.0.2.1:1"]', 'dnslb.toml:2: lb."_dnslb.example": _d'),
        (
            LB + ONE_ENDPOINT_TOML + "when-all-down = 'fallback'",
            'dnslb.toml:1: lb."www.example.org": when-all-d',
        ),
    ],
)
def test_invalid_load_balancer_gives_one_error(
    loader: ConfigLoader, toml: str, message: str
) -> None:
    (problem,) = loader.problems(toml)
    assert problem.startswith(message)


@pytest.mark.parametrize(
    ("toml", "advice"),
    [
        ('[lb]\nwww.example.org = ["tcp://192.0.2.1:1"]', '"www.example.org" = [...]'),
        (
            '[lb]\n[lb.www.example.org]\nttl = 5\nendpoints = ["tcp://192.0.2.1:1"]',
            '[lb."www.example.org"]',
        ),
    ],
)
def test_unquoted_dotted_name_gets_quoting_advice(
    loader: ConfigLoader, toml: str, advice: str
) -> None:
    (problem,) = loader.problems(toml)
    assert problem == (
        "dnslb.toml:2: lb.www.example.org: a name that contains dots must be quoted: "
        f"write {advice}"
    )


@pytest.mark.parametrize(
    ("depth", "expected_message"),
    [
        (15, "must be quoted"),
        (16, "more than 16 parts"),
        (3000, "more than 16 parts"),
    ],
)
def test_deeply_nested_tables_are_reported(
    loader: ConfigLoader, depth: int, expected_message: str
) -> None:
    toml = "[lb]\n" + "x." * depth + "y = []"
    assert expected_message in loader.problems(toml)[0]


def test_invalid_name_does_not_hide_other_errors(loader: ConfigLoader) -> None:
    toml = '[lb."a b"]\nendpoints = ["x"]\nttl = 0\n'
    assert len(loader.problems(toml)) == 3


@pytest.mark.parametrize(
    "duplicate_toml", ['"X.example." = ["tcp://192.0.2.2:1"]', '[lb."x.EXAMPLE"]\nendpoints = []']
)
def test_same_name_in_two_spellings_is_a_duplicate(
    loader: ConfigLoader, duplicate_toml: str
) -> None:
    problems = loader.problems(f'[lb]\n"x.example" = ["tcp://192.0.2.1:1"]\n{duplicate_toml}')
    assert problems[0].endswith(
        'load balancer x.example is configured twice; first defined at dnslb.toml:2: lb."x.example"'
    )


@pytest.mark.parametrize("text", ["", "x", "x.example", "x.example=", "http://192.0.2.1:80"])
def test_malformed_lb_flag_is_rejected(loader: ConfigLoader, text: str) -> None:
    (problem,) = loader.problems(argv=[*MINIMAL_ARGV, f"-lb={text}"])
    assert problem.startswith("--lb: expected ")


def test_errors_in_lb_flags_name_the_load_balancer(loader: ConfigLoader) -> None:
    argv = [*MINIMAL_ARGV, "-lb=x.example=tcp://192.0.2.1", "-lb=y.example=none://192.0.2.1:1"]
    problems = loader.problems(
        argv=[*argv, "-lb=Y.example=none://192.0.2.2:1", "-lb=\x1b=tcp://::1"]
    )
    assert [problem.partition(": ")[0] for problem in problems] == [
        '--lb "x.example"',
        '--lb "Y.example"',
        '--lb "\\u001b"',
        '--lb "\\u001b"',
    ]


@pytest.mark.parametrize("text", ["192.0.2.300", "192.0.2.0/24"])
def test_malformed_address_error_allows_for_a_bare_address(loader: ConfigLoader, text: str) -> None:
    (problem,) = loader.problems(f'[lb]\n"a.example" = ["{text}"]')
    assert f"invalid endpoint '{text}': expected one IP address" in problem


def test_invalid_name_causes_no_error_about_the_host_header(loader: ConfigLoader) -> None:
    (problem,) = loader.problems('[lb]\n"a..example" = ["192.0.2.1"]')
    assert "host-header" not in problem


def test_lb_flags_replace_all_load_balancers_of_the_file(loader: ConfigLoader) -> None:
    argv = [*MINIMAL_ARGV, "-lb", "y.example=tcp://192.0.2.1:1"]
    toml = '\n[lb]\n"x.example" = ["tcp://192.0.2.2:1"]'
    assert [lb.name for lb in loader.load(toml, argv).loadbalancers] == ["y.example"]
    assert "--lb: replaces all load balancers in dnslb.toml" in loader.warnings(toml, argv)
    assert len(loader.problems('[lb]\n"x.example" = ["x"]', argv)) == 1


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        ("timeout = 2", "timeout: the timeout (2s) is longer than the interval (1s), so an"),
        ("interval = 0.5", "interval: the timeout (1s) is longer than the interval (500ms)"),
        ('fallback = ["::1"]', 'fallback: has no effect while when-all-down is "keep"'),
        ('host-header = "x"', "host-header: has no effect without an HTTP check"),
        ("expect = [200, 200]", "expect: has no effect without an HTTP check"),
    ],
)
def test_questionable_options_give_warnings(loader: ConfigLoader, toml: str, message: str) -> None:
    warnings = loader.warnings(LB + ONE_ENDPOINT_TOML + toml)
    assert [text for text in warnings if text.startswith(ERROR_PREFIX + message)]


def test_total_number_of_endpoints_is_limited(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 100)

    def lb_table_toml(lb_count: int) -> str:
        lb_lines = (f'"x{i}.example" = ["tcp://192.0.2.1:1"]' for i in range(lb_count))
        return "[lb]\n" + "\n".join(lb_lines)

    assert loader.load(lb_table_toml(100)).endpoints_total == 100
    assert loader.problems(lb_table_toml(102)) == ["more than 100 endpoints are configured"]


@pytest.mark.parametrize("value_template", ["[{}]", "{{ endpoints = [{}] }}", "{}"])
def test_file_with_too_many_endpoints_is_refused_before_any_is_parsed(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch, value_template: str
) -> None:
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 2)
    value_toml = value_template.format('"invalid://192.0.2.1:1"')
    toml = "[lb]\n" + "".join(f'"x{i}.example" = {value_toml}\n' for i in range(3))
    assert loader.problems(toml) == ["more than 2 endpoints are configured"]


@pytest.mark.parametrize("is_startup", [False, True])
def test_flags_after_the_endpoint_limit_are_not_parsed(
    monkeypatch: pytest.MonkeyPatch, is_startup: bool
) -> None:
    monkeypatch.setattr(endpoint_limit, "ENDPOINTS_MAX", 2)
    flags = [f"--lb=x{i}.example=tcp://192.0.2.1:1" for i in range(3)]
    with pytest.raises(ConfigProblems) as exc_info:
        load_config(["--election=singleton", *flags, "--lb=invalid"], {}, is_startup=is_startup)
    assert str(exc_info.value) == "more than 2 endpoints are configured"


BOUNDARY_INTEGERS = [0, 1, 2, 59, 60, 61, 99, 100, 101, 1000, 1001, 3600, 3601, 86400, 86401]
BOUNDARY_DURATIONS_S = [0.0, 0.009, 0.01, 0.099, 0.1, *map(float, BOUNDARY_INTEGERS)]


@pytest.mark.parametrize(
    "key",
    sorted(
        key
        for key, option in LB_KEYS.items()
        if option.owner
        not in (RequestKeys, AutoCheckKeys, ClientCertificateKeys, ProxyProtocolKeys)
        and key not in ("dead-codes", "expect", "fallback", "hold", "host-header", "role", "site")
        and key not in ("proxied", "labels", "alerts")
    ),
)
def test_option_bounds_match_those_of_the_model(key: str) -> None:
    """The table and the model accept exactly the same values."""
    samples: list[tuple[str, object]] = [(str(n), n) for n in BOUNDARY_INTEGERS]
    if LB_KEYS[key].kind.placeholder == "D":
        samples = [(f"{s:.3f}", s) for s in BOUNDARY_DURATIONS_S]
    elif key in ("when-all-down", "failback"):
        samples = [
            (choice, choice) for choice in ("keep", "all", "none", "auto", "manual", "panic", "")
        ]
    elif key == "record":
        samples = [(record_type, record_type) for record_type in ("address", "CNAME", "MX", "")]
    elif LB_KEYS[key].owner is TcpKeys:
        samples = [(text, text) for text in ("x" * 1000, "x" * 1001)]
    elif key == "max-withdraw":
        samples = [("0%", 0.0), ("50%", 0.5), ("100%", 1.0), ("100.5%", 1.005)]
    acceptance_by_text = {
        text: (table_accepts(key, text), model_accepts(key, v)) for text, v in samples
    }
    assert all(
        table_accepts == model_accepts
        for table_accepts, model_accepts in acceptance_by_text.values()
    ), acceptance_by_text
    assert {table_accepts for table_accepts, _ in acceptance_by_text.values()} == {True, False}, (
        acceptance_by_text
    )


def table_accepts(key: str, text: str) -> bool:
    try:
        LB_KEYS[key].kind.read(text)
    except ValueError:
        return False
    return True


def model_accepts(key: str, value: object) -> bool:
    fields: dict[str, Any] = {LB_KEYS[key].field_name: value}
    try:
        if LB_KEYS[key].owner in (CheckKeys, HttpCheckKeys, TcpKeys):
            Monitor.from_url("tcp://192.0.2.1:1", **fields)
        else:
            Policy(**fields)
    except InvalidValue:
        return False
    return True


def test_error_at_startup_disables_only_its_own_load_balancer(loader: ConfigLoader) -> None:
    valid_table = '[lb."www.example.org"]\nendpoints = ["tcp://192.0.2.1:80"]\n'
    invalid_tables = (
        '[lb."a.example.org"]\nendpoints = ["tcp://192.0.2.1:99999"]\nttl = 0\n',
        '[lb."b.example.org"]\nendpoints = ["tcp://192.0.2.1:80"]\nmin-published = 2\n',
        '[lb."c.example.org"]\nendpoints = ["http://192.0.2.1"]\ntoken = "env:NONE"\n',
        '[lb]\n"d.example.org" = 80\n',
    )
    loader.file.write_text("".join((invalid_tables[0], valid_table, *invalid_tables[1:])))
    argv = ["-cfg", str(loader.file), *MINIMAL_ARGV]
    config = load_config(argv, {}, is_startup=True)
    faults_by_name = {lb.name: lb.fault for lb in config.loadbalancers if lb.fault}
    assert list(faults_by_name) == [f"{name}.example.org" for name in "abcd"]
    assert [lb.name for lb in config.loadbalancers if lb.endpoints] == ["www.example.org"]
    assert faults_by_name["a.example.org"].endswith(f"ttl: expected {TTL}, found 0")
    assert len(config.lb_errors) == len(loader.problems(argv=argv)) == 5


@pytest.mark.parametrize(
    "toml",
    [
        '[lb]\n"a b" = ["tcp://192.0.2.1:80"]',
        '[lb]\nwww.example.org = ["tcp://192.0.2.1:80"]',
        '[lb]\n"a.example.org" = ["tcp://192.0.2.1:80"]\n"A.example.org" = ["tcp://192.0.2.2:80"]',
        'report-max-age = 0\n[lb]\n"a.example.org" = ["tcp://192.0.2.1:99999"]',
        "[lb",
    ],
)
def test_errors_outside_load_balancers_prevent_startup(loader: ConfigLoader, toml: str) -> None:
    loader.file.write_text(toml)
    argv = ["-cfg", str(loader.file), *MINIMAL_ARGV]
    assert loader.problems(argv=argv)
    with pytest.raises(ConfigProblems):
        load_config(argv, {}, is_startup=True)


def test_likely_unintended_endpoints_give_warnings_with_a_fix(loader: ConfigLoader) -> None:
    www_table = '[lb."www.example.org"]\nendpoints = ["http://127.0.0.1:8080"]\n'
    api_table = (
        '[lb."api.example.org"]\n'
        'endpoints = [{ monitor = "http://www.example.org", address = "192.0.2.1" }]\n'
    )
    dependent_table = '[lb."shop.example.org"]\nendpoints = ["https://www.example.org"]\n'
    warnings = loader.warnings(www_table + api_table + dependent_table)
    name_warnings = sorted(warning for warning in warnings if "example.org" in warning)
    assert len(name_warnings) == 2
    assert name_warnings[0].startswith("the health check of 192.0.2.1 for api.example.org")
    assert "instead of www.example.org" in name_warnings[0]
    assert name_warnings[1].startswith("www.example.org is configured to publish 127.0.0.1")
    assert 'address = "PUBLIC_IP"' in name_warnings[1]


def test_only_the_first_names_with_a_loopback_address_are_listed(loader: ConfigLoader) -> None:
    lb_lines = "".join(f'"n{i}.example.org" = ["http://127.0.0.1:80"]\n' for i in range(26))
    warnings = [w for w in loader.warnings(f"[lb]\n{lb_lines}") if "configured to publish" in w]
    assert len(warnings) == 4
    assert warnings[-1].startswith("23 more names are configured to publish")


def test_listen_address_with_a_port_points_to_the_port_setting(loader: ConfigLoader) -> None:
    (problem,) = loader.problems('listen = "127.0.0.1:8080"')
    assert problem.endswith("includes a port; give only the host, and set port separately")
