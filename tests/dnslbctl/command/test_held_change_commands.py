"""`approve` and `drop` with ids of which some are no longer held."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.state.decision_settings import GuardSettings
from dnslbctl.__main__ import main
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.daemon import running_daemon

FAILED_IP = "192.0.2.1"
HEALTHY_IPS = ("192.0.2.2", "192.0.2.3")
OBSOLETE_IDS = ("00000000", "11111111")
type Output = pytest.CaptureFixture[str]


@pytest.fixture
def sim(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ControllerSim]:
    """A controller with three held withdrawals, which receives the commands of dnslbctl."""
    names = (f"{label}.example.org" for label in "abc")
    lbs = (make_balancer(name, FAILED_IP, *HEALTHY_IPS, max_withdraw=0.0) for name in names)
    controller = ControllerSim(settings(*lbs, guard=GuardSettings(1.0))).start()
    controller.vote_all("up")
    controller.wait(70)
    controller.vote_all({FAILED_IP: "down"})
    controller.wait(5)

    async def run_command(command: Command, timeout_s: float) -> CommandReply:
        reply = controller.command(command.kind, *command.subjects)
        if not reply.ok:
            raise CommandRefused(reply.sentence)
        return CommandReply(True, (reply.sentence,))

    with running_daemon(tmp_path / "s", controller.status) as daemon:
        monkeypatch.setattr(daemon.fake_ops, "perform", run_command)
        monkeypatch.setenv("DNSLB_SOCKET", str(daemon.path))
        yield controller


def held_ids(sim: ControllerSim) -> list[str]:
    """Return the ids of the changes that are neither approved nor rejected."""
    ids = (change.id for change in sim.status.changes if change.state == "held")
    return [change_id for change_id in ids if change_id not in sim.status.operator.rejections]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["approve", "drop"])
def test_obsolete_ids_are_named_and_do_not_block_the_others(
    sim: ControllerSim, kind: str, capsys: Output
) -> None:
    first_id, second_id, unnamed_id = held_ids(sim)
    assert main([kind, OBSOLETE_IDS[0], first_id, OBSOLETE_IDS[1], second_id]) == 1
    assert held_ids(sim) == [unnamed_id]
    output = capsys.readouterr()
    assert first_id in output.out
    assert second_id in output.out
    assert "no held change has the ids 00000000, 11111111; they may" in output.err


@pytest.mark.slow
@pytest.mark.parametrize("subject", [OBSOLETE_IDS[0], "a.example"])
def test_other_changes_stay_held_if_nothing_valid_is_named(
    sim: ControllerSim, subject: str, capsys: Output
) -> None:
    assert main(["approve", subject]) == 1
    assert len(held_ids(sim)) == 3
    assert subject in capsys.readouterr().err


def test_argument_that_is_no_id_refuses_the_whole_command(sim: ControllerSim) -> None:
    assert main(["approve", *held_ids(sim), "typo"]) == 1
    assert len(held_ids(sim)) == 3
