"""The console shows the focus and what is wrong, marks cut text, and has documented keys."""

import re
from dataclasses import replace

import pytest
from textual.binding import Binding
from textual.widgets import Button

from dnslb.api.alert_groups import grouped
from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title
from dnslb.model.views.status import StatusAlert
from dnslbctl.console.app import Console
from dnslbctl.console.forms.approvals import build_republish_form
from dnslbctl.console.widgets.rowlist import RowList
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL
from tests.repository import ROOT


@pytest.mark.slow
def test_only_the_focused_button_is_highlighted(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("x", "right", "tab", "y")
        cancel_button, submit_button = driver.form.query(Button)
        default_background = cancel_button.rich_style.bgcolor
        for focused_button in (None, cancel_button, submit_button):
            if focused_button is not None:
                driver.form.set_focus(focused_button)
                await driver.settle()
            highlighted_buttons = [
                button
                for button in (cancel_button, submit_button)
                if button.rich_style.bgcolor != default_background
            ]
            assert highlighted_buttons == ([focused_button] if focused_button else [])
            assert not any(button.rich_style.reverse for button in (cancel_button, submit_button))

    run_console(daemon.path, interact)


def test_review_of_grouped_failback_alerts_covers_all_their_names() -> None:
    names = [f"n{index}.example.org" for index in range(4)]
    common_fields = {
        "kind": "held-return",
        "severity": "warning",
        "since": "",
        "sentence": "",
        "next": "",
    }
    (group_alert,) = grouped(
        {**common_fields, "subject": name, "about": {"held": [name]}} for name in names
    )
    commands = build_republish_form(group_alert).preview_commands({"act": "approve"})
    assert commands == [{"kind": "approve", "subjects": [name]} for name in names]


@pytest.mark.slow
def test_text_that_a_small_terminal_cuts_is_marked(daemon: Daemon) -> None:
    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("4")
        await driver.wait_text("4 Changes", "held")
        assert driver.rows()[1].rstrip().endswith("…")
        row = next(row for row in driver.rows() if row.startswith("│>"))
        assert row.rstrip("│┃ ").endswith("…")
        assert driver.rows()[-3].rstrip("│ ").endswith(" …")

    run_console(daemon.path, interact, size=(50, 16))


@pytest.mark.slow
def test_every_alert_row_says_what_is_wrong_at_80_columns(daemon: Daemon) -> None:
    name = f"{'a' * 60}.example.org"
    alerts = [
        StatusAlert("critical", kind, name, NOW_WALL, f"{name} has failed", "") for kind in Kind
    ]
    daemon.fake_ops.set_status(replace(BUSY_STATUS, attention=tuple(alerts)))

    async def interact(driver: ConsoleDriver) -> None:
        await driver.wait_text("CRITICAL")
        alert_titles = re.findall(r"(?m)^│[> ] ✗ CRITICAL  (.*?): (?:change )?a+…", driver.text)
        assert sorted(alert_titles) == sorted(alert_title(kind, "critical") for kind in Kind)

    run_console(daemon.path, interact, size=(80, 3 * len(alerts)))


@pytest.mark.slow
def test_filter_finds_an_alert_by_its_title(daemon: Daemon) -> None:
    alert = StatusAlert("critical", Kind.RESIGNED, "dnslb", NOW_WALL, "another writer", "")
    daemon.fake_ops.set_status(replace(BUSY_STATUS, attention=(alert, *BUSY_STATUS.attention)))

    async def interact(driver: ConsoleDriver) -> None:
        await driver.press("slash", *"fenced", "enter")
        await driver.wait_until(lambda: "WARNING" not in driver.text)
        assert "fenced out: another writer" in driver.text

    run_console(daemon.path, interact)


def test_manual_lists_exactly_the_bound_keys() -> None:
    page = (ROOT / "docs/operations/console.md").read_text()
    documented_keys = re.findall(r"`(.+?)`", " ".join(re.findall(r"(?m)^\| (.+?) \|", page)))
    bindings = Binding.make_bindings([*Console.BINDINGS, *RowList.BINDINGS])
    assert {
        binding.key for binding in Binding.make_bindings((key, "") for key in documented_keys)
    } == {binding.key for binding in bindings}
