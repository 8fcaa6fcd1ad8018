"""Generates a `Fleet` from a seed: an installation, and one or two episodes of work on it."""

import random

from tests.generated.machines.fleet import EXTRA_SERVICES, Fleet
from tests.generated.scenario import Step

ELECTIONS = ("singleton", "lease", "singleton", "raft", "singleton")
"""Seeds take these in turn. A cluster costs several times as much CPU time."""
MANY_WEBSITES = 50
"""Enough to leave some names outside the sample of ``clear``."""


def generate_fleet(seed: int) -> Fleet:
    return _FleetGenerator(seed).make_fleet()


class _FleetGenerator:
    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._random = random.Random(f"fleet {seed}")
        self._election = ELECTIONS[seed % len(ELECTIONS)]
        self._machine_count = self._pick(2, 2, 3)
        self._website_count = 12 if self._chance(0.1) else 2
        self._extras = {label for label in EXTRA_SERVICES if self._chance(0.2)}
        self._is_named = self._chance(0.8)
        self._ttl = self._pick(2, 5, 5, 20)

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _any_website(self) -> str:
        return f"s{self._random.randint(1, self._website_count)}"

    def make_fleet(self) -> Fleet:
        episodes = [self._harmless_deploy, self._harmful_deploy, self._deploy_during_fault] * 2
        episodes += [self._eventful_drain, self._cname_drain]
        if self._is_named:
            episodes += [self._edit_while_drained, self._edit_then_drain] * 2
            episodes += [self._reuse_address, self._eventful_drain]
        steps: list[Step] = []
        for episode in self._random.sample(episodes, self._pick(1, 1, 1, 2)):
            for step in episode(self._random.randint(1, self._machine_count)):
                if self._chance(0.12):
                    steps.append(Step("restart", how=self._pick("term", "kill")))
                steps.append(step)
            steps.append(Step("repair"))
        return Fleet(
            self._seed,
            tuple(steps[:-1]),  # Every run ends with a repair.
            machines=self._machine_count,
            websites=self._website_count,
            extras=tuple(sorted(self._extras)),
            election=self._election,
            provider=self._pick(*["bind"] * 6, "route53"),
            ttl=self._ttl,
            lag_s=self._pick(0, 0, 0, 3) if self._is_named else self._pick(0, 3, 35),
            is_dual_stack=self._chance(0.5),
            has_standby=self._machine_count > 2 and self._chance(0.4),
            is_named=self._is_named,
            # Only auto-detected checks are paced, and return together.
            detects_checks=self._chance(0.3) or self._website_count == MANY_WEBSITES,
        )

    def _deploy(self, how: str = "", label: str = "") -> Step:
        return Step("deploy", target=label, how=how, period=self._pick(0, 2, 8))

    # Each episode takes the number of the machine that it is mainly about.

    def _harmless_deploy(self, machine: int) -> list[Step]:
        if self._chance(0.3):
            return [Step("drain", machine, "patching"), self._deploy()]
        return [self._deploy()]

    def _harmful_deploy(self, machine: int) -> list[Step]:
        label = self._pick(self._any_website(), *sorted(self._extras & {"cache", "mx"}))
        attempt = self._deploy(self._pick("breaks", "breaks", "breaks", "crashes"), label)
        if self._election == "singleton" and self._chance(0.4):
            self._website_count = MANY_WEBSITES
            return [self._deploy("breaks", self._any_website())]
        return [attempt] * self._pick(1, 2) + [self._deploy("fixes", label)]

    def _deploy_during_fault(self, machine: int) -> list[Step]:
        broken_service = Step("break_service", self._pick(0, 0, machine), self._any_website())
        fault = Step("lose_ipv4", machine) if self._chance(0.3) else broken_service
        return [fault, self._deploy()]

    def _eventful_drain(self, machine: int) -> list[Step]:
        self._ttl = 20  # The wait must outlast the detection of a failure.
        events = ["others-crash", "others-crash", "others-lose-ipv4"]
        if self._election != "lease":  # There, the command would end with its pod.
            events.append("restart")
        return [Step("drain", machine, self._pick("", "patching"), self._pick(*events))]

    def _cname_drain(self, machine: int) -> list[Step]:
        self._extras.add(self._pick("alias", "alias", "front"))
        machine = self._pick(1, machine)
        return [Step("drain", machine, how="forgets-cnames"), Step("drain", machine)]

    def _edit_while_drained(self, machine: int) -> list[Step]:
        job = self._pick("", "rebuild")
        edits = [
            [Step("rename", machine, wait=self._pick(0, 5))],
            [Step("renumber", machine, wait=10)],
            [Step("add_service", target="new")],
            [Step("leave_group", machine, "mail"), Step("join_group", machine, "mail")],
        ]
        return [
            Step("drain", machine, job),
            *(step for edit in self._random.sample(edits, 3) for step in edit),
            Step("clear", machine, job, self._pick("", "old-name")),
        ]

    def _edit_then_drain(self, machine: int) -> list[Step]:
        self._extras.add("mx")
        group = self._pick("mail", "mail", "web")
        label = self._pick("mx", *sorted(self._extras))
        pause_s = self._pick(0, 3, 10)
        leave = Step("leave_group", machine, group, wait=pause_s)
        edit, *undo = self._pick(
            *[(leave, Step("join_group", machine, group))] * 2,
            (Step("renumber", machine, wait=pause_s),),
            (Step("release_service", target=label), Step("add_service", target=label)),
        )
        rename = [Step("rename", machine)] if self._chance(0.25) else []
        return [edit, *rename, Step("drain", machine), *undo]

    def _reuse_address(self, machine: int) -> list[Step]:
        return [
            Step("drain", machine, self._pick("", "retired")),
            Step("replace", machine, period=self._pick(1, 10)),
            Step("drain", machine, "provisioning"),
            Step("clear_retired"),
        ]
