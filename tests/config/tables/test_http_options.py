"""The configuration of an http check's request and expected response."""

import re

import pytest
import trustme

from dnslb.config.tables.http_options import HEADERS_KIND
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from tests.config.loading import ConfigLoader
from tests.repository import ROOT

LB = '[lb."www.example.org"]\nendpoints = ["https://192.0.2.1"]\n'
ERROR_PREFIX = 'dnslb.toml:3: lb."www.example.org"'
TOKEN_ENVIRON = {"TOKEN": "Bearer 1234"}


def test_example_in_the_health_check_guide_loads(loader: ConfigLoader) -> None:
    guide = (ROOT / "docs/guides/health-checks.md").read_text()
    examples = re.findall(r"```toml\n(.*?)```", guide, re.DOTALL)
    (example,) = (text for text in examples if "backend-ca.pem" in text)
    pem = trustme.CA().cert_pem.bytes().decode()
    (loader.directory / "backend-ca.pem").write_text(f"# Für uns\n{pem}")
    (loader.directory / "health-token").write_text("1234\n")
    config = loader.load(example.replace("/etc/dnslb", str(loader.directory)))
    monitor = config.loadbalancers[0].endpoints[0].monitor
    token = SourcedValue(f"file:{loader.directory}/health-token", "Bearer 1234")
    assert monitor.expect == (200, 299, 401, 401)
    assert monitor.http == HttpOptions(
        headers=(("X-Probe", SourcedValue("dnslb", "dnslb")), ("Authorization", token)),
        body='regex:"database": *"(ok|slow)"',
        ca=SourcedValue(f"{loader.directory}/backend-ca.pem", pem.strip()),
        server_name="backend.example.org",
    )
    assert {secret.reveal() for secret in config.secrets} == {"Bearer 1234", "1234"}


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        ('method = "PUT"', ".method: expected GET, HEAD, OPTIONS or POST, found 'PUT'"),
        (
            'method = "HEAD"\nbody = "x"',
            ": body cannot be used with method HEAD, because a HEAD response has no body to match",
        ),
        ("headers = 5", ".headers: expected a list, found 5"),
        (
            "headers = { X = 5 }",
            f".headers: expected {HEADERS_KIND.expected}, found 5",
        ),
        ('headers = { "A B" = "x" }', ".headers: 'A B' is not a valid header name"),
        (
            'headers = { Host = "x" }',
            ".headers: the header Host cannot be set here: use host-header instead",
        ),
        (
            'headers = { authorization = "Bearer 1234" }',
            (
                ".headers: the authorization header must not be written "
                "in plain text; use env:NAME or file:PATH"
            ),
        ),
        (
            'headers = { A = "env:NONE" }',
            ".headers: A: environment variable NONE is unset or empty",
        ),
        (
            'headers = { A = "x\\ny" }',
            ".headers: the value of the header A must be printable ASCII, at most 4096 characters",
        ),
        (
            'body = "regex:(?P<a"',
            ".body: invalid regular expression: missing >, unterminated name at position 4",
        ),
        (
            'headers = { A = { env = "TOKEN" } }',
            ".headers: 'A.env' is not a valid header name",
        ),
        pytest.param(
            f'body = "{"x" * 5000}"',
            f".body: expected at most 1000 characters instead of 5000, found '{'x' * 80}'...",
            id="long",
        ),
        ('body = "regex:"', ".body: the regular expression after regex: is empty"),
        ('ca = "none.pem"', ".ca: cannot read 'none.pem' (no such file or directory)"),
        ('ca = "/dev/null"', ".ca: '/dev/null' contains no PEM certificate"),
        ('server-name = "a b"', ".server-name: expected an IP address or a host name, found 'a b'"),
        (
            "expect = [200, 299, 401]",
            (
                ".expect: expected pairs of lowest and highest status code, "
                "such as [200, 299], or a list with a range in quotes, "
                'such as ["200-299", 401], found [200, 299, 401]'
            ),
        ),
    ],
)
def test_invalid_http_option_gives_one_error(loader: ConfigLoader, toml: str, message: str) -> None:
    (problem,) = loader.problems(f"{LB}{toml}", environ=TOKEN_ENVIRON)
    assert problem.replace("toml:1: ", "toml:3: ") == f"{ERROR_PREFIX}{message}"


