"""Service checks in the configuration, and on the wire to agents."""

import msgspec
import pytest

from dnslb.advice.config_warnings import find_config_warnings
from dnslb.journal.codec.redaction import redact_monitors
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.service_protocols import SERVICES
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.receiver.codec import WireMonitors, encode_statuses, parse_monitors
from tests.config.loading import ConfigLoader
from tests.sources.statuses import wire_checks

LB = '[lb."db.example.org"]\n'


def load_wire_monitors(loader: ConfigLoader, toml: str) -> WireMonitors:
    return WireMonitors(MonitorList.of(loader.load(LB + toml).loadbalancers))


@pytest.mark.parametrize("service", SERVICES)
def test_service_check_keeps_the_identity_of_the_tcp_check(
    loader: ConfigLoader, service: str
) -> None:
    service_config, tcp_config = (
        loader.load(f'{LB}endpoints = ["{scheme}://192.0.2.1:9"]') for scheme in (service, "tcp")
    )
    (service_endpoint,), (tcp_endpoint,) = (
        service_config.loadbalancers[0].endpoints,
        tcp_config.loadbalancers[0].endpoints,
    )
    assert (service_endpoint.monitor.service, tcp_endpoint.monitor.service) == (service, None)
    assert (service_endpoint.id, service_endpoint.monitor.id, service_config.digest) == (
        tcp_endpoint.id,
        tcp_endpoint.monitor.id,
        tcp_config.digest,
    )


def test_only_the_go_agent_gets_a_service_check_as_a_tcp_check(loader: ConfigLoader) -> None:
    smtp_monitors, tcp_monitors = (
        load_wire_monitors(loader, f'endpoints = ["{scheme}://192.0.2.1:25"]')
        for scheme in ("smtp", "tcp")
    )
    assert smtp_monitors.legacy_body == tcp_monitors.legacy_body
    (tcp_json,) = wire_checks(tcp_monitors)
    assert wire_checks(smtp_monitors) == [
        {**tcp_json, "id": f"{tcp_json['id']}-smtp", "service": "smtp", "greeting_s": 10}
        | {"names": ["db.example.org"]}
    ]


def test_service_check_and_tcp_check_of_one_port_get_separate_votes(loader: ConfigLoader) -> None:
    other_table = '[lb."b.example.org"]\nendpoints = ["tcp://192.0.2.1:6379"]'
    monitors = load_wire_monitors(loader, f'endpoints = ["redis://192.0.2.1"]\n{other_table}')
    fetched_monitors, votes = parse_monitors(monitors.rich_body, is_rich=True), bytes([DOWN, UP])
    assert len(set(fetched_monitors.ids)) == 2
    assert monitors.match(encode_statuses(fetched_monitors, votes, {}), is_rich=True).votes == votes


def test_service_check_and_tcp_check_in_one_load_balancer_are_duplicates(
    loader: ConfigLoader,
) -> None:
    (problem,) = loader.problems(f'{LB}endpoints = ["redis://192.0.2.1", "tcp://192.0.2.1:6379"]')
    assert problem.endswith("tcp://192.0.2.1:6379 is listed twice")


def test_scripted_check_reaches_agents_but_not_the_go_agent(loader: ConfigLoader) -> None:
    monitors = load_wire_monitors(
        loader, 'endpoints = ["tcp://192.0.2.1:9"]\nsend = "version\\r\\n"'
    )
    (monitor_json,) = wire_checks(monitors)
    assert (monitor_json["send"], monitors.legacy_body) == ("version\r\n", b"[]")


def test_dns_and_tls_checks_reach_agents_but_not_the_go_agent(loader: ConfigLoader) -> None:
    toml = 'endpoints = ["dns://192.0.2.1/A.example.", "tls://192.0.2.1:993"]\n'
    toml += 'server-name = "a.example"'
    monitors = load_wire_monitors(loader, toml)
    dns_monitor, tls_monitor = parse_monitors(monitors.rich_body, is_rich=True).monitors.monitors
    assert dns_monitor.url == "dns://192.0.2.1:53/a.example"
    assert tls_monitor.http is not None
    assert (tls_monitor.http.server_name, monitors.legacy_body) == ("a.example", b"[]")
    assert "no effect" not in "".join(loader.load(LB + toml).warnings)


