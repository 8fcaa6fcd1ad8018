"""A changed file with credentials ends the back-off after a provider's errors."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.load import load_config
from dnslb.daemon.publish.credential_watch import IDLE_WAIT_S, POLL_INTERVAL_S, CredentialWatch
from dnslb.model.views.status import AlertFacts, StatusAlert
from dnslb.net.watchable import Watchable
from tests.daemon.sample_data import empty_status
from tests.generated.io_doubles import run_without_thread

REFUSAL = StatusAlert(
    "critical", "zone-error", "example.org", 0, "", "", facts=AlertFacts(provider_error="denied")
)
BIND_KEY = 'key "k" { algorithm hmac-sha256; secret "c2VjcmV0"; };'


@pytest.mark.parametrize(
    ("flags", "content"),
    [
        ("--provider bind --bind-server 127.0.0.1 --bind-key-file {}", BIND_KEY),
        ("--provider cloudflare --cloudflare-token file:{}", "not-a-real-token"),
    ],
)
async def test_each_change_ends_the_backoff_once_while_the_provider_fails(
    flags: str,
    content: str,
    tmp_path: Path,
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(trio.to_thread, "run_sync", run_without_thread)
    path = tmp_path / "credentials"
    path.write_text(content)
    path.chmod(0o600)
    config = load_config(f"--election singleton --owner-id a {flags.format(path)}".split(), {})
    status = Watchable(empty_status())
    calls: list[None] = []
    watch = CredentialWatch(config, status, lambda: calls.append(None))

    async def count_calls() -> int:
        calls.clear()
        await trio.sleep(2.1 * POLL_INTERVAL_S)
        return len(calls)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch.run)
        status.set(replace(status.value, attention=(REFUSAL,)))
        assert await count_calls() == 0
        path.write_text(f"{content}\n")
        assert await count_calls() == 1
        assert await count_calls() == 0
        status.set(empty_status())
        path.write_text(f"{content}\n\n")
        assert await count_calls() == 0
        assert caplog.messages == []
        path.write_text("")
        await trio.sleep(IDLE_WAIT_S + POLL_INTERVAL_S)
        (warning,) = caplog.messages
        assert warning.startswith("keeping the previous credentials: ")
        assert str(path) in warning
        nursery.cancel_scope.cancel()
