"""The prober limits concurrent checks, so that file descriptors remain for the rest of dnslb."""

import resource

import pytest

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.prober import default_concurrency
from dnslb.sources.prober.result import PASS_RESULT
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list


@pytest.mark.parametrize(
    ("soft_limit", "expected_concurrency"), [(1024, 512), (20_000, 10_000), (10**6, 10_000), (1, 1)]
)
def test_default_concurrency_uses_at_most_half_of_file_descriptors(
    soft_limit: int, expected_concurrency: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (soft_limit, 10**9))
    assert default_concurrency() == expected_concurrency


def test_concurrency_is_capped_if_file_descriptors_are_unlimited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    limits = (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    assert default_concurrency() == 10_000


@pytest.mark.parametrize("protocol", ["http", "https"])
def test_slow_server_with_many_monitors_leaves_capacity_for_another(protocol) -> None:
    crowd = [Monitor(protocol, "192.0.2.1", 80, f"/{number}") for number in range(100)]
    other = Monitor(protocol, "192.0.2.2", 80, "/")
    sim = ScheduleSim(monitor_list(*crowd, other), lambda *_: (PASS_RESULT, 0.04), concurrency=1)
    sim.run_until(10)
    assert len(sim.start_times_by_monitor[other]) >= 9
    assert set(sim.start_times_by_monitor) == {*crowd, other}
