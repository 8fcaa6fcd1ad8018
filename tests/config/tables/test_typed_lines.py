"""The errors for lines that newcomers type show the line to write instead."""

import pytest

from dnslb.config.load import load_config
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

GROUP = '[servers.web]\nweb1 = ["192.0.2.1"]\n'
NAME = '[lb]\n"www.example.org" = ["web"]\n'
TABLE = '[lb."www.example.org"]\nendpoints = ["192.0.2.1"]\n'
LOCAL_MAIL_URL = "mailto://localhost?from=dnslb@example.org&to=ops@example.org"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("template", "typed", "correction"),
    [
        (
            f"{GROUP}@\n{NAME}",
            'web2 = { address = "192.0.2.2", priority = 1 }',
            'web2 = [{ address = "192.0.2.2", priority = 1 }]',
        ),
        (
            f"{GROUP}@\n{NAME}",
            'web2 = { address = "192.0.2.2", backup = true }',
            'web2 = [{ address = "192.0.2.2", priority = 1 }]',
        ),
        (f"{GROUP}@\n{NAME}", 'web2 = "192.0.2.2"', 'web2 = ["192.0.2.2"]'),
        (f"{GROUP}[lb]\n@", 'www.example.org = "web"', '"www.example.org" = ["web"]'),
        (f"{GROUP}[lb]\n@", 'example.org = "192.0.2.1"', '"example.org" = ["192.0.2.1"]'),
        (
            f'{GROUP}[lb]\n"mail.example.org" = [@]',
            '{ address = "smtp://{web1}", priority = 1 }',
            '{ monitor = "smtp://{web1}", priority = 1 }',
        ),
        (
            f"{GROUP}web2 = [@]\n{NAME}",
            '{ address = "tcp://192.0.2.2:81" }',
            '{ monitor = "tcp://192.0.2.2:81" }',
        ),
        (
            '[lb."www.example.org"]\nrecord = "CNAME"\nendpoints = [@]',
            '{ address = "https://a.cdn.example/", priority = 1 }',
            '{ monitor = "https://a.cdn.example/", priority = 1 }',
        ),
        (f"{TABLE}@", 'expect = "OK"', 'body = "OK"'),
        (f"{TABLE}@", 'expect = ["all good"]', 'body = "all good"'),
        (f"{TABLE}@", 'expect = "200"', 'expect = ["200"]'),
        (f"{TABLE}@", 'expect = "2xx"', 'expect = ["2xx"]'),
        (f"{TABLE}@", 'expect = "200-399"', 'expect = ["200-399"]'),
        ('[notify]\nto = ["@"]', "mailto:dev@example.net", LOCAL_MAIL_URL),
        ('[notify]\nto = ["@"]', "dev@example.net", LOCAL_MAIL_URL),
    ],
)
def test_error_shows_a_correction_that_works(
    loader: ConfigLoader, template: str, typed: str, correction: str
) -> None:
    (problem,) = loader.problems(template.replace("@", typed))
    assert correction in problem
    assert loader.problems(template.replace("@", correction)) == []


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        (
            'check = "https://www.example.org/healthz"',
            'such as "https://{web}/healthz"',
        ),
        ('check = "http://192.0.2.1:81/healthz"', '"http://{web}:81/healthz", and set host-header'),
        ('health = "/healthz"', 'set path = "/healthz" in the load balancer\'s table'),
        ('path = "/healthz"', "as the default for all names, above the first table"),
    ],
)
def test_check_in_a_group_is_moved_to_the_name(
    loader: ConfigLoader, line: str, advice: str
) -> None:
    (problem,) = loader.problems(f"{GROUP}{line}\n{NAME}")
    assert advice in problem


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        '[lb]\n"a.example.org" = [{ address = "https://u:s3cret@192.0.2.1/" }]',
        '[lb]\n"a.example.org" = [{ address = "https://192.0.2.1/?token=s3cret" }]',
        f'{GROUP}web2 = {{ monitor = "https://192.0.2.2/?token=s3cret" }}',
        '[lb]\na.example.org = "https://192.0.2.1/?token=s3cret"',
        '[notify]\nto = ["mailto:s3cret@example.org"]',
    ],
)
def test_correction_repeats_no_secret(loader: ConfigLoader, text: str) -> None:
    (problem,) = loader.problems(text)
    assert "write" in problem
    assert "s3cret" not in problem


def test_unquoted_name_with_one_endpoint_does_not_stop_the_daemon(loader: ConfigLoader) -> None:
    loader.file.write_text(f'{GROUP}{NAME}api.example.org = "web"\n')
    config = load_config([*MINIMAL_ARGV, "-cfg", str(loader.file)], {}, is_startup=True)
    assert [lb.name for lb in config.loadbalancers if not lb.fault] == ["www.example.org"]
    (error,) = config.lb_errors
    assert "must be quoted" in error


@pytest.mark.parametrize(
    "value",
    [
        '["www.example.org"]',
        '"WWW.example.org."',
        '{ record = "CNAME", endpoints = ["www.example.org"] }',
    ],
)
def test_name_as_an_endpoint_shows_the_cname_record(loader: ConfigLoader, value: str) -> None:
    (problem,) = loader.problems(f'{GROUP}[lb]\n"a.example.org" = {value}\n{NAME[5:]}')
    assert "www.example.org is a load balancer" in problem
    assert "a.example.org. CNAME www.example.org." in problem


@pytest.mark.parametrize("key", ["standby", "backup", "fallback", "endpoints", "path", "servers"])
def test_name_that_is_also_a_key_gets_a_warning(loader: ConfigLoader, key: str) -> None:
    text = f'{GROUP}{NAME}{key} = ["web1"]\n'
    (warning,) = (w for w in loader.warnings(text) if f"lb.{key}" in w)
    assert f'this defines a load balancer for the DNS name "{key}"' in warning
    assert ('{ address = "web1", priority = 1 }' in warning) == (key in ("standby", "backup"))
    assert len(loader.load(text).loadbalancers) == 2


@pytest.mark.parametrize("key", ["www", "mail", '"standby."', '"standby.example.org"'])
def test_other_short_names_get_no_warning(loader: ConfigLoader, key: str) -> None:
    assert loader.warnings(f'{GROUP}{NAME}{key} = ["web1"]\n') == loader.warnings(GROUP + NAME)


@pytest.mark.parametrize(
    "text", ["bind-port = 53", "[bind]\nport = 53", '[provider.a]\ntype = "bind"\nbind_port = 53']
)
def test_unknown_key_with_a_providers_prefix_lists_its_keys(
    loader: ConfigLoader, text: str
) -> None:
    (problem,) = (p for p in loader.problems(text) if "unknown" in p)
    assert "the provider bind has the keys bind-server" in problem
    assert "bind-key-file" in problem
    assert "dnslb config sample" in problem


def test_name_that_starts_like_a_group_gets_one_error(loader: ConfigLoader) -> None:
    text = f'{GROUP}[lb]\n"web.example.org" = ["web"]\n"example.org" = ["web.example.org"]'
    (problem,) = loader.problems(text)
    assert problem.endswith("is a load balancer, not a server; list its servers here instead")


def test_unknown_table_in_a_load_balancer_is_not_taken_for_a_name(loader: ConfigLoader) -> None:
    (problem,) = loader.problems('[lb.www]\nendpoints = ["192.0.2.1"]\nowners = { team = "a" }')
    assert "lb.www.owners: unknown load balancer key" in problem
