"""The read-only console, and exporting the screen as text."""

import asyncio
from pathlib import Path

import pytest

from dnslbctl.client import Client
from dnslbctl.console.app import _ACTION_BY_KEY
from dnslbctl.console.connection import DaemonConnection
from tests.dnslbctl.console.driver import ConsoleDriver, run_console, run_console_async
from tests.dnslbctl.console.fault_proxy import fault_proxy
from tests.dnslbctl.daemon import Daemon

pytestmark = pytest.mark.slow


def test_no_key_of_a_read_only_console_changes_anything(
    tmp_path: Path, daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    async def main() -> None:
        async with fault_proxy(tmp_path / "w", daemon.path) as proxy:

            async def interact(driver: ConsoleDriver) -> None:
                for pane_key in "12345":
                    for key in _ACTION_BY_KEY:
                        if key in ("q", "colon"):
                            continue
                        await driver.press(pane_key, key)
                        while driver.form_count or driver.console.focused.id == "words":
                            await driver.press("escape")
                        assert "READ-ONLY" in driver.rows()[0]
                assert any("read-only" in notification for notification in driver.notifications)

            connection = DaemonConnection([Client(str(proxy.path), 10.0)], read_only=True)
            await run_console_async(connection, interact, read_only=True)
            assert not [
                request_line for request_line in proxy.request_lines if "POST" in request_line
            ]

    asyncio.run(main())
    assert [path.name for path in tmp_path.glob("*.txt")] == []


def test_the_screen_is_saved_as_text(
    tmp_path: Path, daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    def consume_saved_text() -> str:
        (path,) = tmp_path.glob("dnslb-*.txt")
        return path.rename(tmp_path / "read").read_text()

    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("e")
        assert f"saved as {tmp_path}/dnslb-" in driver.notifications[0]
        text = consume_saved_text()
        assert "ACTION REQUIRED" in text
        assert "ams-3 has been silent" in text
        await driver.press("w")
        await driver.wait_text("in DNS   198.51.100.10")
        await driver.press("e")
        assert "in DNS   198.51.100.10" in consume_saved_text()

    run_console(daemon.path, interact)
