"""Panes are sized by their content, and long messages are wrapped instead of cut."""

from dataclasses import replace

import pytest

from dnslbctl.console.panes.pane_heights import HeightDemand, allocate_heights
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS, RAFT_VIEW, make_log_entry
from tests.dnslbctl.daemon import Daemon

pytestmark = pytest.mark.slow

TERMINAL_SIZE = (160, 48)


def widget_text(driver: ConsoleDriver, selector: str) -> str:
    """Return the words inside one widget, with its lines joined."""
    region = driver.console.screen.query_one(selector).region
    lines = [row[region.x : region.right] for row in driver.rows()[region.y : region.bottom]]
    return " ".join(" ".join(lines).replace("┃", " ").split())


def test_alerts_events_and_members_are_shown_in_full(daemon: Daemon) -> None:
    message = " ".join(f"word{i}" for i in range(40))

    async def scenario(driver: ConsoleDriver) -> None:
        # Without a quorum, the summary below the members takes two lines.
        members = tuple(replace(m, reached=m.is_self or None) for m in RAFT_VIEW.members)
        daemon.fake_ops.members = replace(RAFT_VIEW, role="candidate", leader=None, members=members)
        daemon.emit_event_soon(make_log_entry("verdict", message, 0))
        await driver.wait_text("word39", "NO LEADER")
        assert message in widget_text(driver, "#events")
        assert BUSY_STATUS.attention[0].sentence in widget_text(driver, "#now").replace(
            " 11m ", " "
        )
        for member in members:
            assert member.id in widget_text(driver, "#members")
        assert " votes " in widget_text(driver, "#endpoints")

    run_console(daemon.path, scenario, size=TERMINAL_SIZE)


def test_wrapped_rows_scroll_and_are_clicked_as_a_whole(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        for i in range(12):
            daemon.emit_event_soon(
                make_log_entry("verdict", f"first{i}. {'filler ' * 14}last{i}.", 0)
            )
        await driver.press("5")
        await driver.wait_text("last11.")
        await driver.pilot.click("#events", offset=(30, 5))
        await driver.settle()
        assert "first10." in next(row for row in driver.rows() if row.startswith("│>"))
        await driver.press(*["down"] * 10)
        assert "first0." in next(row for row in driver.rows() if row.startswith("│>"))
        assert "last0." in driver.text
        await driver.press("G")
        assert "fra-1 leads, term 42" in driver.text

    run_console(daemon.path, scenario)


def test_ctrl_c_quits_even_while_a_form_is_open(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("p")
        assert driver.form_count == 1
        await driver.press("ctrl+c")
        assert driver.console.return_code == 0

    run_console(daemon.path, scenario)


def test_repaint_after_shutdown_does_nothing(daemon: Daemon) -> None:
    consoles = []

    async def scenario(driver: ConsoleDriver) -> None:
        consoles.append(driver.console)

    run_console(daemon.path, scenario, size=TERMINAL_SIZE)
    (console,) = consoles
    console._changed_parts = {"members"}
    console.paint()
    assert console._changed_parts == {"members"}


def test_changing_a_choice_withdraws_the_confirmation(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("4", "x", "right", "tab", "y")
        assert "type y to confirm" not in driver.text
        await driver.press("shift+tab", "left", "right")
        assert "type y to confirm" in driver.text

    run_console(daemon.path, scenario)


def test_spare_lines_go_to_the_last_pane() -> None:
    assert allocate_heights(30, [HeightDemand(5, 8), HeightDemand(5, 10)]) == [8, 22]


def test_scarce_lines_are_shared_after_the_minimums() -> None:
    assert allocate_heights(
        20, [HeightDemand(10, 10), HeightDemand(3, 50), HeightDemand(3, 50)]
    ) == [
        10,
        5,
        5,
    ]
    assert allocate_heights(8, [HeightDemand(10, 10), HeightDemand(3, 50)]) == [5, 3]
