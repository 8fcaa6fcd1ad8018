"""Neither an extreme expiry time nor a bug in a command stops the controller."""

import json

import msgspec
import pytest

from dnslb.control.request_parsing import parse_command
from dnslb.control.serializers import active_command_messages
from dnslb.decide.events_and_actions import CommandReceived
from dnslb.model.operator_commands import Command
from dnslb.model.state.stored_state import update_rows
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import IP_1, IP_2, IP_3, WWW, restart, settle, start

LB = make_balancer(WWW, IP_1, IP_2, IP_3)
LAST_TIME = "9999-12-31T23:59:59Z"
YEAR_10000_WALL = 253_402_300_800.0


@pytest.mark.parametrize("kind", ["drain", "force-up", "force-down", "pause"])
@pytest.mark.parametrize(
    "expires_at", [LAST_TIME, "9999-12-31T23:59:59.9999999Z", "9999-12-31T23:59:59-12:00"]
)
def test_later_expiry_counts_as_the_last_second_of_9999(kind: str, expires_at: str) -> None:
    subjects = [] if kind == "pause" else [IP_1]
    body = {"kind": kind, "subjects": subjects, "reason": "retired", "expires_at": expires_at}
    command, _ = parse_command(json.dumps(body).encode(), "kim", 0.0)
    sim = start(LB)
    sim.feed(CommandReceived(0, command))
    assert sim.responses_by_ticket[0].ok
    assert f"until {LAST_TIME}" in sim.responses_by_ticket[0].sentence
    assert [entry["expires_at"] for entry in active_command_messages(sim.status)] == [LAST_TIME]


def test_expiry_that_another_member_sends_is_clamped() -> None:
    fields = {"kind": "drain", "subjects": [IP_1], "by": "kim", "expires_wall": YEAR_10000_WALL}
    command = msgspec.msgpack.decode(msgspec.msgpack.encode(fields), type=Command)
    assert command.expires_wall == YEAR_10000_WALL - 1


@pytest.mark.parametrize(("kind", "table"), [("drain", "overrides"), ("pause", "pauses")])
def test_stored_expiry_is_clamped(kind: str, table: str) -> None:
    sim = start(LB)
    assert sim.command(kind, *([IP_1] if kind == "drain" else [])).ok
    ((key, row),) = getattr(sim.state, table).items()
    stored = msgspec.to_builtins(row) | {"expires_wall": YEAR_10000_WALL - 0.0001}
    row = msgspec.json.decode(msgspec.json.encode(stored), type=type(row))
    sim.state = sim.state.apply(update_rows(**{table: {key: row}}))
    status = restart(sim, LB).status
    assert [entry["expires_at"] for entry in active_command_messages(status)] == [LAST_TIME]


@pytest.mark.parametrize(
    "function",
    [
        "dnslb.decide.commands.override_commands.check_endpoint_drain",
        "dnslb.decide.commands.override_commands.expiry_suffix",
        "dnslb.decide.overrides.ledger.apply_edit",
    ],
    ids=["validation", "wording", "commit"],
)
def test_exception_refuses_the_command_and_is_logged(
    monkeypatch: pytest.MonkeyPatch, function: str
) -> None:
    def fail(*args: object, **kwargs: object) -> None:
        raise OverflowError("date value out of range")

    sim = start(LB)
    sim.allows_internal_errors = True
    with monkeypatch.context() as patch:
        patch.setattr(function, fail)
        reply = sim.command("drain", IP_1)
    assert not reply.ok
    assert reply.sentence.startswith("nothing was changed: internal error (OverflowError)")
    logged = "internal error in 'drain' from kim: OverflowError('date value out of range')"
    assert ("notice", logged) in sim.log
    assert not sim.state.overrides
    assert sim.command("drain", IP_2).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_3)
