"""The console during an outage of servers that many names share, at 80 x 24."""

from dataclasses import replace

import pytest

from dnslb.incidents.incident_events import IncidentEventLogger
from dnslb.model.steering import Pool, SteeredName, SteeredView
from dnslb.model.views.drain_progress import DrainProgress
from dnslb.model.views.status import LogEntry, OpenIncident
from dnslbctl.client import Client
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import WWW, settle, start
from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import run_console
from tests.dnslbctl.shared_servers import FAILED, HEALTHY, outage, serving
from tests.doubles.operations import NOW_WALL, ep, make_lb_view, make_status

pytestmark = pytest.mark.slow


@pytest.fixture
def name_count():
    return 6


@pytest.fixture
def served(tmp_path, name_count):
    with serving(outage(name_count), tmp_path / "s") as controller:
        yield controller


def sent(served):
    return [(command.kind, command.subjects, command.lb) for command in served.commands]


@pytest.mark.parametrize("name_count", [135])
def test_first_screen_names_the_servers_and_six_keys_approve_all_withdrawals(served):
    async def scenario(driver):
        await driver.wait_text(f"3 total, 2 down ({', '.join(FAILED)})")
        await driver.press("x", "right")
        await driver.wait_text("from 135 names", f"approve --withdrawals {' '.join(FAILED)}")
        await driver.press("enter", "y", "enter", "enter")
        await driver.wait_text("approved 100 changes", "approved 35 changes")
        await driver.press("escape", "2")
        await driver.wait_text("0 of 135")
        servers = Client(str(served.daemon.path), 10.0).servers(sort="name").value
        await driver.wait_until(lambda: driver.console.model.servers.all() == servers)

    run_console(served.daemon.path, scenario)
    assert served.published() == {HEALTHY}


def test_rejection_is_not_preselected_and_needs_a_confirmation(served):
    async def scenario(driver):
        await driver.press("x", "enter", "enter", "enter")
        await driver.wait_text("choose the action")
        await driver.press("right", "right", "enter", "enter", "enter")
        await driver.wait_text(f"clients will keep getting {FAILED[0]}", "type y to confirm")
        assert served.commands == []
        await driver.press("y", "enter", "enter")
        await driver.wait_text("rejected 6 changes")

    run_console(served.daemon.path, scenario)
    assert served.undecided_ids() == []


def test_commands_on_a_server_are_one_command_for_its_address(served):
    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("6 of 6", "to review 6 held withdrawals", "b Names")
        await driver.press("f")
        await driver.wait_text("Force a server", "choose the state")
        await driver.press("escape", "d")
        await driver.write("disk swap")
        await submit(driver)
        await driver.wait_text("recorded")

    run_console(served.daemon.path, scenario)
    assert sent(served) == [("drain", (FAILED[0],), None)]


def test_drain_of_a_marked_server_shows_when_to_stop_it_and_ends_the_mark(served):
    operations = served.daemon.fake_ops

    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("6 of 6")
        await driver.press("space", "d")
        await driver.write("disk swap")
        await submit(driver)
        await driver.wait_text(f"{FAILED[0]}: clients may still use it")
        served.sim.command("drain", FAILED[0])
        operations.drains = {FAILED[0]: DrainProgress(cached_s=51)}
        operations.set_status(served.sim.status)
        await driver.wait_text(f"{FAILED[0]}: safe to stop in 51s")
        operations.drains = {FAILED[0]: DrainProgress(cached_s=0)}
        await driver.wait_text(f"✓ {FAILED[0]}: safe to stop")
        await driver.press("escape")
        await driver.wait_text("0 of 6  safe to stop; ")
        assert " marked" not in driver.text
        served.sim.command("clear", FAILED[0])
        operations.set_status(served.sim.status)
        await driver.wait_until(lambda: "safe to stop" not in driver.text)

    run_console(served.daemon.path, scenario)


def test_preview_that_is_late_for_the_opening_form_is_requested_again(served, monkeypatch):
    monkeypatch.setattr("dnslbctl.console.preview_fetcher.PREVIEW_TIMEOUT_S", 1e-6)

    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("6 of 6", "to review 6 held withdrawals")
        await driver.press("d")
        await driver.write("disk swap")
        await submit(driver)
        await driver.wait_text("recorded")

    run_console(served.daemon.path, scenario)
    assert sent(served) == [("drain", (FAILED[0],), None)]


def test_form_on_a_name_offers_the_other_names_of_the_server(served):
    async def scenario(driver):
        await driver.press("b", "b", "d")
        await driver.wait_text(f"5 other names use {FAILED[0]}", "--lb n000.example.org")
        await driver.write("disk swap")
        await driver.press("tab", "tab", "tab", "right")
        await driver.wait_text(f"dnslbctl drain {FAILED[0]} --reason")
        await submit(driver)
        await driver.wait_text("recorded")

    run_console(served.daemon.path, scenario)
    assert sent(served) == [("drain", (FAILED[0],), None)]


def test_range_follows_the_cursor_until_it_is_ended(served):
    async def scenario(driver):
        await driver.press("2", "v", "G")
        await driver.wait_text("3 marked")
        await driver.press("k", "v", "j")
        await driver.wait_text("2 marked (esc unmarks)")
        await driver.press("escape", "g")
        await driver.press_at_once("v", "G", "c")
        await driver.wait_text("Clear overrides", "3 servers")

    run_console(served.daemon.path, scenario)


