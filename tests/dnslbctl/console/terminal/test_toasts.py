"""Toast notifications, and the race in Textual that
`dnslbctl.console.terminal.toast_race_workaround` avoids.
"""

import pytest

from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.daemon import Daemon


@pytest.mark.slow
def test_expired_toast_never_gets_a_timer_that_would_freeze_the_console(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        driver.console.notify("saved", timeout=600)
        await driver.wait_text("saved")
        (notification,) = driver.console._notifications
        assert not notification.has_expired
        notification.raised_at -= 601
        assert notification.has_expired
        assert notification.time_left > 0

    run_console(daemon.path, scenario)
