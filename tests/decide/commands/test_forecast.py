"""A forecast agrees with what the commands then do, and changes nothing itself."""

import random
import re
from dataclasses import replace

import pytest

from dnslb.api import messages
from dnslb.control.command_preview import build_preview
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.selection.overrides import find_override
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.views.command_forecast import CommandForecast, NameOutcome
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.doubles.forecasts import forecast_in

NAMES = [f"{label}.example.org" for label in "abc"]
ADDRESSES = [f"192.0.2.{octet}" for octet in range(1, 6)]
SITES = ["ams", "fra"]
STEPS_PER_SEED = 12
PAST_BUG_SEEDS = (48, 94, 103, 110, 213, 272, 275, 298)


def random_balancer(rng: random.Random, name: str) -> LoadBalancer:
    endpoints = [
        replace(
            make_endpoint(f"tcp://{address}:80", priority=rng.choice([0, 0, 1])),
            site=rng.choice(SITES),
        )
        for address in rng.sample(ADDRESSES, rng.randint(1, 4))
    ]
    return make_balancer(
        name,
        *endpoints,
        min_published=rng.choice([0, 1, 1, 2, 0.5]),
        when_all_down=rng.choice(["keep", "keep", "all", "none"]),
        failback=rng.choice(["auto", "auto", "manual"]),
        down_after_s=rng.choice([0.0, 0.0, 60.0]),
        max_withdraw=rng.choice([1.0, 1.0, 0.5, 0.0]),
    )


class RandomRun:
    """Two controllers that get the same random events; only the first makes forecasts."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        lbs = [random_balancer(self.rng, name) for name in NAMES]
        self._settings = settings(
            *lbs,
            drift=self.rng.choice(["restore", "hold", "report"]),
            guard=GuardSettings(total_from=self.rng.choice([2, 10])),
        )
        self.sims = [ControllerSim(self._settings) for _ in range(2)]
        self.lbs = {lb.name: lb for lb in lbs}
        self.votes = dict.fromkeys(ADDRESSES, "up")
        has_foreign_record = self.rng.random() < 0.3
        for sim in self.sims:
            if has_foreign_record:
                sim.publish(NAMES[0], ADDRESSES[0], "198.51.100.1")
            sim.start().vote_all("up")
            sim.wait(5)

    def disturb(self) -> None:
        rng = self.rng
        addresses = rng.sample(ADDRESSES, rng.randint(0, 3))
        votes = {address: rng.choice(["up", "up", "down", "unknown"]) for address in addresses}
        self.votes |= votes
        action = rng.choice(["pause", "resume", "resume", "edit", "remove", *["none"] * 8])
        name = rng.choice(NAMES)
        wait_s = rng.choice([0.5, 5, 70])
        for sim in self.sims:
            sim.vote_all(votes)
            if action in ("pause", "resume"):
                sim.command(action, name)
            elif action == "edit":
                sim.publish(name, *sim.dns(name), "198.51.100.2")
                sim.command("sync")
            elif action == "remove":
                lbs = self._settings.loadbalancers[:2]
                sim.feed(SettingsChanged(replace(self._settings, loadbalancers=lbs)))
            sim.wait(wait_s)

    def random_commands(self) -> list[Command]:
        rng = self.rng
        kind = rng.choice(
            ["drain"] * 3 + ["clear"] * 3 + ["force-up", "force-down", "approve", "drop"]
        )
        if rng.random() < 0.1:
            return [Command("release", (NAMES[2],), "kim", delete=rng.random() < 0.7)]
        if kind in ("approve", "drop"):
            return [Command(kind, (rng.choice(self.sims[0].held_ids() or ["0000000a"]),), "kim")]
        subjects = rng.sample([*ADDRESSES, "site:ams", "site:fra"], rng.choice([1, 1, 1, 3]))
        return [Command(kind, (s,), "kim", "test", lb=rng.choice([None, *NAMES])) for s in subjects]


def run(sim: ControllerSim, command: Command, *, is_confirmed: bool) -> tuple[bool, str]:
    fields = {"lb": command.lb, "delete": command.delete, "is_confirmed": is_confirmed}
    response = sim.command(command.kind, *command.subjects, **fields)
    return response.ok, response.sentence


def check_against_votes(
    state: RandomRun, commands: list[Command], forecast: CommandForecast, outcome: NameOutcome
) -> None:
    """Judge one name's outcome by the configuration and the votes alone."""
    endpoints = state.lbs[outcome.name].endpoints
    working = {e.address for e in endpoints if state.votes[e.address] == "up"}
    assert max(outcome.healthy_before, outcome.healthy_after) <= len(working)
    if commands[0].kind != "drain" or len(commands) > 1:
        return
    subject = commands[0].subjects[0]
    if subject.startswith("site:"):
        site_addresses = {e.address for e in endpoints if subject == f"site:{e.site}"}
        assert outcome.selected == site_addresses
    if not forecast.commands[0].risk and outcome.withdrawn & outcome.selected & working:
        overrides = (
            find_override(state.sims[0].status.operator, outcome.name, e) for e in endpoints
        )
        forced_up = {
            endpoint.address
            for endpoint, override in zip(endpoints, overrides, strict=True)
            if override is not None and override.kind == "force-up"
        }
        assert outcome.desired & (working | forced_up), "an unconfirmed drain left nothing usable"
    if not forecast.commands[0].risk:
        assert not outcome.returning_drained, "an unconfirmed drain added a drained address"


