"""A change caused by an override names that override; a change caused by health names none."""

import pytest

from dnslb.decide.status import explanations
from dnslb.decide.status.plan_text import describe_overrides
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.explanation import HealthCount, format_explanation
from dnslb.model.operator_commands import Override
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def start_sim() -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, IP_C))).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def last_change_message(sim: ControllerSim) -> str:
    """Return the last applied change."""
    messages = [text for kind, text in sim.log if kind == "applied"]
    return messages[-1].removeprefix(f"{WWW} A: ")


def test_change_reason_names_a_force_up_when_it_is_set_and_cleared() -> None:
    sim = start_sim()
    sim.vote_all({IP_A: "down"})
    assert last_change_message(sim) == f"withdraws {IP_A}: 2 of 3 addresses healthy"
    assert sim.command("force-up", IP_A).ok
    assert (
        last_change_message(sim)
        == f'adds {IP_A}: forced up by kim (reason "test"); 3 of 3 addresses healthy'
    )
    assert sim.command("clear", IP_A).ok
    assert (
        last_change_message(sim)
        == f"withdraws {IP_A}: no longer forced up; 2 of 3 addresses healthy"
    )


@pytest.mark.slow
def test_recovery_after_a_cleared_override_is_not_attributed_to_the_override() -> None:
    sim = start_sim()
    assert sim.command("drain", IP_A).ok
    sim.vote_all({IP_A: "down"})
    assert sim.command("clear", IP_A).ok
    sim.wait(70)
    sim.vote_all({IP_A: "up"})
    sim.wait(70)
    assert last_change_message(sim) == f"adds {IP_A}: 3 of 3 addresses healthy"


def test_only_the_drained_address_is_attributed_to_the_override() -> None:
    sim = start_sim()
    assert sim.command("pause").ok
    sim.vote_all({IP_B: "down"})
    assert sim.command("drain", IP_A).ok
    assert sim.command("resume").ok
    assert last_change_message(sim) == (
        f'withdraws {IP_A}, {IP_B}: {IP_A} is drained by kim (reason "test"); '
        "1 of 3 addresses healthy, 1 drained"
    )


def test_failover_to_a_standby_is_not_attributed_to_its_cleared_drain() -> None:
    standby = make_endpoint(f"http://{IP_B}:80", priority=1)
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, standby))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", IP_B).ok
    assert sim.command("clear", IP_B).ok
    sim.vote_all({IP_A: "down"})
    assert last_change_message(sim).startswith(
        f"adds {IP_B}, withdraws {IP_A}: 1 of 2 addresses healthy"
    )


def test_health_count_that_changed_during_the_write_is_brought_up_to_date() -> None:
    sim = start_sim()
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.vote_all({IP_A: "down", IP_B: "down"})
    sim.finish_writes()
    text = f"{WWW} A: withdraws {IP_A}: 1 of 3 addresses healthy"
    assert ("applied", text) in sim.log


def _finish_sent_write_after_vote(sim: ControllerSim, vote: str) -> None:
    """Change the health of A when it is too late to recall the write, then finish the write."""
    sent_plans, sim.queued_plans = sim.queued_plans, []
    sim.vote_all({IP_A: vote})
    sim.queued_plans = sent_plans
    sim.finish_writes()


def test_recovery_during_the_write_does_not_erase_the_reason_for_a_withdrawal() -> None:
    sim = start_sim()
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    _finish_sent_write_after_vote(sim, "up")
    text = f"{WWW} A: withdraws {IP_A}: 2 of 3 addresses healthy before the write (now 3)"
    assert ("applied", text) in sim.log


def test_failure_during_the_write_does_not_erase_the_reason_for_an_addition() -> None:
    sim = start_sim()
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all("up")
    _finish_sent_write_after_vote(sim, "down")
    text = f"{WWW} A: adds {IP_A}: 3 of 3 addresses healthy before the write (now 2)"
    assert ("applied", text) in sim.log


def test_outdated_health_count_stays_if_the_reason_follows_from_it() -> None:
    reason = (HealthCount(0, 2, unchecked=1), ", so the fallback is published")
    assert format_explanation(explanations.with_current_health(reason, 0, 1, 2)) == (
        "0 of 2 addresses healthy before the write (now 1), so the fallback is published"
    )


@pytest.mark.parametrize(
    ("path", "reason", "text"),
    [
        ("", Reason("status", status=404), "HTTP 404 for the default path /healthz"),
        ("/up", Reason("status", status=404), "HTTP 404"),
        ("", Reason("refused"), "connection refused"),
        (
            "",
            Reason("status", " for the default path /healthz", 404),
            "HTTP 404 for the default path /healthz",
        ),
        (
            "",
            Reason("status", status=404, redirected_to="/login"),
            "redirected to /login: HTTP 404",
        ),
        (
            "",
            Reason("default-page"),
            "the response is the web server's default page; dnslb requested /healthz",
        ),
    ],
)
def test_failed_check_is_logged_with_the_default_path(path: str, reason: Reason, text: str) -> None:
    url = f"http://{IP_A}:80{path}"
    sim = ControllerSim(settings(make_balancer(WWW, url))).start()
    for agent in sim.settings.agents:
        sim.vote(agent, "down", reasons={0: reason})
    messages = [line for kind, line in sim.log if kind == "verdict"]
    assert messages[-1].startswith(f"{IP_A}: ")
    assert messages[-1].endswith(f"down (2 of 3 agents agree): {text}")


def test_long_reason_is_truncated_and_extra_overrides_are_counted() -> None:
    description = explanations.describe_override_briefly(
        Override(WWW, IP_A, "drain", "x" * 200, "kim", 0.0)
    )
    assert description == f'drained by kim (reason "{"x" * 99}…")'
    reasons_by_address = {f"192.0.2.{i}": f"drained by kim: {i}" for i in range(1, 7)}
    assert describe_overrides(reasons_by_address, [], list(reasons_by_address)) == (
        "192.0.2.1 is drained by kim: 1; 192.0.2.2 is drained by kim: 2; "
        "192.0.2.3 is drained by kim: 3; 3 more overrides"
    )
    assert describe_overrides({IP_A: "o", IP_B: "o"}, [], [IP_A, IP_B]) == "o"
    assert describe_overrides({IP_A: "o"}, [], [IP_A, IP_B]) == f"{IP_A} is o"
    assert describe_overrides({IP_A: "o"}, [IP_B], [IP_A]) == f"{IP_A} is o"
