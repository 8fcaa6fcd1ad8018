"""A check's URL is shown with a digest in place of its query, tokens or arguments."""

import pytest

from dnslb.model.balancers.endpoint_input_parsing import normalize_selector, redact_selector
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.check_secrets import without_digests
from dnslb.model.checks.echoed_secrets import redact_reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import without_arguments
from dnslb.sources.receiver.messages import WireCheck

HTTP, EXEC = "http://192.0.2.1:80", "exec://192.0.2.1"


def parse(url: str) -> Monitor:
    return Monitor.from_url(url, allow_exec=True)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        (f"{HTTP}/health?token=hunter", f"{HTTP}/health?redacted"),
        (f"{HTTP}/health?hunter", f"{HTTP}/health?redacted"),
        (f"{HTTP}/?key=hunter&ip=192.0.2.1", f"{HTTP}/?redacted"),
        (f"{HTTP}/?key=hunter&dnslb-unique", f"{HTTP}/?redacted&dnslb-unique"),
        (f"{HTTP}/{'a' * 1015}?hunter", f"{HTTP}/{'a' * 899}?redacted"),
        (f"{HTTP}/h;jsessionid=hunter", f"{HTTP}/h;redacted"),
        (f"{HTTP}/h;a=hunter/b?c=d", f"{HTTP}/h;redacted"),
        (f"{HTTP}/h;a=hunter?dnslb-unique", f"{HTTP}/h;redacted?dnslb-unique"),
        (f"{HTTP}/health/hunter7vKxpXwwAb", f"{HTTP}/health/redacted"),
        (f"{HTTP}/hunter-e89b-12d3-a456/status?a=b", f"{HTTP}/redacted/status?redacted"),
        (f"{HTTP}{'/hunter0123456789' * 60}", f"{HTTP}/redacted"),
        (f"{EXEC}/bin/check -H {{host}} -p hunter", f"{EXEC}/bin/check redacted"),
        (f"{EXEC}/bin/check -p=hunter", f"{EXEC}/bin/check redacted"),
        (f'{EXEC}/opt/"my check" hunter', f"{EXEC}/'opt/my check' redacted"),
        (f"{EXEC}/{'a' * 1015} hunter", f"{EXEC}/... redacted"),
    ],
    ids=lambda text: text[:50],
)
def test_check_is_shown_and_selected_without_its_secret(url: str, shown: str) -> None:
    monitor = parse(url)
    assert without_digests(monitor.url) == shown
    assert parse(url.replace("hunter", "Hunter")).url != monitor.url
    assert parse(monitor.url).url == monitor.url
    assert {normalize_selector(url), redact_selector(url), redact_selector(monitor.url)} == {
        monitor.url
    }
    published_elsewhere = EndpointSpec(monitor, "198.51.100.1")
    assert redact_selector(f"{url}=198.51.100.1") == published_elsewhere.id
    assert EndpointSpec.from_id(published_elsewhere.id).address == "198.51.100.1"


@pytest.mark.parametrize(
    "url",
    [
        f"{HTTP}/health",
        f"{HTTP}/?dnslb-unique",
        f"{HTTP}/api/v1/status",
        f"{HTTP}/.well-known/openid-configuration",
        f"{HTTP}/k8s-readiness-probe/health-check-v2.php",
        f"{HTTP}/Microsoft-Server-ActiveSync/HealthCheck.htm",
        "dns://192.0.2.1:53/ns1.dc2.example.org",
        f"{EXEC}:25/bin/check -H {{host}} -p {{port}}",
        f"{EXEC}:25/opt/check_http-2.3.3-x86_64",
    ],
)
def test_check_without_room_for_a_secret_is_shown_whole(url: str) -> None:
    assert parse(url).url == redact_selector(url) == url


@pytest.mark.parametrize("path", ["/h/q7vK2pX9wAb34Zz81", "/h;jsessionid=q7vK2pX9wAb34Zz81"])
def test_token_in_a_path_is_masked_where_a_server_repeats_it(path: str) -> None:
    reason = Reason("status", status=500, redirected_to=f"https://example.org{path}")
    redacted = redact_reason(parse(f"{HTTP}{path}"), reason)
    assert redacted.redirected_to == f"https://example.org{path[:-17]}***"


def test_agent_gets_the_query() -> None:
    monitor = parse(f"{HTTP}/health?token=hunter")
    assert WireCheck.of(monitor, "id", (), {}).to_monitor(()) == monitor


@pytest.mark.parametrize("path", ["/h/q7vK2pX9wAb34Zz81", "/h;jsessionid=q7vK2pX9wAb34Zz81"])
def test_error_about_an_invalid_url_omits_a_token_in_its_path(path: str) -> None:
    assert without_arguments(f"http://a:b{path}") == f"http://a:b{path[:3]}..."