def test_folded_changes_expand_and_are_reviewed_together(served):
    async def scenario(driver):
        await driver.press("4")
        await driver.wait_text("▸ 6 names", "to review all 6")
        row_count = len(driver.console.lists.active_rows.keys)
        await driver.press("enter", "j")
        assert len(driver.console.lists.active_rows.keys) == row_count + 6
        await driver.press("left", "x")
        assert len(driver.console.lists.active_rows.keys) == row_count
        await driver.wait_text("Review 6 held changes")

    run_console(served.daemon.path, scenario)


def test_incident_opens_its_folded_timeline(served):
    entries = [
        LogEntry(NOW_WALL - 99, "verdict", f"{FAILED[0]}: down", {"lb": f"n{index}.example.org"})
        for index in range(6)
    ]
    logger = IncidentEventLogger(
        lambda kind, text, **fields: entries.append(LogEntry(NOW_WALL - 90, kind, text, fields))
    )
    logger.observe([OpenIncident("abc", "critical", "outage", NOW_WALL - 95, None, "2 failed")])
    logger.observe([])
    for entry in entries:
        served.daemon.emit_event_soon(entry)

    async def scenario(driver):
        await driver.press("5")
        await driver.wait_text(f"▸ {FAILED[0]}: down, in 6 names", "abc resolved")
        await driver.press("i")
        await driver.wait_text("critical", "2 failed", "Note: the journal")
        await driver.press("enter")
        await driver.wait_text("dnslbctl incidents abc", "in 6 names", "abc opened")
        await driver.press("right")
        await driver.wait_text("n5.example.org endpoint")
        await driver.press("escape", "escape")
        assert driver.form_count == 0

    run_console(served.daemon.path, scenario)


@pytest.mark.parametrize("keys", [("A",), ("i", "A")])
def test_open_incident_is_acknowledged_from_the_panes_or_the_list(daemon, keys):
    incident = OpenIncident("abc", "critical", "outage (www)", NOW_WALL - 95, None, "2 failed")
    daemon.fake_ops.set_status(replace(make_status(), incidents=(incident,)))

    async def scenario(driver):
        for key in keys:
            await driver.wait_text("2 failed" if key == "A" and "i" in keys else "dnslb")
            await driver.press(key)
        await driver.wait_text("Acknowledge an incident", "outage (www)", "reminders stop")
        await driver.write("restore")
        await driver.wait_text("dnslbctl ack abc --reason restore --for 8h")
        await submit(driver)
        await driver.wait_text("done", "Close")

    run_console(daemon.path, scenario)
    ((command, _),) = daemon.fake_ops.commands
    assert (command.kind, command.subjects, command.for_s) == ("ack", ("abc",), 8 * 3600)


def test_steered_name_is_listed_with_its_pools(daemon):
    pools = (Pool("a.example.org", 9), Pool("b.example.org", 1))
    lbs = (make_lb_view(pool.name, ep(f"tcp://192.0.2.{pool.weight}:80")) for pool in pools)
    view = SteeredView(SteeredName("www.example.org", pools), "verified", "it works")
    status = make_status(*lbs)
    daemon.fake_ops.set_status(status)

    async def scenario(driver):
        await driver.press("2")
        daemon.fake_ops.set_status(replace(status, steered={"www.example.org": view}))
        await driver.wait_text("steered name")
        rows = [row.strip("│ ").split() for row in driver.rows()]
        assert ["a.example.org", "90%", "192.0.2.9"] in rows
        assert ["b.example.org", "10%", "192.0.2.1"] in rows
        await driver.press("G", "k", "k", "enter")
        await driver.wait_text("CONFIGURED SHARE", "it works")

    run_console(daemon.path, scenario)


def test_impact_names_a_server_that_was_stopped_during_its_countdown(tmp_path):
    sim = start(make_balancer(WWW, HEALTHY, *FAILED))
    sim.command("drain", FAILED[0])

    async def scenario(driver):
        await driver.wait_text(f"resolvers may cache {FAILED[0]}", "safe to stop in 51s")
        served.daemon.fake_ops.drains = {FAILED[0]: DrainProgress(cached_s=0)}
        await driver.wait_text("none known")

    with serving(settle(sim, FAILED[0]), tmp_path / "s") as served:
        served.daemon.fake_ops.drains = {FAILED[0]: DrainProgress(cached_s=51)}
        run_console(served.daemon.path, scenario)


def test_removed_address_keeps_its_row_while_the_daemon_follows_it(served):
    async def scenario(driver):
        await driver.press("2")
        await driver.wait_text("6 of 6")
        served.remove(FAILED[0], cached_s=51)
        await driver.wait_text("0 of 6  may be cached for 51s")
        await driver.press("G", "enter")
        await driver.wait_text("no longer an endpoint")
        await driver.press("escape")
        served.daemon.fake_ops.drains = {}
        await driver.wait_until(lambda: "may be cached" not in driver.text)

    run_console(served.daemon.path, scenario)
