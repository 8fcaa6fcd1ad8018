"""The errors for a name's endpoints, as newcomers type them, show a correction that loads."""

import pytest

from tests.config.loading import ConfigLoader

GROUP = '[servers.web]\nweb1 = ["192.0.2.1"]\nweb2 = ["192.0.2.2", "2001:db8::2"]\n'
TABLE = '[lb."www.example.org"]\n'


@pytest.mark.parametrize(
    ("active", "standby", "correction"),
    [
        ('"web1"', "web2", '{ address = "web2", priority = 1 }'),
        ('"smtp://{web1}"', "web2", '{ monitor = "smtp://{web2}", priority = 1 }'),
        ('"web1"', "tcp://{web2}:22", '{ monitor = "tcp://{web2}:22", priority = 1 }'),
        (
            '{ monitor = "https://192.0.2.1:8443/ready" }',
            "2001:db8::2",
            '{ monitor = "https://[2001:db8::2]:8443/ready", priority = 1 }',
        ),
        (
            '"https://a.cdn.example/"',
            "b.cdn.example",
            '{ monitor = "https://b.cdn.example/", priority = 1 }',
        ),
        (
            '"ssh://{web1}", "smtp://{web1}"',
            "web2",
            (
                '{ monitor = "ssh://{web2}", priority = 1 }, '
                '{ monitor = "smtp://{web2}", priority = 1 }'
            ),
        ),
    ],
)
def test_standby_gets_the_checks_of_the_active_endpoint(
    loader: ConfigLoader, active: str, standby: str, correction: str
) -> None:
    (problem,) = loader.problems(f'{GROUP}{TABLE}endpoints = [{active}]\nstandby = ["{standby}"]')
    assert problem.endswith(correction)
    assert loader.problems(f"{GROUP}{TABLE}endpoints = [{active}, {correction}]") == []


def test_standby_keeps_its_own_url(loader: ConfigLoader) -> None:
    text = f'{GROUP}{TABLE}endpoints = [{{ monitor = "smtp://{{web2}}", backup = true }}]'
    (problem,) = loader.problems(text)
    assert problem.endswith('{ monitor = "smtp://{web2}", priority = 1 }')


@pytest.mark.parametrize("url", ["https://192.0.2.1/?token=s3cret", "https://u:s3cret@192.0.2.1/"])
def test_standby_advice_repeats_no_secret(loader: ConfigLoader, url: str) -> None:
    problems = loader.problems(f'{TABLE}endpoints = ["{url}"]\nstandby = ["192.0.2.2"]')
    assert "{ monitor = URL, priority = 1 }" in str(problems)
    assert "s3cret" not in str(problems)


@pytest.mark.parametrize("value", ['"none"', '"off"', "false"])
@pytest.mark.parametrize(("address", "host"), [("192.0.2.9", "192.0.2.9"), ("web2", "{web2}")])
def test_disabled_check_shows_the_none_url_and_the_fallback(
    loader: ConfigLoader, value: str, address: str, host: str
) -> None:
    template = f'{GROUP}{TABLE}endpoints = ["web1", @]\n'
    typed = f'{{ address = "{address}", priority = 1, monitor = {value} }}'
    (problem,) = loader.problems(template.replace("@", typed))
    entry = f'{{ monitor = "none://{host}:80", priority = 1 }}'
    settings = ['when-all-down = "fallback"', f'fallback = ["{host}"]']
    assert all(text in problem for text in (entry, *settings))
    assert loader.problems(template.replace("@", entry)) == []
    assert loader.problems(template.replace("@", "") + "\n".join(settings)) == []


@pytest.mark.parametrize("record", ["", 'record = "CNAME"\n'])
@pytest.mark.parametrize(
    ("typed", "correction"),
    [
        ('"a.cdn.example"', '"https://a.cdn.example/health"'),
        (
            '{ address = "b.cdn.example", priority = 1 }',
            '{ monitor = "https://b.cdn.example/health", priority = 1 }',
        ),
    ],
)
def test_host_name_shows_its_url_and_the_cname_setting(
    loader: ConfigLoader, record: str, typed: str, correction: str
) -> None:
    problems = loader.problems(f'{TABLE}{record}endpoints = [{typed}]\npath = "/health"')
    (problem,) = (p for p in problems if "endpoints[0]" in p)
    assert ("remove path" in problem) == (not record)
    assert correction in problem
    assert ('set record = "CNAME"' in problem) == (not record)
    assert loader.problems(f"{TABLE}{record}endpoints = [{correction}]") == []