def check_preview_text(
    preview: messages.Preview, withdrawn: list[str], added: list[str], *, is_accepted: bool
) -> None:
    """Compare what a preview states with the addresses that left and entered the names."""
    assert (preview["forbids"] is None) == is_accepted
    text = "\n".join(effect["text"] for effect in preview["effects"])
    if totals := re.search(r"(\d+) address(?:es)? withdrawn and (\d+) added", text):
        assert tuple(map(int, totals.groups())) == (len(withdrawn), len(added))
    elif "the name stops resolving" in text:
        assert withdrawn
        assert not added
    else:
        for verb, addresses in (("withdrawn from", withdrawn), ("added to", added)):
            subjects = re.findall(rf"(?m)^(.+) (?:is|are) {verb} DNS", text)
            assert sorted(re.findall(r"\d[\d.]+", " ".join(subjects))) == sorted(addresses), text


def check_one_forecast(state: RandomRun) -> None:
    sim, twin = state.sims
    commands = state.random_commands()
    forecast = forecast_in(sim, commands)
    before = {name: frozenset(sim.dns(name)) for name in NAMES}
    for command, outcome in zip(commands, forecast.commands, strict=True):
        for each_sim in state.sims:
            if outcome.risk:
                is_ok, sentence = run(each_sim, command, is_confirmed=False)
                assert not is_ok
                assert sentence.startswith(outcome.risk)
            result = run(each_sim, command, is_confirmed=bool(outcome.risk))
            assert result == (not outcome.is_refused, outcome.sentence)
        clauses = re.sub(r"; [^;]+ no other server, and will be down .*", "", outcome.sentence)
        assert outcome.replacement == "".join(clauses.partition("this replaces")[1:])
    expected = {**before, **{outcome.name: outcome.after for outcome in forecast.names}}
    assert {name: frozenset(sim.dns(name)) for name in NAMES} == expected, commands
    withdrawn = [address for name in NAMES for address in before[name] - set(sim.dns(name))]
    added = [address for name in NAMES for address in set(sim.dns(name)) - before[name]]
    is_accepted = not all(outcome.is_refused for outcome in forecast.commands)
    preview = build_preview(commands, forecast)
    check_preview_text(preview, withdrawn, added, is_accepted=is_accepted)
    for outcome in forecast.names:
        assert outcome.before == before[outcome.name]
        assert bool(outcome.blocker) == (outcome.after != outcome.desired)
        check_against_votes(state, commands, forecast, outcome)
    assert (sim.state, sim.records, sim.log) == (twin.state, twin.records, twin.log)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed",
    [
        seed if seed < 15 or seed in PAST_BUG_SEEDS else pytest.param(seed, marks=pytest.mark.long)
        for seed in range(300)
    ],
)
def test_forecast_matches_the_result_of_then_running_the_commands(seed: int) -> None:
    state = RandomRun(seed)
    for _ in range(STEPS_PER_SEED):
        state.disturb()
        check_one_forecast(state)