@pytest.mark.parametrize(
    ("url", "error"),
    [("dns://192.0.2.1/a..example", "the name to query"), ("tls://192.0.2.1", "port")],
)
def test_invalid_url_gets_one_error(loader: ConfigLoader, url: str, error: str) -> None:
    (problem,) = loader.problems(f'{LB}endpoints = ["{url}"]')
    assert error in problem


def test_send_without_a_tcp_check_is_reported(loader: ConfigLoader) -> None:
    warnings = loader.load(f'{LB}endpoints = ["redis://192.0.2.1"]\nsend = "x"').warnings
    assert "has no effect without a tcp:// or tls:// check" in "".join(warnings)


REDIS_PRIMARY_TOML = 'endpoints = ["redis://192.0.2.1"]\nrole = "primary"\npassword = "hunter2"\n'


def test_redis_password_reaches_agents_but_not_the_journal(loader: ConfigLoader) -> None:
    monitors = load_wire_monitors(loader, REDIS_PRIMARY_TOML)
    (monitor_json,) = wire_checks(monitors)
    assert (monitor_json["role"], monitor_json["password"], monitors.legacy_body) == (
        "primary",
        "hunter2",
        b"[]",
    )
    redacted_monitors = redact_monitors(monitors.monitors)
    assert b"hunter2" not in msgspec.json.encode(redacted_monitors)
    assert redacted_monitors.ids == monitors.monitors.ids


def test_http_password_is_never_sent_to_redis(loader: ConfigLoader) -> None:
    mixed_toml = 'endpoints = ["redis://192.0.2.1", "http://192.0.2.1"]\npassword = "hunter2"\n'
    assert (
        load_wire_monitors(loader, f'{mixed_toml}user = "a"').monitors.monitors[0].password is None
    )
    assert "is not sent to Redis" in "".join(
        map(str, loader.load(f'{LB}{mixed_toml}user = "a"').warnings)
    )
    (problem,) = loader.problems(f'{LB}{mixed_toml}role = "primary"')
    assert problem.endswith("both a Redis role check and an HTTP check in the same load balancer")


def test_send_and_expect_text_apply_to_tls_checks(loader: ConfigLoader) -> None:
    monitors = load_wire_monitors(
        loader, 'endpoints = ["tls://192.0.2.1:9"]\nsend = "a\\u0000"\nexpect-text = " b"'
    )
    (monitor_json,) = wire_checks(monitors)
    assert [monitor_json[key] for key in ("url", "send", "expect_text")] == [
        "tls://192.0.2.1:9",
        "a\0",
        " b",
    ]


@pytest.mark.parametrize(
    ("scheme", "timeout_s", "limit_s"),
    [("smtp", 1, 10), ("smtps", 5, 10), ("submission", 20, 20), ("imap", 5, 5)],
)
def test_smtp_waits_at_least_ten_seconds_for_the_greeting(
    loader: ConfigLoader, scheme: str, timeout_s: int, limit_s: int
) -> None:
    toml = f'endpoints = ["{scheme}://192.0.2.1"]\ntimeout = {timeout_s}'
    (monitor,) = load_wire_monitors(loader, toml).monitors.monitors
    assert (monitor.timeout_s, monitor.time_limit_s) == (timeout_s, limit_s)


def test_script_replaces_the_greeting_of_pop3(loader: ConfigLoader) -> None:
    toml = 'endpoints = ["pop3://192.0.2.1"]\nexpect-text = "+OK mail1"'
    (monitor,) = load_wire_monitors(loader, toml).monitors.monitors
    assert (monitor.scheme, monitor.expect_text) == ("tcp", "+OK mail1")


def test_redis_login_needs_no_role(loader: ConfigLoader) -> None:
    toml = 'endpoints = ["redis://192.0.2.1"]\nuser = "me"\npassword = "hunter2"'
    (monitor,) = parse_monitors(
        load_wire_monitors(loader, toml).rich_body, is_rich=True
    ).monitors.monitors
    assert monitor.password is not None
    assert (monitor.user, monitor.password.value, monitor.role) == ("me", "hunter2", None)
    assert "no effect" not in "".join(loader.load(LB + toml).warnings)