def test_host_name_beside_a_monitor_shows_the_cname_target(loader: ConfigLoader) -> None:
    text = f'{TABLE}endpoints = [{{ monitor = "tcp://192.0.2.1:80", address = "b.cdn.example" }}]\n'
    (problem,) = loader.problems(text)
    assert 'target = "b.cdn.example"' in problem
    assert 'record = "CNAME"' in problem
    assert loader.problems(text.replace("address", "target") + 'record = "CNAME"') == []


@pytest.mark.parametrize("line", ['type = "CNAME"', 'record_type = "cname"', "cname = true"])
def test_cname_as_a_type_shows_the_record_key(loader: ConfigLoader, line: str) -> None:
    text = f'{TABLE}endpoints = ["https://a.cdn.example/"]\n'
    (problem,) = loader.problems(text + line)
    assert problem.endswith('write record = "CNAME"')
    assert loader.problems(text + 'record = "CNAME"') == []


def test_dns_check_with_options_says_to_remove_them(loader: ConfigLoader) -> None:
    url = "dns://192.0.2.1/example.org"
    (problem,) = loader.problems(f'{TABLE}endpoints = ["{url}?type=SOA&key=s3cret"]')
    assert 'always queries A records; remove the "?" and all that follows it' in problem
    assert "s3cret" not in problem
    assert loader.problems(f'{TABLE}endpoints = ["{url}"]') == []


def test_host_header_of_a_tls_check_shows_server_name(loader: ConfigLoader) -> None:
    text = f'{TABLE}endpoints = ["tls://192.0.2.1:636"]\n'
    correction = 'server-name = "ldap.example.org"'
    warnings = loader.warnings(text + 'host-header = "ldap.example.org"')
    (warning,) = (w for w in warnings if "host-header" in w)
    assert f"write {correction} instead" in warning
    assert loader.warnings(text + correction) == [w for w in warnings if w != warning]


@pytest.mark.parametrize("provider", ["", 'provider = "bind"\n'])
def test_repeated_table_shows_split_horizon(loader: ConfigLoader, provider: str) -> None:
    table = f'[[lb."www.example.org"]]\n{provider}endpoints = ["192.0.2.1"]\n'
    (problem,) = loader.problems(table * 2)
    entry = (
        '{ monitor = "tcp://10.0.0.1:443", '
        'address = { inside = "10.0.0.1", outside = "192.0.2.1" } }'
    )
    assert all(text in problem for text in (entry, "[provider.inside]", "[provider.outside]"))
    providers = "".join(
        f'[provider.{name}]\ntype = "powerdns"\npowerdns-key = "not-a-real-key"\n'
        f'powerdns-url = "https://{name}.example.org"\n'
        for name in ("inside", "outside")
    )
    assert loader.problems(f'owner-id = "o"\n{providers}{TABLE}endpoints = [{entry}]') == []


def test_one_table_in_double_brackets_shows_single_brackets(loader: ConfigLoader) -> None:
    (problem,) = loader.problems('[[lb."www.example.org"]]\nendpoints = ["192.0.2.1"]')
    assert problem.endswith('write [lb."www.example.org"], with single brackets')


def test_endpoints_in_double_brackets_stay_valid(loader: ConfigLoader) -> None:
    assert loader.problems('[[lb."www.example.org"]]\naddress = "192.0.2.1"') == []


@pytest.mark.parametrize("line", ["verify = false", "verify_cert = false", "self-signed = true"])
def test_disabled_verification_shows_ca(loader: ConfigLoader, line: str) -> None:
    (problem,) = loader.problems(f'{TABLE}endpoints = ["192.0.2.1"]\n{line}')
    assert "for a self-signed or private one, set ca to that certificate" in problem
