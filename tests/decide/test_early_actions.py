"""A pass hands over its commits and writes before it builds the status."""

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    ApplyPlan,
    Commit,
    Event,
    PublishStatus,
    RespondToCommand,
)
from dnslb.model.current_time import Now
from tests.decide.controller_sim import ControllerSim
from tests.decide.healthy_setup import NAME, THREE_IPS, start_sim


def record_early_actions(sim: ControllerSim, monkeypatch: pytest.MonkeyPatch) -> list[list[Action]]:
    """Return a list that will get the actions that each pass yields, and check their order."""
    recorded: list[list[Action]] = []

    def step(event: Event, now: Now) -> list[Action]:
        old_status = sim.status
        early_actions: list[Action] = []
        pass_steps = sim.controller.handle_event(event, now)
        while True:
            try:
                yielded_actions = next(pass_steps)
            except StopIteration as stop:
                actions = stop.value
                break
            if yielded_actions:
                assert sim.status is old_status
                early_actions += yielded_actions
        assert actions[: len(early_actions)] == early_actions
        assert not (early_actions and any(isinstance(a, RespondToCommand) for a in actions))
        assert any(isinstance(action, PublishStatus) for action in actions)
        recorded.append(early_actions)
        return actions

    monkeypatch.setattr(sim.controller, "step", step)
    return recorded


def test_failover_does_not_wait_for_a_status(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = start_sim()
    recorded = record_early_actions(sim, monkeypatch)
    sim.vote_all({THREE_IPS[2]: "down"})
    assert sim.dns(NAME) == THREE_IPS[:2]
    assert [type(action) for actions in recorded for action in actions][:2] == [Commit, ApplyPlan]


def test_response_to_a_command_waits_for_the_status(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = start_sim()
    recorded = record_early_actions(sim, monkeypatch)
    sim.command("drain", THREE_IPS[2])
    assert sim.dns(NAME) == THREE_IPS[:2]
    assert not any(isinstance(a, RespondToCommand) for actions in recorded for a in actions)
