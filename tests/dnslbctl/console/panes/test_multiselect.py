"""A command on several rows applies to exactly the rows that the operator saw selected."""

from dataclasses import replace
from unittest.mock import patch

import pytest
from msgspec import structs

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.sample_data import BUSY_STATUS
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, ep, make_alert, make_change, make_lb_view

pytestmark = pytest.mark.slow

WWW_URL, MAIL_URL = "http://192.0.2.11:80", "tcp://203.0.113.11:25"


async def mark_endpoint(driver: ConsoleDriver, *search_terms: str) -> None:
    """Marks the first endpoint that these words find."""
    await driver.press("2", "slash")
    await driver.write(" ".join(search_terms))
    await driver.press("enter", "down", "space", "escape")


def test_failed_row_is_reported_and_other_marked_rows_are_processed(daemon: Daemon) -> None:
    async def perform_command(command: Command, timeout_s: float) -> CommandReply:
        daemon.fake_ops.commands.append((command, timeout_s))
        if command.subjects == (MAIL_URL,):
            raise CommandRefused("no, not this one")
        return CommandReply(True, (f"{command.subjects[0]} is drained",))

    async def scenario(driver: ConsoleDriver) -> None:
        await mark_endpoint(driver, "www", "192.0.2.11")
        await mark_endpoint(driver, "mail", "203.0.113.11")
        assert "2 marked" in driver.text
        assert "d Drain 2" in driver.text
        await driver.press("d")
        await driver.write("disk swap")
        await driver.wait_text(
            "2 endpoints of 2 names",
            "www.example.org  healthy endpoints drop from 3 to 2",
            "mail.example.org  healthy endpoints drop from 3 to 2",
            WWW_URL,
            MAIL_URL,
        )
        await submit(driver)
        await driver.wait_text("1 of 2 succeeded", "no, not this one", f"{WWW_URL} is drained")
        await driver.press("enter")
        assert " marked" not in driver.text

    with patch.object(daemon.fake_ops, "perform", perform_command):
        run_console(daemon.path, scenario)
    commands = sorted(
        (structs.replace(cmd, by="", id="") for cmd, _ in daemon.fake_ops.commands), key=str
    )
    assert commands == [
        Command("drain", (url,), "", "disk swap", lb, NOW_WALL + 7200, for_s=7200, keep_others=True)
        for url, lb in ((WWW_URL, "www.example.org"), (MAIL_URL, "mail.example.org"))
    ]


def test_range_selection_excludes_rows_added_later(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("api")
        await driver.press("enter", "down", "space", "down", "v", "escape")
        assert "3 marked" in driver.text
        remaining_lbs_by_name = dict(BUSY_STATUS.loadbalancers)
        api_lb = remaining_lbs_by_name.pop("api.example.org")
        daemon.fake_ops.set_status(replace(BUSY_STATUS, loadbalancers=remaining_lbs_by_name))
        await driver.wait_until(lambda: " marked" not in driver.text)
        daemon.fake_ops.set_status(
            replace(BUSY_STATUS, loadbalancers={**remaining_lbs_by_name, api_lb.name: api_lb})
        )
        await driver.wait_text(api_lb.name)
        assert " marked" not in driver.text, "it is not the row that somebody marked"

    run_console(daemon.path, scenario, size=(100, 40))


def test_drain_of_all_endpoints_of_a_name_skips_the_last_and_needs_confirmation(
    daemon: Daemon,
) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("mail")
        await driver.press("enter", "g", "up", "d")
        await driver.write("move")
        await driver.wait_text(
            "3 endpoints of 1 name", "skipped: draining 203.0.113.12", "type y to confirm"
        )
        await driver.press("escape", "f", "right", "tab")
        await driver.write("move")
        await driver.wait_text(
            "mail.example.org  healthy endpoints drop from 3 to 0", "type y to confirm"
        )

    run_console(daemon.path, scenario, size=(100, 40))
    assert daemon.fake_ops.commands == []


def test_marked_changes_are_approved_together(daemon: Daemon) -> None:
    held_changes = [
        make_change(f"{i}eld", state="held", created_wall=NOW_WALL - i) for i in range(3)
    ]
    daemon.fake_ops.set_status(replace(BUSY_STATUS, changes=tuple(held_changes)))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("4", "space", "space", "x")
        await driver.wait_text("Review 2 held changes")
        await driver.press("right", "tab")
        await driver.write("y")
        await submit(driver)
        await driver.wait_text("done")

    run_console(daemon.path, scenario)
    ((command, _),) = daemon.fake_ops.commands
    assert (command.kind, command.subjects) == ("approve", ("0eld", "1eld"))


def test_a_site_is_drained_from_its_row(daemon: Daemon) -> None:
    endpoints = [ep(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3)]
    endpoints[0] = endpoints[0]._replace(endpoint=replace(endpoints[0].endpoint, site="fra"))
    alert = make_alert("info", "site-degraded", "fra")
    daemon.fake_ops.set_status(
        replace(BUSY_STATUS, attention=(alert,), loadbalancers={"a": make_lb_view("a", *endpoints)})
    )

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_until(
            lambda: driver.console.selection.row_key() == ("site-degraded", "fra")
        )
        await driver.press("d")
        await driver.write("power")
        await driver.wait_text("site fra", "1 address withdrawn and 0 added, in 1 name")
        await driver.press("tab", "tab", "tab")
        await driver.write("y")
        await submit(driver)
        await driver.wait_text("done")

    run_console(daemon.path, scenario)
    ((command, _),) = daemon.fake_ops.commands
    assert (command.kind, command.subjects, command.lb) == ("drain", ("site:fra",), None)
