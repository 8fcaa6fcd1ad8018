"""Reduces a failing scenario to a short one that fails in the same way."""

from collections.abc import Callable, Iterator
from dataclasses import MISSING, fields, replace

from tests.generated.machines.fleet import Fleet
from tests.generated.scenario import Name, Scenario


def shrink_scenario(
    scenario: Scenario | Fleet, still_fails: Callable[[Scenario | Fleet], bool], runs_max: int = 120
) -> Scenario | Fleet:
    """Try simpler scenarios, at most ``runs_max``, and return the simplest that ``still_fails``."""
    tried_scenarios = {scenario}
    simplifiers = (
        _variants_with_fewer_names,
        _variants_with_fewer_steps,
        _variants_with_default_settings,
        _variants_with_fewer_servers,
    )
    if isinstance(scenario, Fleet):
        simplifiers = (_simpler_fleets, _variants_with_fewer_steps)
    for simplify in simplifiers * 2:
        position = 0
        while len(tried_scenarios) <= runs_max and (
            candidates := list(simplify(scenario))[position:]
        ):
            candidate = candidates[0]
            is_new = candidate not in tried_scenarios
            tried_scenarios.add(candidate)
            if is_new and still_fails(candidate):
                scenario = candidate
                position = 0 if simplify is _variants_with_fewer_names else position
            else:
                position += 1
    return scenario


def _simpler_fleets(fleet: Fleet) -> Iterator[Fleet]:
    for field in fields(Fleet):
        if field.name not in ("seed", "steps") and getattr(fleet, field.name) != field.default:
            yield replace(fleet, **{field.name: field.default})
    for label in fleet.extras:
        yield replace(fleet, extras=tuple(other for other in fleet.extras if other != label))


def _variants_with_fewer_names(scenario: Scenario) -> Iterator[Scenario]:
    names, chunk_size = scenario.names, len(scenario.names)
    while (chunk_size := chunk_size // 2) and chunk_size * 16 > len(names):
        for offset in range(0, len(names), chunk_size):
            remaining_names = names[:offset] + names[offset + chunk_size :]
            if any(not name.later for name in remaining_names):
                yield replace(scenario, names=remaining_names)


def _variants_with_fewer_steps(scenario: Scenario | Fleet) -> Iterator[Scenario | Fleet]:
    steps = scenario.steps
    for index in reversed(range(len(steps))):
        yield replace(scenario, steps=steps[:index] + steps[index + 1 :])


def _variants_with_fewer_servers(scenario: Scenario) -> Iterator[Scenario]:
    """Keep only a few servers of each name, and those that a step mentions."""
    used_servers = {step.server for step in scenario.steps}
    for kept_count in (1, 2, 3):
        names = tuple(
            replace(
                name,
                servers=tuple(
                    sorted({*name.servers[:kept_count], *used_servers & {*name.servers}})
                ),
            )
            for name in scenario.names
        )
        yield replace(scenario, names=names)


def _variants_with_default_settings(scenario: Scenario) -> Iterator[Scenario]:
    for field in fields(Scenario):
        if (
            field.default is not MISSING
            and field.name != "steps"
            and getattr(scenario, field.name) != field.default
        ):
            yield replace(scenario, **{field.name: field.default})
    for field in fields(Name):
        if field.default is not MISSING and field.name not in ("zone", "later"):
            names = tuple(replace(name, **{field.name: field.default}) for name in scenario.names)
            if names != scenario.names:
                yield replace(scenario, names=names)
