"""Which errors make a process page and repeat its start, and which end it."""

import math
import os
from collections.abc import Iterator
from itertools import compress
from pathlib import Path
from typing import NamedTuple
from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.daemon import failed_start, process
from dnslb.daemon.failed_start import RETRY_S, FailedStartIncident
from dnslb.errors import LocalError, StoreError
from dnslb.incidents.notification import Notification
from dnslb.net.system.sdnotify import SystemdNotifier

RECEIVER = '[notify]\nwebhook = "http://127.0.0.1:9/"\n'
FULL_DISK = StoreError("The disk is full.")


class Attempt(NamedTuple):
    """How one start ends."""

    after_s: float
    error: Exception | None
    """None stands for a stop signal."""


class Host:
    """Runs a process whose instances end as scripted, and records its notifications."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._attempts: Iterator[Attempt] = iter(())
        self.states: list[str] = []
        self.could_deliver: list[bool] = []
        """For each instance, whether its own notifier could send at the end."""

    def make_instance(self, config: Config, *, reloads: object) -> Mock:
        attempt = next(self._attempts)
        instance = Mock(latest_config=config, ready=trio.Event())
        instance.parts.lifecycle.stop_requested = trio.Event()

        async def run(*, is_retry: bool) -> None:
            instance.ready.set()
            await trio.sleep(attempt.after_s)
            self.could_deliver.append(instance.parts.alerting.notifier.may_deliver)
            if attempt.error is not None:
                raise attempt.error

        instance.run = run
        return instance

    async def send(self, sender: object, message: Notification) -> None:
        self.states.append(message.state)

    async def run(self, *attempts: Attempt, toml: str = RECEIVER) -> None:
        self._attempts = iter(attempts)
        path = self._directory / "dnslb.toml"
        path.write_text(f'election = "singleton"\nstate-dir = "{self._directory}"\n{toml}')
        config = load_config(["--config", str(path)], os.environ)
        sender, signals = trio.open_memory_channel[int](math.inf)
        async with sender, signals, trio.open_nursery() as nursery:
            incident = FailedStartIncident(config, nursery)
            systemd = SystemdNotifier(None)
            await process._InstanceRunner(config, Mock(), systemd, signals, signals, incident).run()
            nursery.cancel_scope.cancel()


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    async def idle(*arguments: object) -> None:
        await trio.sleep_forever()

    host = Host(tmp_path)
    monkeypatch.setattr(process, "Instance", host.make_instance)
    monkeypatch.setattr(process, "_announce_ready", idle)
    monkeypatch.setattr(process, "_reclaim_memory", idle)
    monkeypatch.setattr(failed_start, "_serve_probes", idle)
    monkeypatch.setattr(failed_start, "_send", host.send)
    return host


async def test_one_incident_lasts_until_a_start_is_complete(
    host: Host, autojump_clock: MockClock
) -> None:
    almost_complete = Attempt(process.START_S - 1, FULL_DISK)
    await host.run(*[almost_complete] * 3, Attempt(process.START_S + RETRY_S, None))
    assert host.states == ["firing", "resolved"]
    assert host.could_deliver == [True, False, False, True]


@pytest.mark.parametrize(("running_s", "can_deliver"), [(RETRY_S, False), (2 * RETRY_S, True)])
async def test_repaired_instance_pages_before_its_start_is_complete(
    host: Host, running_s: float, can_deliver: bool, autojump_clock: MockClock
) -> None:
    await host.run(Attempt(1, FULL_DISK), Attempt(running_s, None))
    assert host.could_deliver == [True, can_deliver]
    assert host.states == ["firing"]


async def test_attempts_that_fail_later_and_later_deliver_only_a_few_times(
    host: Host, autojump_clock: MockClock
) -> None:
    running_times_s = [0.5, 7, 0.5, 7, 20, 7, 20, 46, 20, 46, 59, 59]
    await host.run(*(Attempt(time_s, FULL_DISK) for time_s in running_times_s), Attempt(1, None))
    delivering_times_s = list(compress(running_times_s, host.could_deliver))
    assert delivering_times_s == [0.5, 7, 20, 46]


async def test_next_process_resolves_only_after_a_complete_start(
    host: Host, autojump_clock: MockClock
) -> None:
    await host.run(Attempt(1, FULL_DISK), Attempt(1, None))
    await host.run(Attempt(process.START_S - 1, None))
    assert host.states == ["firing"]
    for _ in range(2):
        await host.run(Attempt(process.START_S + 1, None))
        assert host.states == ["firing", "resolved"]


@pytest.mark.parametrize(
    ("attempt", "toml"),
    [
        pytest.param(Attempt(1, FULL_DISK), "", id="no receiver"),
        pytest.param(Attempt(1, FULL_DISK), f"dry-run = true\n{RECEIVER}", id="dry run"),
        pytest.param(Attempt(process.START_S + 1, FULL_DISK), RECEIVER, id="after the start"),
        pytest.param(Attempt(1, LocalError("in use", in_use=True)), RECEIVER, id="in use"),
    ],
)
async def test_other_failures_end_the_process(
    host: Host, attempt: Attempt, toml: str, autojump_clock: MockClock
) -> None:
    is_expected = pytest.RaisesExc(check=lambda error: error is attempt.error)
    with pytest.RaisesGroup(is_expected, flatten_subgroups=True):
        await host.run(attempt, toml=toml)
    assert host.states == []
