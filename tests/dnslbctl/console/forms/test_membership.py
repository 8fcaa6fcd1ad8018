"""Membership and Raft commands in the console, against a strict fake cluster."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from textual.widgets import Button, Input

from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand, ClusterReply
from tests.dnslbctl.console.actions import reset_view, submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console, run_console_async
from tests.dnslbctl.console.fake_cluster import Cluster
from tests.dnslbctl.console.fault_proxy import fault_proxy
from tests.dnslbctl.console.sample_data import BUSY_STATUS, RAFT_VIEW
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import make_alert

pytestmark = pytest.mark.slow


def member_roles(driver: ConsoleDriver) -> list[tuple[str, str]]:
    return [(m["id"], m["role"]) for m in driver.console.model.members]


async def fill_add_voter_form(driver: ConsoleDriver) -> None:
    """Promotes the non-voter, which the form proposes."""
    await driver.press("a")


async def fill_add_nonvoter_form(driver: ConsoleDriver) -> None:
    await driver.press("n")
    await driver.write("ber-5")
    await driver.press("tab")
    await driver.write("10.20.5.5")  # The port is that of the other members.


async def fill_demote_form(driver: ConsoleDriver) -> None:
    await driver.press("3", "g", "m")
    await driver.write("y")


async def fill_remove_form(driver: ConsoleDriver) -> None:
    await driver.press("3", "g", "r")
    await driver.write("y")


async def open_transfer_form(driver: ConsoleDriver) -> None:
    await driver.press("t")


async def open_snapshot_form(driver: ConsoleDriver) -> None:
    await driver.console.commands.action_snapshot()
    await driver.settle()


CONFIG_INDEX = "183911"
INITIAL_ROLES = [(m.id, m.role) for m in RAFT_VIEW.members]


async def wait_for_config_index(driver: ConsoleDriver) -> None:
    """Wait until the form has fetched the index from the daemon."""
    await driver.wait_until(
        lambda: driver.form.query_one("#previous_index", Input).value == CONFIG_INDEX
    )


COMMAND_CASES = [
    (
        fill_add_voter_form,
        "add_voter",
        ("waw-4", "10.20.4.5:3648", CONFIG_INDEX),
        "waw-4 is now a voter (configuration index 184211)",
    ),
    (
        fill_add_nonvoter_form,
        "add_nonvoter",
        ("ber-5", "10.20.5.5:3648", CONFIG_INDEX),
        "ber-5 is now a non-voter (configuration index 184211)",
    ),
    (
        fill_demote_form,
        "demote_voter",
        ("ams-3", CONFIG_INDEX),
        "ams-3 was demoted to non-voter (configuration index 184211)",
    ),
    (
        fill_remove_form,
        "remove_server",
        ("ams-3", CONFIG_INDEX),
        "ams-3 was removed from the cluster (configuration index 184211)",
    ),
    (
        open_transfer_form,
        "leadership_transfer_to_server",
        ("fra-2", "10.20.2.5:3648"),
        "fra-2 is now the leader (term 43",
    ),
    (open_snapshot_form, "snapshot", (), "snapshot written and log compacted"),
]
PARAMETRIZE_COMMAND_CASES = pytest.mark.parametrize(
    "orders",
    [COMMAND_CASES[::3], pytest.param(COMMAND_CASES, marks=pytest.mark.long)],
    ids=("some", "all"),
)


def test_membership_command_is_sent_and_result_is_shown(daemon: Daemon) -> None:
    fake_ops = daemon.fake_ops

    async def scenario(driver: ConsoleDriver) -> None:
        for fill_form, name, arguments, expected_text in COMMAND_CASES:
            await fill_form(driver)
            if CONFIG_INDEX in arguments:
                await wait_for_config_index(driver)
            await driver.wait_text(f"dnslbctl raft {name.replace('_', '-')}")
            await submit(driver)
            await driver.wait_text(expected_text, "Close")
            fake_ops.members = RAFT_VIEW
            fake_ops.execute = Cluster(fake_ops).execute  # type: ignore[method-assign]
            await driver.wait_until(lambda: member_roles(driver) == INITIAL_ROLES)
            await reset_view(driver)

    run_console(daemon.path, scenario)
    sent_commands = [
        (command.name, command.arguments)
        for command in fake_ops.cluster_commands
        if command.name != "get_configuration"
    ]
    assert sent_commands == [(name, arguments) for _, name, arguments, _ in COMMAND_CASES]


def test_new_member_is_listed_when_its_form_closes(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("3", "down")
        rows = driver.console.lists.active_rows
        selected_id = rows.key
        await fill_add_nonvoter_form(driver)
        await submit(driver)
        await driver.wait_text("Close")
        await driver.press("escape")
        await driver.wait_until(lambda: "ber-5" in rows.keys)  # The clock stands still.
        assert rows.key == selected_id

    asyncio.run(run_console_async(daemon.path, scenario, row_freeze_s=3.0))


@PARAMETRIZE_COMMAND_CASES
def test_a_form_cancelled_sends_nothing(daemon: Daemon, orders: list[Any]) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        for fill_form, *_ in orders:
            await fill_form(driver)
            assert driver.form_count == 1, fill_form
            await driver.press("escape")
            assert driver.form_count == 0
            await reset_view(driver)

    run_console(daemon.path, scenario)
    assert {c.name for c in daemon.fake_ops.cluster_commands} == {"get_configuration"}


@PARAMETRIZE_COMMAND_CASES
def test_refused_command_keeps_form_open_for_correction(daemon: Daemon, orders: list[Any]) -> None:
    real_execute = daemon.fake_ops.execute

    async def refuse(command: ClusterCommand) -> ClusterReply:
        if command.name == "get_configuration":
            return await real_execute(command)
        raise CommandRefused(f"no {command.name} now")

    async def scenario(driver: ConsoleDriver) -> None:
        daemon.fake_ops.execute = refuse  # type: ignore[method-assign]
        for fill_form, name, *_ in orders:
            await fill_form(driver)
            await submit(driver)
            await driver.wait_text(f"✗ no {name} now", "Cancel")
            assert not driver.form.query_one("#do", Button).disabled
            await reset_view(driver)
        assert member_roles(driver) == INITIAL_ROLES

    run_console(daemon.path, scenario)


@PARAMETRIZE_COMMAND_CASES
def test_lost_response_is_not_reported_as_success(
    tmp_path: Path, daemon: Daemon, orders: list[Any]
) -> None:
    fake_ops = daemon.fake_ops

    async def main() -> None:
        async with fault_proxy(tmp_path / "w", daemon.path) as proxy:

            async def scenario(driver: ConsoleDriver) -> None:
                proxy.disconnect_trigger = "POST"  # the index is not reported either, and 0 stays
                for fill_form, *_ in orders:
                    await fill_form(driver)
                    await submit(driver)
                    await driver.wait_wrapped("may or may not have been executed")
                    await driver.wait_text("Close")
                    fake_ops.members = RAFT_VIEW
                    fake_ops.execute = Cluster(fake_ops).execute  # type: ignore[method-assign]
                    await driver.wait_until(lambda: member_roles(driver) == INITIAL_ROLES)
                    await reset_view(driver)

            await run_console_async(proxy.path, scenario)

    asyncio.run(main())
    sent_commands = [c.name for c in fake_ops.cluster_commands if c.name != "get_configuration"]
    assert sent_commands == [name for _, name, *_ in orders], "each once"


def test_concurrent_configuration_change_causes_refusal(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await fill_add_voter_form(driver)
        await wait_for_config_index(driver)
        assert CONFIG_INDEX not in driver.text
        await driver.press("ctrl+o", "end", *["backspace"] * 6)
        await driver.write("183000")
        await submit(driver)
        await driver.wait_text("the configuration is at index 183911, not 183000")
        assert not driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_form_shows_resulting_voter_count_and_quorum(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await fill_add_voter_form(driver)
        await driver.wait_text(
            "voters 3 → 4, quorum 2 → 3",
            "failure tolerance 0 → 0 (3 of 4 voters up once it has joined)",
            "4 voters have the same failure tolerance as 3",
            "a voter is unreachable; consider removing it first",
        )
        await driver.press("escape", "3", "G", "r")
        await driver.wait_text("but only 1 can be reached (fra-1)")
        assert driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_enter_advances_through_fields_to_submit_and_never_cancels(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("n", "enter", "enter", "enter", "enter")
        assert driver.form_count == 1, "what lacks is said, and where one was one stays"
        await driver.press("escape", "t", "enter")
        assert driver.console.focused is driver.form.query_one("#do", Button)
        await driver.press("enter")
        await driver.wait_text("is now the leader (term 43", "Close")

    run_console(daemon.path, scenario)


def test_member_details_show_address_and_config_digest(daemon: Daemon) -> None:
    member = RAFT_VIEW.members[1]

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("3", "G", "enter")
        await driver.wait_text(member.address, member.config_digest, "quorum 2")
        assert driver.form_count == 1

    run_console(daemon.path, scenario)


def test_member_alert_navigates_to_that_member(daemon: Daemon) -> None:
    alert = make_alert("warning", "raft-silent", "ams-3")
    daemon.fake_ops.set_status(replace(BUSY_STATUS, attention=(alert,)))

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("ams-3 is down")
        await driver.press("r")
        await driver.wait_text("Remove a member", "to confirm")
        await driver.press("escape", "enter")
        assert driver.console.lists.active == "members"
        assert driver.console.selection.row_key() == "ams-3"

    run_console(daemon.path, scenario)


def test_remove_form_explains_how_to_add_member_back(daemon: Daemon) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await fill_remove_form(driver)
        await driver.wait_text("stop the member afterwards; add-voter can re-add it with its data")
        assert not driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_leadership_transfer_is_disabled_without_leader(daemon: Daemon) -> None:
    daemon.fake_ops.members = replace(RAFT_VIEW, role="follower", leader=None)

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.wait_text("commands are refused.")
        await driver.press("t")
        await driver.wait_text("there is no leader; an election usually")
        assert driver.form.query_one("#do", Button).disabled

    run_console(daemon.path, scenario)


def test_transfer_form_warns_about_lagging_or_differing_target(daemon: Daemon) -> None:
    members = tuple(
        replace(member, suffrage="voter", lag=5000, role="follower")
        if member.id == "waw-4"
        else member
        for member in RAFT_VIEW.members
    )
    daemon.fake_ops.members = replace(RAFT_VIEW, members=members)

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("3", "g", "down", "t")
        await driver.wait_text(
            "it is 5,000 entries behind and must catch up first",
            "it runs version 0.2.0; this member runs 0.1.0",
            "its configuration differs",
        )
        assert driver.form_count == 1

    run_console(daemon.path, scenario)


@pytest.mark.parametrize("election_mode", ["singleton", "k8s"])
def test_membership_keys_show_notice_without_raft(daemon: Daemon, election_mode: str) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        for key in ("a", "n", "t", "m", "r"):
            await driver.press("3", key)
            assert driver.form_count == 0
            driver.clock_s[0] += 5
        refusal = f"membership commands need Raft; this instance uses election = {election_mode}"
        assert driver.notifications == [refusal] * 5

    run_console(daemon.path, scenario)
    assert daemon.fake_ops.cluster_commands == []
