"""An exception refuses a command only until the controller has accepted it."""

from unittest.mock import Mock

import pytest

from dnslb.daemon.commands.submit import PROCEDURES, DaemonOperations
from dnslb.daemon.observe.event_log import EventLog
from dnslb.decide.events_and_actions import CommandReceived, Event, RespondToCommand
from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from tests.daemon.commands.deploy_rig import no_routes, no_unchecked_names
from tests.doubles.operations import ep, make_lb_view, make_status

BUG = Mock(side_effect=OverflowError("date value out of range"))


def make_operations(submitted: list[Command]) -> DaemonOperations:
    def accept(event: Event) -> None:
        assert isinstance(event, CommandReceived)
        submitted.append(event.command)
        operations.deliver_reply(RespondToCommand(event.ticket, True, "192.0.2.1 is drained"))

    status = Watchable(make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))))
    unused = [pytest.fail] * 5
    operations = DaemonOperations(
        status, EventLog(), Clock(), accept, *unused, no_routes(), no_unchecked_names()
    )
    return operations


async def test_exception_before_a_command_is_submitted_refuses_it(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(PROCEDURES["drain"], "prepare", BUG)
    submitted: list[Command] = []
    with pytest.raises(CommandRefused, match=r"^nothing was changed: internal error \(Overflow"):
        await make_operations(submitted).perform(Command("drain", ("192.0.2.1",), "kim", "r"), 30)
    assert not submitted
    assert "date value out of range" in caplog.text


@pytest.mark.parametrize("wait", [False, True])
async def test_stored_command_is_reported_as_applied_but_never_as_safe_to_stop(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, wait: bool
) -> None:
    monkeypatch.setattr(PROCEDURES["drain"], "follow", BUG)
    command = Command("drain", ("192.0.2.1",), "kim", "r", wait=wait)
    reply = await make_operations([]).perform(command, 30)
    assert reply.ok != wait
    outcome, warning = reply.sentences
    assert outcome == "192.0.2.1 is drained"
    assert warning.startswith("its effect on DNS is unknown: internal error (OverflowError)")
    assert "date value out of range" in caplog.text
