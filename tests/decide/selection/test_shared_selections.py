"""Names that share their servers get the same results as if each were the only name."""

import random
from collections.abc import Iterator
from dataclasses import fields, replace
from functools import cache

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.selection import shared_selections
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

A, B, C, NEW, IPV6 = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.9", "2001:db8::1"
SEEDS = range(2)
STEP_COUNT = 10
OWN_CHECK = f"tcp://{A}:81"
STANDBYS = [make_endpoint(f"tcp://{address}:80", priority=1) for address in (B, C)]


def balancer(label: str, *endpoints, **policy) -> LoadBalancer:
    return make_balancer(f"{label}.example.org", *(endpoints or (A, B, C)), **policy)


# Each differs from the first in one respect, or will once the steps have given it an override, a
# record or a history of its own.
BALANCERS = (
    balancer("plain"),
    balancer("twin"),
    balancer("overridden"),
    balancer("foreign-record"),
    balancer("never-listed", A, B, NEW),
    balancer("replaced"),
    balancer("own-check", OWN_CHECK, B, C),
    balancer("all-needed", min_published=1.0),
    balancer("emptied", when_all_down="none"),
    balancer("patient", down_after_s=4.0),
    balancer("manual", failback="manual"),
    balancer("standbys", A, *STANDBYS),
    balancer("dual-stack", A, B, C, IPV6),
    replace(balancer("named", min_published=1.0), server_names=((A, "web1"), (B, "web2"))),
)


def start(lbs: tuple[LoadBalancer, ...]) -> ControllerSim:
    """Start without the global withdrawal limit, which is meant to depend on the other names."""
    guard = GuardSettings(max_withdraw_total=1.0)
    sim = ControllerSim(settings(*lbs, agents=("a1",), guard=guard))
    for lb in lbs:
        sim.publish(lb.name, A, B, C)
    sim.publish("foreign-record.example.org", A, B, C, NEW)
    return sim.start()


def replace_address(sim: ControllerSim, name: str, address: str) -> None:
    new_lb = make_balancer(name, A, B, address)
    lbs = tuple(new_lb if lb.name == name else lb for lb in sim.settings.loadbalancers)
    sim.settings = replace(sim.settings, loadbalancers=lbs)
    sim.feed(SettingsChanged(sim.settings))


def take_steps(sim: ControllerSim, seed: int) -> Iterator[None]:
    """Yield after each change. The changes depend only on ``seed``, and not on the names."""
    rng = random.Random(seed)
    yield
    sim.vote_all(dict.fromkeys((A, B, C, IPV6), "up"))
    replace_address(sim, "replaced.example.org", NEW)
    yield
    for _ in range(STEP_COUNT):
        states = rng.choices(["up", "down", "unknown"], [4, 4, 1], k=5)
        kind = rng.choice(["drain", "force-down", "force-up", "clear"])
        if "overridden.example.org" in sim.settings.by_name:
            sim.command(kind, B, lb="overridden.example.org", is_confirmed=True)
        replace_address(sim, "replaced.example.org", rng.choice([C, C, NEW]))
        sim.vote_all(dict(zip((f"tcp://{A}:80", OWN_CHECK, B, C, IPV6), states, strict=True)))
        yield
        sim.wait(rng.choice([1, 5, 20]))
        sim.command("sync", "example.org")  # Otherwise the other names decide when it is read.
        yield


def result_of(sim: ControllerSim, name: str) -> dict[str, object]:
    """Return a name's whole view, and its records."""
    view = sim.status.loadbalancers[name]
    values = {f.name: getattr(view, f.name) for f in fields(view) if f.name != "build"}
    return {**values, "endpoints": view.endpoints, "dns": sim.dns(name) + sim.dns(name, "AAAA")}


@cache
def results_alone(lb: LoadBalancer, seed: int) -> list[dict[str, object]]:
    sim = start((lb,))
    return [result_of(sim, lb.name) for _ in take_steps(sim, seed)]


def assert_same_as_alone(seed: int) -> None:
    sim = start(BALANCERS)
    for step, _ in enumerate(take_steps(sim, seed)):
        for lb in BALANCERS:
            assert result_of(sim, lb.name) == results_alone(lb, seed)[step], "differs from alone"


@pytest.mark.parametrize("seed", SEEDS)
def test_each_name_gets_the_result_that_it_would_get_alone(seed: int) -> None:
    assert_same_as_alone(seed)


@pytest.mark.parametrize("position", range(4), ids=["policy", "candidates", "records", "history"])
def test_comparison_notices_a_key_that_omits_an_input(position: int, monkeypatch) -> None:
    for lb in BALANCERS:
        results_alone(lb, SEEDS[0])  # These use the complete key.
    selection_key = shared_selections.selection_key

    def incomplete_key(*inputs):
        key = selection_key(*inputs)
        return key[:position] + key[position + 1 :]

    monkeypatch.setattr(shared_selections, "selection_key", incomplete_key)
    with pytest.raises(AssertionError, match="differs from alone"):
        assert_same_as_alone(SEEDS[0])


def test_rules_run_once_for_names_with_the_same_inputs(monkeypatch) -> None:
    sim = start(tuple(balancer(f"shop{number}") for number in range(5)))
    sim.vote_all("up")
    dns_of_each_run = []
    choose_addresses = shared_selections.choose_addresses

    def record_run(inputs):
        dns_of_each_run.append(inputs.dns_addrs)
        return choose_addresses(inputs)

    monkeypatch.setattr(shared_selections, "choose_addresses", record_run)
    sim.vote_all({A: "down"})
    assert dns_of_each_run == [(A, B, C), (B, C)]
