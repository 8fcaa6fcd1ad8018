"""When half of the endpoints fail, one alert appears, and one key decides all its held changes."""

from __future__ import annotations

from dataclasses import replace

from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command, CommandReply
from dnslbctl.console.forms.approvals import bulk_approval_form
from dnslbctl.state.viewmodel import ViewModel
from tests.dnslbctl.console.driver import ConsoleDriver, drive
from tests.dnslbctl.console.watch_events import request_preview, snapshot
from tests.dnslbctl.daemon import Daemon
from tests.doubles.operations import change, ep, lb, make_alert, make_status

NAMES = ("api", "img", "www")
IDS = tuple(f"0000000{number}" for number in range(len(NAMES)))
HELD = tuple(
    change(
        id_,
        key=RRsetKey(name, "A"),
        state="held",
        before=(f"192.0.{number}.1", f"192.0.{number}.2", f"192.0.{number}.3"),
        after=(f"192.0.{number}.3",),
    )
    for number, (id_, name) in enumerate(zip(IDS, NAMES, strict=True))
)
WORDS = "26 of 40 endpoints died at once: 20 withdrawn, 6 held"
OUTAGE = make_alert(kind="outage", subject="192.0.0.1")._replace(
    sentence=WORDS, next=f"dnslbctl approve {' '.join(IDS)}, or drop to leave them"
)
EFFECTS = tuple(
    make_alert(kind="held-withdrawal", subject=i)._replace(part_of="192.0.0.1") for i in IDS
)
STATUS = make_status(
    *(lb(name, ep(f"tcp://192.0.{number}.1:80")) for number, name in enumerate(NAMES)),
    changes=HELD,
    attention=(OUTAGE, *EFFECTS),
)


def test_every_address_is_listed_and_only_these_are_approved() -> None:
    found = ViewModel()
    found.apply(snapshot(STATUS))
    about = found.status["attention"][0]
    form = bulk_approval_form(about["sentence"], found.held_changes_of_alert(about))
    request_preview(form, found, STATUS)
    evaluation = form.evaluate({"act": "approve"}, found)
    assert evaluation.request.body["subjects"] == [*IDS]
    assert evaluation.needs_confirmation
    said = ["".join(text for text, _ in line) for line in evaluation.effects]
    assert said[-3:] == [
        f"{name} A  -192.0.{number}.1 -192.0.{number}.2" for number, name in enumerate(NAMES)
    ]
    # One recovers meanwhile, and another change is held instead, which was not shown.
    other = replace(HELD[0], id="ffffffff")
    request_preview(form, found, replace(STATUS, changes=(other, *HELD[1:])))
    evaluation = form.evaluate({"act": "approve"}, found)
    assert evaluation.request.body["subjects"] == [*IDS[1:]]
    assert evaluation.needs_confirmation
    request_preview(form, found, replace(STATUS, changes=(other,)))
    assert form.evaluate({"act": "approve"}, found).blocker


def test_held_changes_of_outage_are_found_with_older_daemon() -> None:
    """That daemon does not report what its alerts are about."""
    event = snapshot(STATUS)
    for one in event["status"]["attention"]:
        del one["about"]
    found = ViewModel()
    found.apply(event)
    assert [
        change["id"] for change in found.held_changes_of_alert(found.status["attention"][0])
    ] == [*IDS]


def test_one_form_approves_all_held_changes_of_an_outage(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(STATUS)
    daemon.fake_ops.command_reply = CommandReply(True, ("6 addresses withdrawn from DNS",))

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("26 of 40")
        await driver.press("x", "right", "tab")
        await driver.until_shown(WORDS, "img A  -192.0.1.1 -192.0.1.2")
        await driver.write("y")
        await driver.press("enter", "enter")
        await driver.until_shown("6 addresses withdrawn from DNS")

    drive(daemon.path, hand, size=(80, 40))
    assert [replace(c, by="", id="") for c, _ in daemon.fake_ops.commands] == [
        Command("approve", IDS, "")
    ]


def test_enter_on_outage_navigates_to_failed_endpoint(daemon: Daemon) -> None:
    daemon.fake_ops.set_status(STATUS)

    async def hand(driver: ConsoleDriver) -> None:
        await driver.until_shown("26 of 40")
        await driver.press("enter")
        assert driver.console.lists.active == "endpoints"
        assert driver.console.selection.key() == ("api", "tcp://192.0.0.1:80")

    drive(daemon.path, hand)
