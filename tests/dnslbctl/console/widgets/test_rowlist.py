"""The row list: a cursor that follows its row, the mouse, filtering, folding and the palette."""

from dataclasses import replace

import pytest
from textual.events import MouseScrollDown, MouseScrollUp
from textual.widgets import Input

from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS, endpoint_views, make_log_entry
from tests.dnslbctl.console.widgets.row_lists import cursor_line, row_list, with_balancer_down
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import make_alert, make_lb_view, make_status

pytestmark = pytest.mark.slow


def test_the_cursor_follows_its_row(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2", "G", "k", "k")
        assert " 192.0.2.10 " in cursor_line(driver)
        line_before = cursor_line(driver)
        daemon.fake_ops.set_status(
            replace(BUSY_STATUS, loadbalancers=with_balancer_down("www.example.org"))
        )
        await driver.wait_until(lambda: row_list(driver).keys[0] == "www.example.org")
        await driver.settle()
        assert cursor_line(driver) == line_before
        assert row_list(driver).keys.index(row_list(driver).key) == 1

    run_console(daemon.path, interact)


def test_unmoved_cursor_stays_on_the_worst_row(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2")
        assert "198.51.100.10" in cursor_line(driver)
        daemon.fake_ops.set_status(
            replace(BUSY_STATUS, loadbalancers=with_balancer_down("www.example.org"))
        )
        await driver.wait_until(lambda: row_list(driver).keys[0] == "www.example.org")
        await driver.settle()
        assert row_list(driver).keys.index(row_list(driver).key) == 1
        daemon.fake_ops.set_status(BUSY_STATUS)
        await driver.wait_until(lambda: row_list(driver).keys[0] == "shop.example.org")
        await driver.settle()
        assert "198.51.100.10" in cursor_line(driver)

    run_console(daemon.path, interact)


def test_cursor_returns_to_worst_row_after_followed_alert_resolves(daemon: Daemon) -> None:
    """It does not move while the operator may be about to run a command on that row."""
    alert = make_alert("critical", "outage", "192.0.2.12")
    daemon.fake_ops.set_status(replace(BUSY_STATUS, attention=(alert,)))

    async def interact(driver: ConsoleDriver) -> None:
        await driver.wait_until(
            lambda: driver.console.selection.row_key() == ("outage", "192.0.2.12")
        )
        await driver.press("enter")
        await driver.press("1", "2")
        assert "192.0.2.12" in cursor_line(driver)
        daemon.fake_ops.set_status(
            replace(BUSY_STATUS, revision=BUSY_STATUS.revision + 1, attention=())
        )
        await driver.wait_until(lambda: not driver.console.model.status["attention"])
        assert "192.0.2.12" in cursor_line(driver)
        await driver.press("1", "2")
        assert "198.51.100.10" in cursor_line(driver)

    run_console(daemon.path, interact)


def test_cursor_stays_on_same_line_when_its_row_is_removed(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2", "G")
        lbs_by_name = {n: v for n, v in BUSY_STATUS.loadbalancers.items() if n != "www.example.org"}
        daemon.fake_ops.set_status(replace(BUSY_STATUS, loadbalancers=lbs_by_name))
        await driver.wait_until(lambda: len(row_list(driver).keys) == 17)
        await driver.settle()
        assert " 203.0.113.12 " in cursor_line(driver)
        daemon.fake_ops.set_status(replace(BUSY_STATUS, loadbalancers={}))
        await driver.wait_text("no endpoints")
        assert row_list(driver).key is None
        await driver.press("down", "enter", "d", "w", "y")

    run_console(daemon.path, interact)


def test_events_follow_while_the_cursor_is_on_the_first(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("5")
        daemon.emit_event_soon(make_log_entry("verdict", "something new", 0))
        await driver.wait_until(lambda: "something new" in cursor_line(driver))
        await driver.press("down")
        line_before = cursor_line(driver)
        daemon.emit_event_soon(make_log_entry("verdict", "newer still", 0))
        await driver.wait_text("newer still")
        assert cursor_line(driver) == line_before

    run_console(daemon.path, interact)


def test_long_lists_are_scrolled(daemon: Daemon) -> None:
    large_status = make_status(
        *(make_lb_view(f"n{i:03}", *endpoint_views(f"10.0.{i}", 4)) for i in range(200))
    )
    daemon.fake_ops.set_status(large_status)

    async def interact(driver: ConsoleDriver) -> None:
        await driver.wait_until(lambda: len(row_list(driver).keys) == 1000)
        await driver.press("2", "G")
        assert "10.0.199.13" in cursor_line(driver)
        await driver.press("pageup", "pagedown", "g")
        assert "10.0.0.10" in cursor_line(driver)
        assert "▾ n000" in driver.text
        await driver.press("pagedown", "pagedown", "down")
        line_before = driver.rows()[5]
        region = row_list(driver).region
        for event_class in (MouseScrollDown, MouseScrollUp):
            event = event_class(None, region.x + 5, region.y + 5, 0, 0, 0, False, False, False)
            driver.console.screen._forward_event(event)
            await driver.settle()
            assert (driver.rows()[5] == line_before) is (event_class is MouseScrollUp)

    run_console(daemon.path, interact)


def test_mouse_clicks_select_tabs_and_rows(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        tab_line = driver.rows()[1]
        await driver.pilot.click("#tabs", offset=(tab_line.index("Endpoints"), 0))
        await driver.settle()
        assert driver.console.lists.active == "endpoints"
        await driver.pilot.click("#endpoints", offset=(5, 3))
        await driver.settle()
        assert " 198.51.100.11 " in cursor_line(driver)
        await driver.pilot.click("#endpoints", offset=(5, 0))
        await driver.wait_text("endpoint▾", "by name")
        await driver.pilot.click("#endpoints", offset=(5, 3), times=2)
        await driver.wait_text("esc closes", "2.0s ago")
        await driver.press("escape")
        key_hint_line = driver.rows()[-1]
        await driver.pilot.click("#keys", offset=(key_hint_line.index("Force"), 0))
        await driver.settle()
        await driver.wait_text("it is treated as down")
        await driver.pilot.click("#kind", offset=(30, 0))
        await driver.wait_text("its health checks are ignored")
        await driver.pilot.click("#cancel")
        await driver.settle()
        assert driver.form_count == 0

    run_console(daemon.path, interact)


def test_filter_fold_sort_and_zoom(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("SHOP down")
        assert len(row_list(driver).keys) == 3
        await driver.press("enter")
        assert row_list(driver).has_focus
        await driver.press("slash")
        assert driver.focused_field_value() == "SHOP down"
        await driver.press("escape")
        assert len(row_list(driver).keys) == 21
        await driver.press("g", "left")
        assert row_list(driver).key == "shop.example.org"
        assert "▸ shop.example.org" in cursor_line(driver)
        assert len(row_list(driver).keys) == 18
        await driver.press("enter", "s")
        names = [key for key in row_list(driver).keys if isinstance(key, str)]
        assert names == sorted(names)
        first_key = row_list(driver).keys[1]
        assert first_key == ("api.example.org", "https://192.0.2.10:443")
        await driver.press("s")
        newest_key = next(key for key in row_list(driver).keys if isinstance(key, str))
        assert newest_key == "api.example.org"
        assert row_list(driver).keys[1:3] == [
            ("api.example.org", f"https://192.0.2.{last_octet}:443") for last_octet in (12, 10)
        ]
        for tab_key, filter_text, expected_row_count in (
            ("3", "fra", 2),
            ("4", "held", 1),
            ("5", "health", 2),
            ("1", "warning", 2),
        ):
            await driver.press(tab_key, "slash")
            await driver.write(filter_text)
            await driver.press("enter")
            assert len(row_list(driver, driver.console.lists.active).keys) == expected_row_count, (
                filter_text
            )
            await driver.press("escape")

    run_console(daemon.path, interact)


def test_enter_on_alert_navigates_to_its_subject(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("y")
        assert driver.console.clipboard == "198.51.100.10 198.51.100.11"
        await driver.press("enter")
        assert (driver.console.lists.active, driver.console.selection.row_key()) == (
            "changes",
            "5f1c9a02",
        )
        await driver.press("1", "down", "enter")
        assert (driver.console.lists.active, driver.console.selection.row_key()) == (
            "members",
            "ams-3",
        )
        await driver.press("1", "down", "down", "enter")
        await driver.wait_text("dnslbctl why api.example.org", "in DNS   192.0.2.10")

    run_console(daemon.path, interact)


def test_command_palette_opens_command_form(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("2", "g", "down", "ctrl+p")
        await driver.wait_until(lambda: isinstance(driver.console.focused, Input))
        await driver.write("force the")
        await driver.wait_text("dnslbctl force-up|force-down ENDPOINT")
        await driver.press("enter")
        await driver.wait_text("up: treat as healthy")
        await driver.press("escape")

    run_console(daemon.path, interact)
