"""A command is never sent for a row that moved under the cursor without a key press."""

import asyncio
from dataclasses import replace

import pytest

from tests.dnslbctl.console.driver import ConsoleDriver, run_console_async
from tests.dnslbctl.console.sample_data import BUSY_STATUS
from tests.dnslbctl.console.widgets.row_lists import cursor_line, row_list, with_balancer_down
from tests.dnslbctl.daemon import Daemon

pytestmark = pytest.mark.slow

REORDERED_STATUS = replace(BUSY_STATUS, loadbalancers=with_balancer_down("www.example.org"))


async def show_reordered_status(driver: ConsoleDriver, daemon: Daemon) -> None:
    """Make another name the worst one, and wait until the console knows that."""
    daemon.fake_ops.set_status(REORDERED_STATUS)
    model = driver.console.model
    await driver.wait_until(lambda: model.lbs["www.example.org"].head["state"] == "down")


def test_list_keeps_its_order_while_the_operator_chooses_a_row(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2", "down")
        keys_before = [*row_list(driver).keys]
        await show_reordered_status(driver, daemon)
        assert row_list(driver).keys == keys_before
        driver.clock_s[0] += 2
        await driver.press("d")
        driver.clock_s[0] += 60
        driver.console.paint()
        assert row_list(driver).keys == keys_before, "a form is open"
        await driver.press("escape")
        line_before = cursor_line(driver)
        driver.clock_s[0] += 5
        driver.console.paint()
        await driver.settle()
        assert row_list(driver).keys[0] == "www.example.org"
        assert cursor_line(driver) == line_before

    asyncio.run(run_console_async(daemon.path, interact, row_freeze_s=3.0))


def test_key_is_ignored_if_row_under_cursor_just_changed(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2")
        assert "198.51.100.10" in cursor_line(driver)
        driver.clock_s[0] += 5
        await show_reordered_status(driver, daemon)
        assert "192.0.2.10" in cursor_line(driver)
        await driver.press("d")
        assert driver.form_count == 0
        assert "the selection just moved to another row" in driver.notifications[0]
        await driver.press("d")
        await driver.wait_text("192.0.2.10 of www.example.org")

    asyncio.run(run_console_async(daemon.path, interact, row_freeze_s=3.0))
