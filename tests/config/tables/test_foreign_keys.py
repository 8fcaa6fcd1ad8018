"""The error for another product's key names dnslb's way, and that way works."""

import re
import tomllib
from operator import attrgetter

import pytest

from dnslb.config.provider_sections import BindConfig, FileConfig
from dnslb.config.tables.foreign_keys import ABSENT_TEXT_SETTING

HEADER = '[lb."www.example.org"]\n'
LB = HEADER + 'endpoints = ["https://192.0.2.1/"]\n'
AUTO_LB = HEADER + 'endpoints = ["192.0.2.1"]\n'
GROUP = '[servers.web]\nweb1 = ["192.0.2.7"]\n'
POWERDNS = 'provider = "powerdns"\nowner-id = "test"\n'


@pytest.mark.parametrize(
    ("key", "advice"),
    [
        ("allow_insecure", "set ca to that certificate or its CA, and server-name"),
        ("insecureSkipVerify", "set ca to that certificate or its CA, and server-name"),
        ("retries", "set fall to the number of consecutive failures"),
        ("consecutive_up", "set rise to"),
        ("keyword", "set body to the text"),
        ("invertKeyword", ABSENT_TEXT_SETTING),
        ("weight", "[steer]"),
    ],
)
def test_error_names_the_setting_to_use(loader, key, advice):
    [in_table] = loader.problems(f"{LB}{key} = 1")
    assert advice in in_table
    [in_endpoint] = loader.problems(
        f'[lb]\n"www.example.org" = [{{ address = "192.0.2.1", {key} = 1 }}]'
    )
    assert advice in in_endpoint


def test_other_tables_get_no_advice_about_health_checks(loader):
    [problem] = loader.problems("[guard]\nretries = 3")
    assert "fall" not in problem


def test_suggested_expression_rejects_the_text_on_any_line(loader):
    [lb] = loader.load(LB + ABSENT_TEXT_SETTING.replace("TEXT", "Fatal error")).loadbalancers
    expression = lb.endpoints[0].monitor.http.body_regex
    assert re.search(expression, "<html>\nWelcome\n</html>")
    assert not re.search(expression, "<html>\nA Fatal error\n</html>")


def shown_line(loader, typed, key):
    """Return the line for ``key`` that the errors of the file ``typed`` show."""
    errors = "\n".join(loader.problems(typed))
    match = re.search(rf' ({key} = (\[.*?\]|".*?"|\w+))', errors)
    assert match, errors
    return f"{match[1]}\n"


@pytest.mark.parametrize("lb_table", [LB, AUTO_LB])
@pytest.mark.parametrize(
    ("typed", "key", "field", "value"),
    [
        ("expect-status", "expect", "expect", (200, 299)),
        ("expectedStatusCodes", "expect", "expect", (200, 299)),
        ("check-timeout", "timeout", "timeout_s", 3),
        ("health_check_interval", "interval", "interval_s", 10),
        ("contains", "body", "http.body", "Welcome"),
    ],
)
def test_shown_check_setting_takes_effect(loader, lb_table, typed, key, field, value):
    line = shown_line(loader, f"{lb_table}{typed} = 1", key)
    [lb] = loader.load(lb_table + line).loadbalancers
    assert attrgetter(field)(lb.endpoints[0].monitor) == value
    assert "no effect" not in str(loader.warnings(lb_table + line))
    assert loader.problems(f"{typed} = 1")[0].endswith(f'{line.strip()} (in a table [lb."NAME"])')


def test_shown_path_is_checked(loader):
    [lb] = loader.load(AUTO_LB + shown_line(loader, "check-uri = 1", "path")).loadbalancers
    assert lb.endpoints[0].monitor.path == "/health"


@pytest.mark.parametrize(
    ("typed", "key", "field", "value"),
    [
        ("metrics-listen = 1", "listen", "listen", "127.0.0.1"),
        ("[prometheus]", "port", "port", 9153),
        ("log-level = 1", "debug", "debug", True),
        ("[logging]", "json-logging", "json_logging", True),
        ("node-id = 1", "instance-identifier", "instance_id", "ns1"),
    ],
)
def test_shown_top_level_setting_takes_effect(loader, typed, key, field, value):
    config = loader.load(shown_line(loader, typed, key), argv=("--election", "singleton"))
    assert getattr(config, field) == value


@pytest.mark.slow
@pytest.mark.parametrize(
    "typed", ["[alerts]", "alert-url = 1", f"{LB}smtp-server = 1", "[notify]\nemail = 1"]
)
def test_shown_receiver_is_a_mail_address(loader, typed):
    [receiver] = loader.load("[notify]\n" + shown_line(loader, typed, "to")).notify.receivers
    assert receiver.url.reveal().startswith("mailto://localhost?")


