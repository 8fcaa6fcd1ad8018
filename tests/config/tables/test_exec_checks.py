"""The configuration of exec checks."""

import re

import pytest

from tests.config.loading import MINIMAL_ARGV, ConfigLoader
from tests.repository import ROOT

ERROR_PREFIX = 'dnslb.toml:2: lb."a.example"[0]: '


def lb_toml(endpoint: str) -> str:
    return f'[lb]\n"a.example" = [{endpoint}]\n'


def test_example_in_the_health_check_guide_loads(loader: ConfigLoader) -> None:
    guide = (ROOT / "docs/guides/health-checks.md").read_text()
    examples = re.findall(r"```toml\n(.*?)```", guide, re.DOTALL)
    (example,) = (text for text in examples if "check_smtp" in text)
    first_endpoint, second_endpoint = loader.load(example).loadbalancers[0].endpoints
    assert first_endpoint.address == "192.0.2.1"
    assert first_endpoint.monitor.argv[1:] == ("-H", "192.0.2.1", "-p", "25")
    assert second_endpoint.address == "192.0.2.2"
    assert second_endpoint.monitor.argv == ("/usr/local/bin/check_queue", "192.0.2.2")
    assert second_endpoint.label == "exec://192.0.2.2/usr/local/bin/check_queue {host}"


@pytest.mark.parametrize(
    ("endpoint", "message"),
    [
        (
            '"exec:///bin/true"',
            "'exec:///bin/true' is not a valid exec check: expected exec:",
        ),
        (
            '"exec://192.0.2.1"',
            "'exec://192.0.2.1' is not a valid exec check: expected exec:",
        ),
        (
            '"exec://192.0.2.1/bin/x {port}"',
            "the command uses {port}, but the endpoint has no port",
        ),
        (
            '"exec://192.0.2.1/bin/x \'a"',
            "cannot parse the command '/bin/x ...': No closing quotation",
        ),
        ('"exec://192.0.2.1/bin/x \\u0007 y"', "the command must be at most 1024 characters"),
    ],
)
def test_invalid_exec_endpoint_gives_one_error(
    loader: ConfigLoader, endpoint: str, message: str
) -> None:
    (problem,) = loader.problems(lb_toml(endpoint))
    assert problem.startswith(f"{ERROR_PREFIX}{message}")


def test_exec_check_that_cannot_run_gives_a_warning(loader: ConfigLoader) -> None:
    toml = lb_toml('"exec://192.0.2.1/none/check", "exec://192.0.2.1/etc/passwd"')
    warnings = loader.warnings(
        toml, argv=[*MINIMAL_ARGV, "-agent", "one", "-agent", "a", "-agent", "b"]
    )
    for message in (
        "'/none/check' cannot be run: no such file",
        "'/etc/passwd' cannot be run: permission denied",
    ):
        assert any(message in line for line in warnings), warnings
    assert not any(
        "exec" in line for line in loader.warnings(lb_toml('"exec://192.0.2.1/bin/true"'))
    )


@pytest.mark.parametrize("first_agent", ["one", "c"])
def test_exec_check_is_a_warning_only_if_the_instance_is_no_agent(
    loader: ConfigLoader, first_agent: str
) -> None:
    argv = [*MINIMAL_ARGV, "-agent", first_agent, "-agent", "a", "-agent", "b"]
    toml = lb_toml('"exec://192.0.2.1/bin/true"')
    warnings = "".join(loader.warnings(toml, argv=argv))
    assert ("no agent runs the exec checks" in warnings) == (first_agent != "one")
    assert loader.load(toml, argv=argv).to_settings().instances == ("one",)


@pytest.mark.parametrize("port", ["", ":25"])
def test_exec_endpoint_with_host_name_becomes_a_discovery_source(
    loader: ConfigLoader, port: str
) -> None:
    toml = lb_toml(f'"exec://mail.example.org{port}/bin/true {{host}} -f a@example.org"')
    (lb,) = loader.load(toml).loadbalancers
    (endpoint_template,) = lb.configured_endpoints
    assert lb.sources[0].place == "mail.example.org"
    assert endpoint_template.monitor.path == "/bin/true {host} -f a@example.org"


def test_dead_codes_apply_only_to_exec_checks(loader: ConfigLoader) -> None:
    toml = """[lb."a.example"]
    endpoints = ["exec://192.0.2.1/bin/true", "tcp://192.0.2.2:80", "http://192.0.2.3"]
    dead-codes = [1, 3]
    """
    endpoints = loader.load(toml).loadbalancers[0].endpoints
    assert [endpoint.monitor.dead_codes for endpoint in endpoints] == [(1, 3), (), ()]
    no_effect_warnings = loader.warnings(
        toml.replace("exec://192.0.2.1/bin/true", "tcp://192.0.2.1:80")
    )
    assert any(
        "dead-codes: has no effect without an exec check" in line for line in no_effect_warnings
    )
    assert any(
        "0 to" in line or "1 to 255" in line for line in loader.problems(toml.replace("3", "0"))
    )