@pytest.mark.parametrize(
    ("login_toml", "error"),
    [('user = "me"', "user is set without password"), ('role = "primary"\ntoken = "a"', "token")],
)
def test_incomplete_redis_login_gets_one_error(
    loader: ConfigLoader, login_toml: str, error: str
) -> None:
    (problem,) = loader.problems(f'{LB}endpoints = ["redis://192.0.2.1"]\n{login_toml}')
    assert error in problem


def test_role_applies_to_discovered_targets_or_is_reported(loader: ConfigLoader) -> None:
    toml = 'endpoints = ["tcp://192.0.2.1:6379"]\nendpoints-from = "/a.json"\nrole = "primary"\n'
    targets_by_source = {
        "/a.json": (Target("192.0.2.2", 6379, "tcp"), Target("192.0.2.3", 80, "http"))
    }
    lbs = loader.load(f'{LB}{toml}password = "hunter2"').loadbalancers
    (lb,) = with_discovered_endpoints(lbs, targets_by_source)
    role_and_password_flags = [
        (endpoint.monitor.role, bool(endpoint.monitor.password)) for endpoint in lb.endpoints
    ]
    assert role_and_password_flags == [(None, False), ("primary", True), (None, False)]
    (warning,) = find_config_warnings(lb, (), ())
    assert "no check verifies the role of 192.0.2.1 and 1 more" in warning.sentence


REDIS_LOGIN_TOML = 'endpoints = ["redis://192.0.2.1"]\nuser = "me"\npassword = "hunter2"\n'


@pytest.mark.parametrize(
    ("toml", "digest"),
    [
        (REDIS_LOGIN_TOML, "71f8a70b56127caa"),
        ('endpoints-from = "/a.json"\nrole = "primary"\nhost-header = ""', "e6d0191206204fc7"),
        (
            (
                'endpoints-from = "srv://_redis._tcp.example.org"\nrole = "replica"\n'
                'password = "hunter2"'
            ),
            "d57d59e22748af9d",
        ),
        (
            (
                'endpoints = ["redis://db1.example.org"]\n'
                'endpoints-from = "k8s://nodes?check=tcp:6379"\nrole = "primary"'
            ),
            "7d0b704137d5da4f",
        ),
    ],
)
def test_settings_that_the_previous_release_ignored_keep_its_digest(
    loader: ConfigLoader, toml: str, digest: str
) -> None:
    assert loader.load(LB + toml).digest == digest


def test_stored_monitor_ids_include_neither_the_service_nor_the_login(loader: ConfigLoader) -> None:
    other_table = '[lb."b.example.org"]\nendpoints = ["smtp://192.0.2.1"]'
    monitors = load_wire_monitors(loader, REDIS_LOGIN_TOML + other_table).monitors
    assert [monitor.id for monitor in monitors.monitors] == ["8037ba3795ed", "7a79e35d6f05"]
    assert monitors.ids == ("8037ba3795ed-redis", "7a79e35d6f05-smtp")


def test_redis_checks_that_differ_only_in_their_login_get_separate_votes(
    loader: ConfigLoader,
) -> None:
    other_tables = '[lb."b.example.org"]\nendpoints = ["redis://192.0.2.1"]\n[lb."c.example.org"]\n'
    monitors = load_wire_monitors(
        loader, REDIS_LOGIN_TOML + other_tables + REDIS_LOGIN_TOML.replace('"me"', '"you"')
    ).monitors
    assert len(set(monitors.ids)) == 3
    assert redact_monitors(monitors).ids == monitors.ids


def test_redis_user_from_the_environment_stays_out_of_the_journal(loader: ConfigLoader) -> None:
    config = loader.load(LB + REDIS_LOGIN_TOML.replace('"me"', '"env:U"'), environ={"U": "tenant7"})
    monitors = MonitorList.of(config.loadbalancers)
    assert monitors.monitors[0].user == "tenant7"
    assert b"tenant7" not in msgspec.json.encode(redact_monitors(monitors))


def test_journal_has_only_the_source_of_a_login(loader: ConfigLoader) -> None:
    monitors = load_wire_monitors(loader, REDIS_LOGIN_TOML).monitors
    (monitor,) = redact_monitors(monitors).monitors
    assert (monitor.user, monitor.password.value) == ("", "")
    assert monitor.password.source == monitors.monitors[0].password.source