@pytest.mark.parametrize("typed", ["peers = 1", "raft-peers = 1", "[cluster]"])
def test_shown_members_bootstrap_a_cluster(loader, typed):
    argv = (
        "--election=raft",
        "--instance-id=ns1",
        "--raft-address=192.0.2.1:3648",
        "--raft-insecure",
        f"--raft-dir={loader.directory}",
    )
    config = loader.load(shown_line(loader, typed, "raft-first-members"), argv)
    assert list(dict(config.raft.first_members)) == ["ns1", "ns2", "ns3"]


def test_shown_endpoints_are_active_and_passive(loader):
    line = shown_line(loader, f'{LB}mode = "failover"', "endpoints")
    [lb] = loader.load(HEADER + line).loadbalancers
    assert {(e.address, e.priority) for e in lb.endpoints} == {("192.0.2.1", 0), ("192.0.2.2", 1)}


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ('type = "https"', ("https", 443, "/")),
        ("check-port = 8080", ("http", 8080, "/")),
        ('check = "https://shop.example.org:8443/cart"', ("https", 8443, "/cart")),
        ('check-command = "/bin/true"', ("exec", 0, "/usr/local/bin/check {host}")),
    ],
)
def test_shown_url_checks_the_group(loader, typed, expected):
    [problem] = loader.problems(f'{GROUP}{HEADER}endpoints = ["web"]\n{typed}')
    url = re.search(r'such as (".*?")', problem)[1]
    [lb] = loader.load(f"{GROUP}{HEADER}endpoints = [{url}]").loadbalancers
    monitor = lb.endpoints[0].monitor
    assert (monitor.host, monitor.protocol, monitor.port, monitor.path) == ("192.0.2.7", *expected)


def test_shown_pools_have_weights(loader):
    line = shown_line(loader, GROUP + 'web2 = { addresses = ["192.0.2.2"], weight = 3 }', "pools")
    lbs = '[lb]\n"a.example.org" = ["192.0.2.1"]\n"b.example.org" = ["192.0.2.2"]\n'
    config = loader.load(f'{POWERDNS}powerdns-key = "k"\n{lbs}[steer."www.example.org"]\n{line}')
    assert [pool.weight for pool in config.steered_names[0].pools] == [3, 1]


def test_shown_secret_is_read_from_its_file(loader):
    path = loader.directory / "key"
    path.write_text("the-secret")
    line = shown_line(loader, "powerdns-key-file = 1", "powerdns-key").replace("PATH", str(path))
    assert "the-secret" in [secret.reveal() for secret in loader.load(POWERDNS + line).secrets]


@pytest.mark.parametrize(
    ("typed", "flag", "value"),
    [
        ("zone-file", FileConfig.directory, "/var/lib/bind"),
        ("nameservers", BindConfig.server, "192.0.2.53:53"),
    ],
)
def test_shown_provider_setting_is_valid(loader, typed, flag, value):
    line = shown_line(loader, f"{typed} = 1", flag.key)
    assert str(flag.kind.read(tomllib.loads(line)[flag.key])) == value


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ('include-dir = "conf.d"', 'write include = ["conf.d/*.toml"]'),
        ('bind-server = ["192.0.2.1", "192.0.2.2"]', "the primary without its secondaries"),
        (GROUP + 'web2 = { addresses = ["192.0.2.2"], disabled = true }', "dnslbctl drain SERVER"),
        (GROUP + 'web2 = [{ address = "192.0.2.2", enabled = false }]', "dnslbctl drain SERVER"),
        (GROUP + "verify-tls = false", "always verifies certificates"),
        (LB + 'http-method = "GET"', "did you mean method?"),
        (LB + 'ca-file = "ca.crt"', "did you mean ca?"),
        ("[raft]", "write keys such as raft-address above the first table"),
    ],
)
def test_error_says_what_to_do_instead(loader, typed, advice):
    [problem] = loader.problems(typed)
    assert advice in problem


@pytest.mark.parametrize("table", ["", LB, "[guard]\n"])
@pytest.mark.parametrize("key", ["colour", "raft-timeout"])
def test_unrecognized_key_points_to_the_reference(loader, table, key):
    [problem] = loader.problems(f"{table}{key} = 1")
    assert problem.endswith(
        "key; for examples, run dnslb config sample; the valid keys are listed in "
        "docs/reference/configuration.md"
    )
