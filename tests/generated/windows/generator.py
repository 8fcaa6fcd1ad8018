"""Generates a `Calendar` from a seed: an installation, and an episode with windows."""

import random
from dataclasses import replace

from tests.generated.scenario import Step
from tests.generated.windows.plans import Calendar

ELECTIONS = ("singleton", "lease", "singleton", "raft", "singleton")
"""Seeds take these in turn, as they do the episodes, whose number has no factor in common."""
OBSERVE_S = 90
"""Long enough for a page to be overdue."""
OBSERVE_DRAIN_S = 150
"""The same for a scheduled drain, which may first wait for a restart."""


def generate_calendar(seed: int) -> Calendar:
    return _CalendarGenerator(seed).make_calendar()


class _CalendarGenerator:
    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._random = random.Random(f"calendar {seed}")
        self._election = ELECTIONS[seed % len(ELECTIONS)]
        self._machine_count = self._pick(2, 2, 3)
        self._machine, *self._other_machines = self._shuffled(range(1, self._machine_count + 1))
        self._website_count = self._pick(2, 3, 4)
        labels = self._shuffled(f"s{number + 1}" for number in range(self._website_count))
        self._label, *self._other_labels = labels

    def _pick(self, *choices):
        return self._random.choice(choices)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _shuffled(self, items) -> list:
        items = list(items)
        return self._random.sample(items, len(items))

    def make_calendar(self) -> Calendar:
        episodes = (
            self._planned_downtime,
            self._overrun,
            self._other_failure,
            self._outage_before_window,
            self._several_windows,
            self._failover_in_window,
            self._safe_drain,
            self._unsafe_drain,
            self._drain_while_stopped,
            *[self._busy_evening] * 3,
        )
        steps = episodes[self._seed % len(episodes)]()
        if self._chance(0.6):
            steps = self._interrupt(steps)
        return Calendar(
            self._seed,
            tuple(steps),
            machines=self._machine_count,
            websites=self._website_count,
            extras=("front",) if self._chance(0.2) else (),
            election=self._election,
            ttl=self._pick(5, 20),
            lag_s=self._pick(0, 0, 3),
            is_dual_stack=self._chance(0.4),
            detects_checks=self._chance(0.5),
        )

    def _interrupt(self, steps: list[Step]) -> list[Step]:
        """Restart or lose the leader at any moment of one of the waits."""
        waits_s = [step.wait or 0 for step in steps]
        (index,) = self._random.choices(range(len(steps)), waits_s)
        before_s = self._random.randint(0, waits_s[index])
        action = "restart" if self._election == "singleton" or self._chance(0.4) else "stop_members"
        how = self._pick("term", "kill")
        interruption = Step(action, target="leader", how=how, wait=waits_s[index] - before_s)
        before = replace(steps[index], wait=before_s)
        return [*steps[:index], before, interruption, *steps[index + 1 :]]

    def _maintenance(self, duration_s: int) -> Step:
        """Return a window, now or later. The next step comes just after its start."""
        delay_s = self._pick(0, 0, 15)
        wait_s = delay_s + 2
        return Step("maintenance", 0, self._label, delay=delay_s, period=duration_s, wait=wait_s)

    def _outage(self, wait_s: int) -> Step:
        """Return a failure of the name, or of everything."""
        return Step("fail", target=self._pick(self._label, self._label, ""), wait=wait_s)

    def _scheduled_drain(self, delay_s: int, duration_s: int, wait_s: int = 0) -> Step:
        return Step("schedule_drain", self._machine, delay=delay_s, period=duration_s, wait=wait_s)

    def _busy_evening(self) -> list[Step]:
        """Plans and failures come in any order, so that their edges meet."""
        steps = []
        for _ in range(self._random.randint(6, 10)):
            labels = self._shuffled([self._label, *self._other_labels])
            label = self._pick(self._label, self._label, labels[0])
            machine = self._random.randint(1, self._machine_count)
            delay_s = self._random.randint(10, 60)
            duration_s = self._random.randint(10, 150)
            step = self._pick(
                Step("maintenance", target=label, period=duration_s),
                Step("maintenance", target=" ".join(labels[:2]), delay=delay_s, period=duration_s),
                Step("end_maintenance", target=label, how=self._pick("", "future")),
                Step("schedule_drain", self._machine, delay=delay_s, period=duration_s + 30),
                Step("fail", target=label),
                Step("fail", self._pick(0, machine), self._pick("", label)),
                Step("recover", target=self._pick("", label)),
            )
            steps.append(replace(step, wait=self._random.randint(1, 50)))
        return [*steps, Step("wait", wait=OBSERVE_DRAIN_S)]

    # -------------------------------------------------------------------------------- maintenance

    def _planned_downtime(self) -> list[Step]:
        """The name fails only within its window, once or again and again."""
        count, down_s, up_s = self._pick((1, 110, 10), (5, 20, 20), (3, 40, 25))
        failure = [
            Step("fail", target=self._label, wait=down_s),
            Step("recover", target=self._label, wait=up_s),
        ]
        end = Step("end_maintenance", target=self._label, wait=OBSERVE_S)
        return [self._maintenance(3600), *failure * count, end]

    def _overrun(self) -> list[Step]:
        """The name is still down when its window expires, or is ended early."""
        duration_s = self._pick(20, 60, 100)
        if self._chance(0.5):
            return [self._maintenance(duration_s), self._outage(duration_s + OBSERVE_S)]
        end = Step("end_maintenance", target=self._label, wait=OBSERVE_S)
        return [self._maintenance(3600), self._outage(duration_s), end]

    def _other_failure(self) -> list[Step]:
        others = self._pick(self._other_labels[0], " ".join(self._other_labels), "")
        return [
            self._maintenance(self._pick(130, 3600)),
            Step("fail", target=self._label, wait=self._pick(0, 5, 45)),
            Step("fail", target=others, wait=2 * OBSERVE_S),
        ]

    def _outage_before_window(self) -> list[Step]:
        """The window is the operator's reaction to a failure, and expires before the repair."""
        duration_s = self._pick(15, 90)
        return [
            self._outage(self._pick(15, 50)),
            self._maintenance(duration_s),
            Step("wait", wait=duration_s + OBSERVE_S),
        ]

    def _several_windows(self) -> list[Step]:
        """A second window overlaps the first, follows it after a gap, or is cancelled."""
        delay_s = self._pick(40, 60, 160)
        labels = self._pick(self._label, f"{self._label} {self._other_labels[0]}")
        ends = [Step("end_maintenance", target=self._label, how=how) for how in ("", "future")]
        return [
            Step("maintenance", target=labels, delay=delay_s, period=70),
            Step("maintenance", target=self._label, period=60),
            self._outage(20),
            *self._random.sample(ends, self._pick(0, 1)),
            Step("wait", wait=delay_s + 50 + OBSERVE_S),
        ]

    def _failover_in_window(self) -> list[Step]:
        """The machines of the name fail and return one by one, beside a colleague's drain."""
        drain = [Step("drain", self._machine, "patching")] if self._chance(0.5) else []
        others = self._other_machines
        return [
            *drain,
            self._maintenance(3600),
            *(Step("fail", number, self._label, wait=40) for number in others),
            Step("fail", self._machine, self._label, wait=40),
            Step("recover", others[0], self._label, wait=60),
        ]

    # --------------------------------------------------------------------------- scheduled drains

    def _safe_drain(self) -> list[Step]:
        """The drain is cancelled, or starts although a deploy has cleared the machine."""
        before = self._pick(
            [],
            [Step("cancel_drain", self._machine)],
            [
                Step("drain", self._machine, "deployment"),
                Step("clear", self._machine, "deployment"),
            ],
        )
        return [self._scheduled_drain(90, 100), *before, Step("wait", wait=70 + OBSERVE_DRAIN_S)]

    def _unsafe_drain(self) -> list[Step]:
        """The other machines fail or are drained before it is due, and may return in time."""
        others = self._other_machines
        label = self._pick("", self._label)
        obstacles = [Step("fail", number, label) for number in others]
        remedies = [Step("recover", number, label) for number in others]
        if self._chance(0.4):
            obstacles = [Step("drain", number, "patching") for number in others]
            remedies = [Step("clear", number, "patching") for number in others]
        return [
            self._scheduled_drain(70, self._pick(40, 260)),
            *obstacles,
            Step("wait", wait=70 + OBSERVE_DRAIN_S),
            *remedies,
            Step("wait", wait=OBSERVE_S),
        ]

    def _drain_while_stopped(self) -> list[Step]:
        """dnslb is down when the drain is due, and perhaps until its window has passed."""
        return [
            self._scheduled_drain(20, self._pick(40, 100, 160, 300), wait_s=5),
            Step("stop_members", how=self._pick("term", "kill"), wait=self._pick(20, 70)),
            Step("start_members", wait=OBSERVE_DRAIN_S + OBSERVE_S),
        ]
