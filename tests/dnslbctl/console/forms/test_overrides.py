"""Each override form when it is submitted, cancelled, refused, fails or is interrupted."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from textual.widgets import Button

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from tests.dnslbctl.console.actions import drain, reset_view, submit, to_endpoint
from tests.dnslbctl.console.driver import ConsoleDriver, drive, driven
from tests.dnslbctl.console.fault_proxy import FaultProxy, wire
from tests.dnslbctl.console.sample_data import CROWD, PAUSED, RAFT
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, ep, lb, make_status


async def force(driver: ConsoleDriver) -> None:
    await to_endpoint(driver, "www", "192.0.2.11")
    await driver.press("f", "tab")
    await driver.write("it lies")


async def clear(driver: ConsoleDriver) -> None:
    await to_endpoint(driver, "drained")
    await driver.press("c")


async def pause(driver: ConsoleDriver) -> None:
    await to_endpoint(driver, "www", "192.0.2.11")
    await driver.press("p", "right", "tab")
    await driver.write("move")


async def decide(driver: ConsoleDriver) -> None:
    await driver.press("4", "x", "right", "tab")
    await driver.write("y")


async def drop(driver: ConsoleDriver) -> None:
    await driver.press("x")


async def release(driver: ConsoleDriver) -> None:
    await driver.press("down", "down", "x")


async def delete(driver: ConsoleDriver) -> None:
    await driver.press("down", "down", "x", "right", "tab")
    await driver.write("y")


async def sync(driver: ConsoleDriver) -> None:
    await driver.press("S", "right")


WWW = "http://192.0.2.11:80"
ORDERS = [
    (drain, Command("drain", (WWW,), "", "disk swap", "www.example.org", NOW_WALL + 7200)),
    (force, Command("force-down", (WWW,), "", "it lies", "www.example.org", NOW_WALL + 3600)),
    (clear, Command("clear", ("http://203.0.113.13:80",), "", lb="img.example.org")),
    (pause, Command("pause", ("www.example.org",), "", "move", None, NOW_WALL + 1800)),
    (decide, Command("approve", ("5f1c9a02",), "")),
    (drop, Command("drop", ("5f1c9a02",), "")),
    (release, Command("release", ("old.example.org",), "")),
    (delete, Command("release", ("old.example.org",), "", delete=True)),
    (sync, Command("sync", ("example.org",), "")),
]

# The form handles a command's outcome in the same way for all commands.
SOME_OR_ALL = pytest.mark.parametrize(
    "orders", [ORDERS[::4], pytest.param(ORDERS, marks=pytest.mark.long)], ids=("some", "all")
)


@SOME_OR_ALL
def test_escape_closes_form_without_sending_command(daemon: Daemon, orders: list[Any]) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        for fill, command in orders:
            await fill(driver)
            assert f" {command.kind} " in driver.text, "the form shows the verb that does the same"
            await driver.press("escape")
            assert driver.forms == 0
            await reset_view(driver)

    drive(daemon.path, hand)
    assert daemon.fake_ops.commands == []


def test_command_is_sent_as_entered_and_can_be_corrected_if_refused(daemon: Daemon) -> None:
    refused = [ORDERS[1][1]]

    async def hand(driver: ConsoleDriver) -> None:
        for number, (fill, command) in enumerate(ORDERS):
            await fill(driver)
            if command in refused:
                daemon.fake_ops.command_reply = CommandRefused(f"no {command.kind} now")
                await submit(driver)
                await driver.until_shown(f"no {command.kind} now", "Cancel")
                assert driver.console.focused.id != "cancel", "enter must not throw it away"
            daemon.fake_ops.command_reply = CommandReply(True, (f"address {number} left DNS",))
            await submit(driver)
            await driver.until_shown(f"address {number} left DNS", "Close")
            await driver.press("enter")
            assert driver.forms == 0
            await reset_view(driver)

    drive(daemon.path, hand)
    assert {timeout_s for _, timeout_s in daemon.fake_ops.commands} == {30.0}
    found = [replace(one, by="", id="", for_s=None) for one, _ in daemon.fake_ops.commands]
    assert found == [
        command for _, command in ORDERS for _ in range(2 if command in refused else 1)
    ]


@SOME_OR_ALL
def test_form_without_leader_names_members_to_start(daemon: Daemon, orders: list[Any]) -> None:
    alone = tuple(replace(m, reached=m.id == "fra-1", role="follower") for m in RAFT.members)

    async def hand(driver: ConsoleDriver) -> None:
        for fill, _ in orders:
            await fill(driver)
            daemon.fake_ops.members = replace(RAFT, role="candidate", leader=None, members=alone)
            await driver.until_shown("fra-2 and ams-3 are unreachable", "input")
            assert driver.form.query_one("#do", Button).disabled
            daemon.fake_ops.members = RAFT
            await driver.until(lambda: not driver.form.query_one("#do", Button).disabled)
            await reset_view(driver)

    drive(daemon.path, hand)
    assert daemon.fake_ops.commands == []


@SOME_OR_ALL
def test_lost_response_is_not_reported_as_success(
    tmp_path: Path, daemon: Daemon, orders: list[Any]
) -> None:
    async def main() -> None:
        async with wire(tmp_path / "w", daemon.path) as between:

            async def hand(driver: ConsoleDriver) -> None:
                between.cut_at = "/commands"
                for fill, _ in orders:
                    await fill(driver)
                    await submit(driver)
                    await driver.until_shown("the command may or may", "been executed", "Close")
                    await reset_view(driver)
                sent = [one.partition("?")[0] for one in between.requests if "/commands" in one]
                assert sent == ["POST /v1/commands"] * len(orders), "each once"

            await driven(between.path, hand)

    asyncio.run(main())
    assert len(daemon.fake_ops.commands) == len(orders)


def test_burst_of_keys_has_same_effect_as_slow_typing(daemon: Daemon) -> None:
    """On a slow connection keys arrive in bursts, and must reach the same pane, row, form and
    fields.
    """

    async def hand(driver: ConsoleDriver) -> None:
        await driver.burst("2", "G", "k", "d", *"disk", "tab", "home", "delete", "1")
        await driver.until(lambda: driver.forms == 1 and driver.form_value() == "1h")
        assert driver.form.values()["reason"] == "disk"
        await driver.until_shown("192.0.2.11 of www.example.org")
        await driver.burst("escape", "3", "G", "n", *"ber-5", "down", *"b:1")
        await driver.until(lambda: driver.forms == 1 and driver.form_value() == "b:1")
        assert driver.form.values()["id"] == "ber-5"
        await driver.burst("escape", "3", "G", "j", "g", "m")
        await driver.until_shown("Demote a voter", "ams-3  voter, follower")
        await driver.burst("escape", "2", "G", "k", "f", "j", "tab", "x", "y", "backspace")
        await driver.until(lambda: driver.forms == 1 and driver.form_value() == "x")
        assert driver.form.values()["kind"] == "force-up"
        words = (*"203.0.113.1x", "backspace", "2")
        await driver.burst("escape", "2", "slash", *words, "enter", "g", "d")
        await driver.until_shown("203.0.113.12 of img.example.org")

    drive(daemon.path, hand)


# -------------------------------------------------------------------------------- of single forms


def test_resume_shows_what_will_be_written(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(PAUSED)

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("PAUSED: ALL DNS UPDATES by kim", "INC-4471 move")
        await driver.press("p")
        await driver.until_shown(
            "1 pending change may be applied immediately", "api.example.org A -192.0.2.12"
        )
        await submit(driver)
        await driver.until_shown("done")

    drive(daemon.path, hand)
    ((found, _),) = daemon.fake_ops.commands
    assert (found.kind, found.subjects) == ("resume", ())


def test_risky_command_requires_typed_confirmation(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await to_endpoint(driver, "api", "192.0.2.10")
        view = CROWD.loadbalancers["api.example.org"]
        lower = replace(view, min_published=3)
        daemon.fake_ops.set_status(
            replace(CROWD, loadbalancers={**CROWD.loadbalancers, view.name: lower})
        )
        await driver.until(lambda: driver.console.model.lbs[view.name].head["min_published"] == 3)
        await driver.press("d")
        await driver.write("because")
        await driver.until_shown(
            "healthy endpoints drop from 3 to 2 (min-published 3)", "fewer than min-published"
        )
        button = driver.form.query_one("#do", Button)
        assert button.disabled
        await driver.press("tab", "tab")
        await driver.write("n")
        assert button.disabled
        await driver.press("backspace", "y")
        await submit(driver)
        await driver.until_shown("done")

    drive(daemon.path, hand)
    ((found, _),) = daemon.fake_ops.commands
    assert found.insist


def test_last_healthy_endpoint_cannot_be_drained(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await to_endpoint(driver, "shop", "198.51.100.12")
        await driver.press("d")
        await driver.write("because")
        await driver.until_shown("cannot drain the last healthy endpoint")
        assert driver.form.query_one("#do", Button).disabled
        await driver.press("enter", "enter", "enter")

    drive(daemon.path, hand)
    assert daemon.fake_ops.commands == []


def test_open_form_is_revalidated_against_latest_status(daemon: Daemon) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await driver.press("4", "x")
        assert not driver.form.query_one("#do", Button).disabled
        daemon.fake_ops.set_status(replace(CROWD, changes=()))
        await driver.until_shown("5f1c9a02 is no longer held")
        assert driver.form.query_one("#do", Button).disabled

    drive(daemon.path, hand)


def test_form_keeps_its_subject_when_rows_change(daemon: Daemon) -> None:
    """The list changes beneath the form, and the endpoint may fail or leave the configuration."""

    async def hand(driver: ConsoleDriver) -> None:
        await drain(driver)
        await driver.until_shown("www.example.org, now up, in DNS")
        lbs = {n: v for n, v in CROWD.loadbalancers.items() if n != "www.example.org"}
        dead = lb("www.example.org", ep(WWW, "down"))
        daemon.fake_ops.set_status(replace(CROWD, loadbalancers={**lbs, dead.name: dead}))
        await driver.until_shown("www.example.org, now down, not in DNS")
        daemon.fake_ops.set_status(replace(CROWD, loadbalancers=lbs))
        await driver.until_shown(f"{WWW} is not an endpoint of")
        assert driver.form.query_one("#do", Button).disabled

    drive(daemon.path, hand)


def test_no_command_is_sent_while_daemon_is_unreachable(tmp_path: Path, daemon: Daemon) -> None:
    async def main() -> None:
        async with wire(tmp_path / "w", daemon.path) as between:
            await driven(between.path, lambda driver: _cut_under_a_form(driver, between))

    asyncio.run(main())
    assert daemon.fake_ops.commands == []


async def _cut_under_a_form(driver: ConsoleDriver, between: FaultProxy) -> None:
    await drain(driver)
    await between.cut()
    await driver.until_shown("commands are disabled: no connection")
    assert driver.form.query_one("#do", Button).disabled
    await between.start()
    await driver.until(lambda: not driver.console.feed.offline)
    await driver.until_shown("healthy endpoints drop from 3 to 2")
    assert "disk swap" in driver.text, "what was typed is still there"
    assert not driver.form.query_one("#do", Button).disabled


def test_command_result_is_shown_after_form_is_closed(daemon: Daemon) -> None:
    """The outcome is shown even if the operator closes the form early."""

    async def main() -> None:
        path = daemon.path.with_name("w")
        async with wire(path, daemon.path) as between:

            async def hand(driver: ConsoleDriver) -> None:
                await drain(driver)
                between.hold()
                await submit(driver)
                await driver.until_shown("waiting for the command to take effect", "Hide")
                await driver.press("escape")
                assert driver.forms == 0
                between.release()
                await driver.until(lambda: driver.told == ["✓ done"])

            await driven(path, hand)

    asyncio.run(main())
    assert len(daemon.fake_ops.commands) == 1


def test_actions_without_a_target_show_a_message(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(replace(CROWD, changes=(), released=(), attention=()))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until(lambda: not driver.console.model.changes)
        for key in ("d", "f", "c", "x", "w"):
            await driver.press(key, key)
            assert driver.forms == 0, key
            driver.clock_s[0] += 5
        assert len(driver.told) == 5, "a key that is held down is answered once"

    drive(daemon.path, hand)


def test_form_shows_the_published_address_before_the_check(daemon: Daemon) -> None:
    view = ep("http://10.0.0.7:80")
    view = view._replace(endpoint=replace(view.endpoint, address="192.0.2.7"))
    daemon.fake_ops.set_status(make_status(lb("www.example.org", view)))

    async def hand(driver: ConsoleDriver) -> None:
        await to_endpoint(driver, "192.0.2.7")
        await driver.press("d")
        await driver.until_shown("192.0.2.7 of www.example.org, now up")

    drive(daemon.path, hand)
