"""A command on several rows applies to exactly the rows that the operator saw selected."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

from textual.widgets import Button

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import ConsoleDriver, drive
from tests.dnslbctl.console.sample_data import CROWD
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, change, ep, lb, make_alert

WWW, MAIL = "http://192.0.2.11:80", "tcp://203.0.113.11:25"


async def mark(driver: ConsoleDriver, *words: str) -> None:
    """Marks the first endpoint that these words find."""
    await driver.press("2", "slash")
    await driver.write(" ".join(words))
    await driver.press("enter", "down", "space", "escape")


def test_failed_row_is_reported_and_other_marked_rows_are_processed(daemon: Daemon) -> None:
    """The failed row also stays marked."""

    async def perform(command: Command, timeout_s: float) -> CommandReply:
        daemon.fake_ops.commands.append((command, timeout_s))
        if command.subjects == (MAIL,):
            raise CommandRefused("no, not this one")
        return CommandReply(True, (f"{command.subjects[0]} is drained",))

    async def hand(driver: ConsoleDriver) -> None:
        await mark(driver, "www", "192.0.2.11")
        await mark(driver, "mail", "203.0.113.11")
        assert "2 marked" in driver.text
        assert "d Drain 2" in driver.text
        await driver.press("d")
        await driver.write("disk swap")
        await driver.until_shown(
            "2 endpoints of 2 names",
            "www.example.org  healthy endpoints drop from 3 to 2",
            "mail.example.org  healthy endpoints drop from 3 to 2",
            WWW,
            MAIL,
        )
        await submit(driver)
        await driver.until_shown("1 of 2 succeeded", "no, not this one", f"{WWW} is drained")
        await driver.press("enter")
        assert "1 marked" in driver.text
        await driver.press("escape")
        assert " marked" not in driver.text

    with patch.object(daemon.fake_ops, "perform", perform):
        drive(daemon.path, hand)
    found = sorted((replace(one, by="", id="") for one, _ in daemon.fake_ops.commands), key=str)
    assert found == [
        Command("drain", (subject,), "", "disk swap", lb, NOW_WALL + 7200, for_s=7200)
        for subject, lb in ((WWW, "www.example.org"), (MAIL, "mail.example.org"))
    ]


def test_range_selection_excludes_rows_added_later(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("api")
        await driver.press("enter", "down", "space", "down", "v", "escape")
        assert "3 marked" in driver.text
        gone = dict(CROWD.loadbalancers)
        api = gone.pop("api.example.org")
        daemon.fake_ops.set_status(replace(CROWD, loadbalancers=gone))
        await driver.until(lambda: " marked" not in driver.text)
        daemon.fake_ops.set_status(replace(CROWD, loadbalancers={**gone, api.name: api}))
        await driver.until_shown(api.name)
        assert " marked" not in driver.text, "it is not the row that somebody marked"

    drive(daemon.path, hand, size=(100, 40))


def test_drain_of_all_endpoints_of_a_name_is_disabled(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await driver.press("2", "slash")
        await driver.write("mail")
        await driver.press("enter", "g", "up", "d")
        await driver.write("move")
        await driver.until_shown("3 endpoints of 1 name", "no healthy endpoint would remain")
        assert driver.form.query_one("#do", Button).disabled
        await driver.press("escape", "f", "tab")
        await driver.write("move")
        await driver.until_shown(
            "mail.example.org  healthy endpoints drop from 3 to 0", "type y to confirm"
        )

    drive(daemon.path, hand, size=(100, 40))
    assert daemon.fake_ops.commands == []


def test_marked_changes_are_approved_together(daemon: Daemon) -> None:
    held = [change(f"{i}eld", state="held", created_wall=NOW_WALL - i) for i in range(3)]
    daemon.fake_ops.set_status(replace(CROWD, changes=tuple(held)))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.press("4", "space", "space", "x")
        await driver.until_shown("Review 2 held changes")
        await driver.press("right", "tab")
        await driver.write("y")
        await submit(driver)
        await driver.until_shown("done")

    drive(daemon.path, hand)
    ((found, _),) = daemon.fake_ops.commands
    assert (found.kind, found.subjects) == ("approve", ("0eld", "1eld"))


def test_a_site_is_drained_from_its_row(daemon: Daemon) -> None:
    there = [ep(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3)]
    there[0] = there[0]._replace(endpoint=replace(there[0].endpoint, site="fra"))
    about = make_alert("info", "site-degraded", "fra")
    daemon.fake_ops.set_status(
        replace(CROWD, attention=(about,), loadbalancers={"a": lb("a", *there)})
    )

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until(lambda: driver.console.selection.key() == ("site-degraded", "fra"))
        await driver.press("d")
        await driver.write("power")
        await driver.until_shown("site fra", "withdraws 1 endpoint from 1 name")
        await driver.press("tab", "tab")
        await driver.write("y")
        await submit(driver)
        await driver.until_shown("done")

    drive(daemon.path, hand)
    ((found, _),) = daemon.fake_ops.commands
    assert (found.kind, found.subjects, found.lb) == ("drain", ("site:fra",), None)
