"""Each override form when it is submitted, cancelled, refused, fails or is interrupted."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs
from textual.widgets import Button

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from tests.dnslbctl.console.actions import fill_drain_form, reset_view, select_endpoint, submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console, run_console_async
from tests.dnslbctl.console.fault_proxy import FaultProxy, fault_proxy
from tests.dnslbctl.console.sample_data import BUSY_STATUS, PAUSED_STATUS, RAFT_VIEW
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import NOW_WALL, ep, make_lb_config, make_lb_view, make_status

pytestmark = pytest.mark.slow


async def fill_force_form(driver: ConsoleDriver) -> None:
    await select_endpoint(driver, "www", "192.0.2.11")
    await driver.press("f", "tab")
    await driver.write("it lies")


async def fill_clear_form(driver: ConsoleDriver) -> None:
    await select_endpoint(driver, "drained")
    await driver.press("c")


async def fill_pause_form(driver: ConsoleDriver) -> None:
    await select_endpoint(driver, "www", "192.0.2.11")
    await driver.press("p", "right", "tab")
    await driver.write("move")


async def fill_approve_form(driver: ConsoleDriver) -> None:
    await driver.press("4", "x", "right", "tab")
    await driver.write("y")


async def fill_drop_form(driver: ConsoleDriver) -> None:
    await driver.press("x", "right", "right", "tab")
    await driver.write("y")


async def fill_release_form(driver: ConsoleDriver) -> None:
    await driver.press("down", "down", "x", "right")


async def fill_delete_form(driver: ConsoleDriver) -> None:
    await driver.press("down", "down", "x", "right", "right", "tab")
    await driver.write("y")


async def fill_sync_form(driver: ConsoleDriver) -> None:
    await driver.press("S", "right")


WWW_URL = "http://192.0.2.11:80"
COMMAND_CASES = [
    (
        fill_drain_form,
        Command("drain", (WWW_URL,), "", "disk swap", "www.example.org", NOW_WALL + 7200),
    ),
    (
        fill_force_form,
        Command("force-down", (WWW_URL,), "", "it lies", "www.example.org", NOW_WALL + 3600),
    ),
    (fill_clear_form, Command("clear", ("http://203.0.113.13:80",), "", lb="img.example.org")),
    (fill_pause_form, Command("pause", ("www.example.org",), "", "move", None, NOW_WALL + 1800)),
    (fill_approve_form, Command("approve", ("5f1c9a02",), "")),
    (fill_drop_form, Command("drop", ("5f1c9a02",), "")),
    (fill_release_form, Command("release", ("old.example.org",), "")),
    (fill_delete_form, Command("release", ("old.example.org",), "", delete=True)),
    (fill_sync_form, Command("sync", ("example.org",), "")),
]

# The form handles a command's outcome in the same way for all commands.
PARAMETRIZE_COMMAND_CASES = pytest.mark.parametrize(
    "orders",
    [COMMAND_CASES[::4], pytest.param(COMMAND_CASES, marks=pytest.mark.long)],
    ids=("some", "all"),
)


@PARAMETRIZE_COMMAND_CASES
def test_escape_closes_form_without_sending_command(daemon: Daemon, orders: list[Any]) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        for fill_form, command in orders:
            await fill_form(driver)
            assert f" {command.kind} " in driver.text, "the form shows the verb that does the same"
            await driver.press("escape")
            assert driver.form_count == 0
            await reset_view(driver)

    run_console(daemon.path, scenario)
    assert daemon.fake_ops.commands == []


def test_command_is_sent_as_entered_and_can_be_corrected_if_refused(daemon: Daemon) -> None:
    refused_commands = [COMMAND_CASES[1][1]]

    async def scenario(driver: ConsoleDriver) -> None:
        for i, (fill_form, command) in enumerate(COMMAND_CASES):
            await fill_form(driver)
            if command in refused_commands:
                daemon.fake_ops.command_reply = CommandRefused(f"no {command.kind} now")
                await submit(driver)
                await driver.wait_text(f"no {command.kind} now", "Cancel")
                assert driver.console.focused.id != "cancel", "enter must not throw it away"
            daemon.fake_ops.command_reply = CommandReply(True, (f"address {i} left DNS",))
            await submit(driver)
            await driver.wait_text(f"address {i} left DNS", "Close")
            await driver.press("enter")
            assert driver.form_count == 0
            await reset_view(driver)

    run_console(daemon.path, scenario)
    assert {timeout_s for _, timeout_s in daemon.fake_ops.commands} == {30.0}
    sent_commands = [
        structs.replace(cmd, by="", id="", for_s=None) for cmd, _ in daemon.fake_ops.commands
    ]
    assert sent_commands == [
        structs.replace(command, keep_others=command.kind in ("drain", "force-down"))
        for _, command in COMMAND_CASES
        for _ in range(2 if command in refused_commands else 1)
    ]


@PARAMETRIZE_COMMAND_CASES
def test_form_without_leader_names_members_to_start(daemon: Daemon, orders: list[Any]) -> None:
    members = tuple(replace(m, reached=m.id == "fra-1", role="follower") for m in RAFT_VIEW.members)

    async def scenario(driver: ConsoleDriver) -> None:
        for fill_form, _ in orders:
            await fill_form(driver)
            daemon.fake_ops.members = replace(
                RAFT_VIEW, role="candidate", leader=None, members=members
            )
            await driver.wait_text("fra-2 and ams-3 are unreachable", "input")
            assert driver.form.query_one("#do", Button).disabled
            daemon.fake_ops.members = RAFT_VIEW
            await driver.wait_until(lambda: not driver.form.query_one("#do", Button).disabled)
            await reset_view(driver)

    run_console(daemon.path, scenario)
    assert daemon.fake_ops.commands == []


@PARAMETRIZE_COMMAND_CASES
def test_lost_response_is_not_reported_as_success(
    tmp_path: Path, daemon: Daemon, orders: list[Any]
) -> None:
    async def main() -> None:
        async with fault_proxy(tmp_path / "w", daemon.path) as proxy:

            async def scenario(driver: ConsoleDriver) -> None:
                proxy.disconnect_trigger = "/commands"
                for fill_form, _ in orders:
                    await fill_form(driver)
                    await submit(driver)
                    await driver.wait_wrapped("may or may not have been executed")
                    await driver.wait_text("Close")
                    await reset_view(driver)
                sent_requests = [
                    line.partition("?")[0] for line in proxy.request_lines if "/commands" in line
                ]
                assert sent_requests == ["POST /v1/commands"] * len(orders), "each once"

            await run_console_async(proxy.path, scenario)

    asyncio.run(main())
    assert len(daemon.fake_ops.commands) == len(orders)


def test_burst_of_keys_has_same_effect_as_slow_typing(daemon: Daemon) -> None:
    """On a slow connection keys arrive in bursts, and must reach the same pane, row, form and
    fields.
    """

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press_at_once("2", "G", "k", "d", *"disk", "tab", "home", "delete", "1")
        await driver.wait_until(
            lambda: driver.form_count == 1 and driver.focused_field_value() == "1h"
        )
        assert driver.form.values()["reason"] == "disk"
        await driver.wait_text("192.0.2.11 of www.example.org")
        await driver.press_at_once("escape", "3", "G", "n", *"ber-5", "down", *"b:1")
        await driver.wait_until(
            lambda: driver.form_count == 1 and driver.focused_field_value() == "b:1"
        )
        assert driver.form.values()["id"] == "ber-5"
        await driver.press_at_once("escape", "3", "G", "j", "g", "m")
        await driver.wait_text("Demote a voter", "ams-3  voter, follower")
        await driver.press_at_once("escape", "2", "G", "k", "f", "j", "tab", "x", "y", "backspace")
        await driver.wait_until(
            lambda: driver.form_count == 1 and driver.focused_field_value() == "x"
        )
        assert driver.form.values()["kind"] == "force-up"
        keys = (*"203.0.113.1x", "backspace", "2")
        await driver.press_at_once("escape", "2", "slash", *keys, "enter", "g", "d")
        await driver.wait_text("203.0.113.12 of img.example.org")

    run_console(daemon.path, scenario)


# -------------------------------------------------------------------------------- of single forms


def test_resume_shows_what_will_be_written(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(PAUSED_STATUS)

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("PAUSED: ALL DNS UPDATES by kim", "INC-4471 move")
        await driver.press("p")
        await driver.wait_text(
            "1 pending change may be applied immediately", "api.example.org A -192.0.2.12"
        )
        await submit(driver)
        await driver.wait_text("done")

    run_console(daemon.path, scenario)
    ((command, _),) = daemon.fake_ops.commands
    assert (command.kind, command.subjects) == ("resume", ())


def test_risky_command_requires_typed_confirmation(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await select_endpoint(driver, "api", "192.0.2.10")
        api_lb = BUSY_STATUS.loadbalancers["api.example.org"]
        strict_lb = replace(api_lb, config=make_lb_config(min_published=3))
        daemon.fake_ops.set_status(
            replace(
                BUSY_STATUS, loadbalancers={**BUSY_STATUS.loadbalancers, api_lb.name: strict_lb}
            )
        )
        await driver.wait_until(
            lambda: driver.console.model.lbs[api_lb.name].head["min_published"] == 3
        )
        await driver.press("d")
        await driver.write("because")
        await driver.wait_text(
            "healthy endpoints drop from 3 to 2 (min-published 3)", "below min-published"
        )
        submit_button = driver.form.query_one("#do", Button)
        assert submit_button.disabled
        await driver.press("tab", "tab", "tab", "tab")
        await driver.write("n")
        assert submit_button.disabled
        await driver.press("backspace", "y")
        await submit(driver)
        await driver.wait_text("done")

    run_console(daemon.path, scenario)
    ((command, _),) = daemon.fake_ops.commands
    assert command.is_confirmed


def test_last_healthy_endpoint_cannot_be_drained(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await select_endpoint(driver, "shop", "198.51.100.12")
        await driver.press("d")
        await driver.write("because")
        await driver.wait_text("✗ draining")
        assert driver.form.query_one("#do", Button).disabled
        await driver.press("enter", "enter", "enter")

    run_console(daemon.path, scenario)
    assert daemon.fake_ops.commands == []


def test_open_form_is_revalidated_against_latest_status(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await fill_approve_form(driver)
        assert not driver.form.query_one("#do", Button).disabled
        daemon.fake_ops.set_status(replace(BUSY_STATUS, changes=()))
        await driver.wait_text("5f1c9a02 is no longer held")
        assert driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_form_keeps_its_subject_when_rows_change(daemon: Daemon) -> None:
    """The list changes beneath the form, and the endpoint may fail or leave the configuration."""

    async def scenario(driver: ConsoleDriver) -> None:
        await fill_drain_form(driver)
        await driver.wait_text("www.example.org, now up, in DNS")
        other_lbs_by_name = {
            name: lb_view
            for name, lb_view in BUSY_STATUS.loadbalancers.items()
            if name != "www.example.org"
        }
        down_lb = make_lb_view("www.example.org", ep(WWW_URL, "down"))
        daemon.fake_ops.set_status(
            replace(BUSY_STATUS, loadbalancers={**other_lbs_by_name, down_lb.name: down_lb})
        )
        await driver.wait_text("www.example.org, now down, not in DNS")
        daemon.fake_ops.set_status(replace(BUSY_STATUS, loadbalancers=other_lbs_by_name))
        await driver.wait_text("unknown load balancer www.example.org")
        assert driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_no_command_is_sent_while_daemon_is_unreachable(tmp_path: Path, daemon: Daemon) -> None:
    async def main() -> None:
        async with fault_proxy(tmp_path / "w", daemon.path) as proxy:
            await run_console_async(
                proxy.path, lambda driver: _disconnect_with_open_form(driver, proxy)
            )

    asyncio.run(main())
    assert daemon.fake_ops.commands == []


async def _disconnect_with_open_form(driver: ConsoleDriver, proxy: FaultProxy) -> None:
    await fill_drain_form(driver)
    await proxy.disconnect()
    await driver.wait_text("commands are disabled: no connection")
    assert driver.form.query_one("#do", Button).disabled
    await proxy.start()
    await driver.wait_until(lambda: not driver.console.feed.offline)
    await driver.wait_text("healthy endpoints drop from 3 to 2")
    assert "disk swap" in driver.text, "what was typed is still there"
    assert not driver.form.query_one("#do", Button).disabled


def test_command_result_is_shown_after_form_is_closed(daemon: Daemon) -> None:
    """The outcome is shown even if the operator closes the form early."""

    async def main() -> None:
        path = daemon.path.with_name("w")
        async with fault_proxy(path, daemon.path) as proxy:

            async def scenario(driver: ConsoleDriver) -> None:
                await fill_drain_form(driver)
                proxy.pause()
                await submit(driver)
                await driver.wait_text("waiting for the command to take effect", "Hide")
                await driver.press("escape")
                assert driver.form_count == 0
                proxy.resume()
                expected = "the summary (key 1) shows when the server may be stopped\n✓ done"
                await driver.wait_until(lambda: driver.notifications == [expected])

            await run_console_async(path, scenario)

    asyncio.run(main())
    assert len(daemon.fake_ops.commands) == 1


def test_actions_without_a_target_show_a_message(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(replace(BUSY_STATUS, changes=(), released_names=(), attention=()))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_until(lambda: not driver.console.model.changes)
        for key in ("d", "f", "c", "x", "w"):
            await driver.press(key, key)
            assert driver.form_count == 0, key
            driver.clock_s[0] += 5
        assert len(driver.notifications) == 5, "a key that is held down is answered once"

    run_console(daemon.path, scenario)


def test_form_shows_the_published_address_before_the_check(daemon: Daemon) -> None:
    endpoint_view = ep("http://10.0.0.7:80")
    endpoint_view = endpoint_view._replace(
        endpoint=replace(endpoint_view.endpoint, address="192.0.2.7")
    )
    daemon.fake_ops.set_status(make_status(make_lb_view("www.example.org", endpoint_view)))

    async def scenario(driver: ConsoleDriver) -> None:
        await select_endpoint(driver, "192.0.2.7")
        await driver.press("d")
        await driver.wait_text("192.0.2.7 of www.example.org, now up")

    run_console(daemon.path, scenario)