@pytest.mark.parametrize(
    ("toml", "header"),
    [
        ('user = "kim"\npassword = "env:PASSWORD"', "Basic a2ltOmNhZsOpOjE="),
        ('user = "env:NAME"\npassword = "café:1"', "Basic a2ltOmNhZsOpOjE="),
        ('token = "s3cret"', "Bearer s3cret"),
        ('token = "Token s3cret"', "Token s3cret"),
    ],
)
def test_credentials_become_a_secret_authorization_header(
    loader: ConfigLoader, toml: str, header: str
) -> None:
    environ = {"PASSWORD": "café:1", "NAME": "kim"}
    config = loader.load(f'{LB}headers = {{ X = "y" }}\n{toml}', environ=environ)
    monitor = config.loadbalancers[0].endpoints[0].monitor
    assert monitor.http is not None
    assert {name: value.value for name, value in monitor.http.headers} == {
        "X": "y",
        "Authorization": header,
    }
    secrets = {secret.reveal() for secret in config.secrets}
    assert {header, header.partition(" ")[2]} <= secrets
    assert "café:1" in secrets or "s3cret" in secrets
    assert not any(text in repr(monitor) for text in secrets)


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        ('user = "kim"', "user and password must be set together, but password is missing"),
        ('password = "s3cret"', "user and password must be set together, but user is missing"),
        (
            'user = "kim"\ntoken = "s3cret"',
            "token cannot be combined with user and password; use only one authentication method",
        ),
        (
            'user = "a:b"\npassword = "s3cret"',
            "user must not contain a colon (HTTP Basic authentication, RFC 7617)",
        ),
        ('token = "s3cret"\nheaders = { authorization = "env:TOKEN" }', "a header is listed twice"),
    ],
)
def test_incomplete_or_conflicting_credentials_are_rejected(
    loader: ConfigLoader, toml: str, message: str
) -> None:
    [problem] = loader.problems(f"{LB}{toml}", environ=TOKEN_ENVIRON)
    assert problem.endswith(f': lb."www.example.org": {message}')
    [problem] = loader.problems(
        f'[notify]\nwebhook = "https://a"\n{toml}'.replace("headers", "webhook-headers"),
        environ=TOKEN_ENVIRON,
    )
    assert problem == f"dnslb.toml:1: notify: {message}"


def test_checks_are_shared_only_if_their_passwords_match(
    loader: ConfigLoader,
) -> None:
    table_template = (
        '[lb."{}.example.org"]\nendpoints = ["https://192.0.2.1"]\nuser = "kim"\npassword = "{}"\n'
    )
    config = loader.load(
        "".join(
            map(table_template.format, "abc", ("s3cret-1", "s3cret-2", "s3cret-1"), strict=False)
        )
    )
    monitor_a, monitor_b, monitor_c = (lb.endpoints[0].monitor for lb in config.loadbalancers)
    assert monitor_a == monitor_c
    assert monitor_a.id != monitor_b.id


def test_world_readable_secret_file_gives_a_warning(loader: ConfigLoader) -> None:
    token_path = loader.directory / "token"
    token_path.write_text("Bearer 1234")
    for mode, is_world_readable in ((0o644, True), (0o600, False)):
        token_path.chmod(mode)
        warnings = loader.warnings(f'{LB}headers = {{ A = "file:{token_path}" }}')
        assert any("is world-readable" in line for line in warnings) is is_world_readable


def test_http_options_without_an_http_check_are_ignored_with_a_warning(
    loader: ConfigLoader,
) -> None:
    toml = LB.replace("https://192.0.2.1", "tcp://192.0.2.1:1") + 'headers = { A = "env:TOKEN" }'
    assert f"{ERROR_PREFIX}.headers: has no effect without an HTTP check" in loader.warnings(
        toml, environ=TOKEN_ENVIRON
    )
    assert (
        loader.load(toml, environ=TOKEN_ENVIRON).loadbalancers[0].endpoints[0].monitor.http is None
    )


def test_truncated_ca_certificate_is_skipped_with_a_warning(loader: ConfigLoader) -> None:
    pem = trustme.CA().cert_pem.bytes().decode()
    ca_path = loader.directory / "ca.pem"
    ca_path.write_text(pem + pem[:100])
    toml = f'{LB}ca = "{ca_path}"'
    monitor = loader.load(toml).loadbalancers[0].endpoints[0].monitor
    assert monitor.http is not None
    assert monitor.http.ca == SourcedValue(str(ca_path), pem.strip())
    [warning] = [text for text in loader.warnings(toml) if "ca.pem" in text]
    assert f"line {pem.count(chr(10)) + 1}: the certificate" in warning


def test_tls_check_uses_the_configured_ca_and_server_name(loader: ConfigLoader) -> None:
    pem = trustme.CA().cert_pem.bytes().decode()
    ca_file = loader.directory / "ca.pem"
    ca_file.write_text(pem)
    config = loader.load(
        '[lb."imap.example.org"]\nendpoints = ["tls://192.0.2.1:993"]\n'
        f'ca = "{ca_file}"\nserver-name = "backend.example.org"\n'
    )
    assert config.loadbalancers[0].endpoints[0].monitor.http == HttpOptions(
        ca=SourcedValue(str(ca_file), pem.strip()), server_name="backend.example.org"
    )


def test_body_may_have_a_no_break_space(loader: ConfigLoader) -> None:
    toml = '[lb."www.example.org"]\nendpoints = ["http://192.0.2.1/"]\nbody = "5\u00a0EUR"'
    (lb,) = loader.load(toml).loadbalancers
    assert lb.endpoints[0].monitor.http.body == "5\u00a0EUR"
