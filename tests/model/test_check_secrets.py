"""A check's URL is shown with a digest in place of its query or arguments."""

from __future__ import annotations

import pytest

from dnslb.model.balancers.endpoint_input_parsing import normalize_selector, redact_selector
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.checks.check_secrets import without_digests
from dnslb.model.checks.monitor import Monitor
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
    published_elsewhere = Endpoint(monitor, "198.51.100.1")
    assert redact_selector(f"{url}=198.51.100.1") == published_elsewhere.id
    assert Endpoint.from_id(published_elsewhere.id).address == "198.51.100.1"


@pytest.mark.parametrize(
    "url",
    [f"{HTTP}/health", f"{HTTP}/?dnslb-unique", f"{EXEC}:25/bin/check -H {{host}} -p {{port}}"],
)
def test_check_without_room_for_a_secret_is_shown_whole(url: str) -> None:
    assert parse(url).url == redact_selector(url) == url


def test_agent_gets_the_query() -> None:
    monitor = parse(f"{HTTP}/health?token=hunter")
    assert WireCheck.of(monitor, "id", (), {}).to_monitor(()) == monitor
