"""The steps that make servers half work: they fail some requests, or fail when overloaded."""

from collections import deque

from tests.generated.ground_truth import ProviderCopy
from tests.generated.scenario import Step
lazy from tests.generated.runner import ScenarioRunner


class ServerSteps:
    """Each public method that takes a `Step` performs the action with its name."""

    def __init__(self, runner: ScenarioRunner) -> None:
        self._runner = runner
        self._truth = runner.truth
        self._overload = Step("overload")
        self._copy: ProviderCopy | None = None
        self._capacity_by_server: dict[int, float] = {}
        self._cached_answers: deque[set[str]] = deque()

    async def drop_requests(self, step: Step) -> None:
        """Let a server fail ``step.how`` percent of its requests, until the step ``recover``."""
        self._truth.servers[step.server].error_percent = int(step.how)

    async def overload(self, step: Step) -> None:
        """Leave a name's published servers no spare capacity; without a target, end that.

        A server has the fault ``step.how`` while it gets a larger share of the name's clients than
        now. They cache an answer for ``step.period`` seconds. ``step.server`` is left alone.
        """
        for server in self._capacity_by_server:
            self._truth.set_server_state(server, "up")
        self._capacity_by_server = {}
        self._overload = step
        copies = (c for c in self._truth.copies_by_key.values() if c.name.fqdn == step.target)
        self._copy = next(copies, None)
        if self._copy is None:
            return
        answer, _ = self._runner.oracle.served_values(self._copy)
        self._cached_answers = deque(maxlen=max(1, round(step.period)))
        self._capacity_by_server = {
            entry.server: 1 / len(answer) + 0.01
            for entry in self._copy.balancer.listed_entries
            if entry.value in answer and entry.server != step.server
        }

    def apply_load(self) -> bool:
        """Follow the DNS answers, once a second. Return whether a server's state has changed."""
        if not self._capacity_by_server:
            return False
        answers = self._cached_answers
        answers.append(self._runner.oracle.served_values(self._copy)[0])
        has_changed = False
        for server, capacity in self._capacity_by_server.items():
            value = self._copy.balancer.entries_by_server[server].value
            share = sum(1 / len(answer) for answer in answers if value in answer) / len(answers)
            state = self._overload.how if share > capacity else "up"
            if state != self._truth.servers[server].state:
                self._runner.log(f"LOAD: {value} has {share:.0%} of the clients: {state}")
                self._truth.set_server_state(server, state)
                has_changed = True
        return has_changed
