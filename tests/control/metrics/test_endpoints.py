"""The per-endpoint counters, over a sequence of statuses."""

from dataclasses import replace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from dnslb.control.metrics.endpoint_availability import ENDPOINTS_MAX, AvailabilityTracker
from dnslb.control.metrics.families import Counters, collect_metrics
from dnslb.daemon.observe.metrics_observer import MetricsObserver
from dnslb.model.views.status import LoadBalancerView
from tests.control.metrics.samples import BUILD_INFO, parse_samples
from tests.doubles.operations import (
    NOW,
    SINGLETON_CLUSTER,
    ep,
    make_change,
    make_lb_config,
    make_lb_view,
    make_status,
)

NAME = "www.example.org"
UP_ADDRESS, DOWN_ADDRESS = "192.0.2.1", "192.0.2.2"


class Daemon:
    """Shows one status after the other."""

    def __init__(self, enabled: bool | None = None) -> None:
        self.counters = Counters(endpoint_tracker=AvailabilityTracker(enabled))
        self._observer = MetricsObserver(self.counters)
        self._now = NOW

    async def publish_status(self, duration_s: float, *views: LoadBalancerView, changes=()) -> None:
        """``changes`` come with the status, ``duration_s`` go by after it."""
        status = replace(make_status(*views), at=self._now, changes=changes)
        self._observer.record_status(status)
        await wait_all_tasks_blocked()
        self._now = self._now.advanced_by(duration_s)
        self.status = replace(status, at=self._now)

    def metric_values(self, metric_suffix: str) -> dict[str, float]:
        metrics = collect_metrics(
            self.status, SINGLETON_CLUSTER, self.counters, BUILD_INFO, self._now
        )
        samples_by_name = parse_samples("".join(family.text() for family in metrics))
        values_by_labels = samples_by_name.get(f"dnslb_endpoint_{metric_suffix}", {})
        return {address: value for (_, _, address), value in values_by_labels.items()}


@pytest.fixture
async def daemon(nursery) -> Daemon:
    fake_daemon = Daemon()
    nursery.start_soon(fake_daemon.counters.endpoint_tracker.run)
    return fake_daemon


def www_lb(state="up", **kwargs) -> LoadBalancerView:
    endpoints = ep(f"tcp://{UP_ADDRESS}:80"), ep(f"tcp://{DOWN_ADDRESS}:80", state)
    lb_state = "healthy" if state == "up" else "degraded"
    return make_lb_view(NAME, *endpoints, state=lb_state, **kwargs)


async def test_outages_and_failover_time_are_counted(daemon) -> None:
    withdrawal = replace(
        make_change("gone"), before=(UP_ADDRESS, DOWN_ADDRESS), after=(UP_ADDRESS,), cause="health"
    )
    withdrawal = replace(withdrawal, applied_wall=NOW.wall + 13, state="applied")
    await daemon.publish_status(10, www_lb())
    await daemon.publish_status(3, www_lb("down"))
    await daemon.publish_status(47, www_lb("down"), changes=(withdrawal,))
    await daemon.publish_status(5, www_lb("unknown"), changes=(withdrawal,))
    await daemon.publish_status(50, www_lb("down"), changes=(withdrawal,))
    await daemon.publish_status(10, www_lb())
    await daemon.publish_status(20, www_lb("down"))
    assert daemon.metric_values("down_seconds_total") == {
        UP_ADDRESS: 0,
        DOWN_ADDRESS: 3 + 47 + 50 + 20,
    }
    assert daemon.metric_values("outages_total") == {UP_ADDRESS: 0, DOWN_ADDRESS: 2}
    assert daemon.metric_values("outage_seconds_max") == {UP_ADDRESS: 0, DOWN_ADDRESS: 100}
    assert daemon.metric_values("withdrawals_total") == {UP_ADDRESS: 0, DOWN_ADDRESS: 1}
    assert daemon.metric_values("withdrawal_seconds_total") == {UP_ADDRESS: 0, DOWN_ADDRESS: 3}


async def test_an_endpoint_that_left_the_configuration_has_no_metrics(daemon) -> None:
    await daemon.publish_status(10, www_lb("down"), replace(www_lb(), name="mail.example.org"))
    await daemon.publish_status(10, www_lb("down", frozen="a defect"))
    assert daemon.metric_values("down_seconds_total") == {UP_ADDRESS: 0, DOWN_ADDRESS: 10}
    remaining = make_lb_view(NAME, ep(f"tcp://{DOWN_ADDRESS}:80", "down"), state="down")
    await daemon.publish_status(10, remaining)
    assert daemon.metric_values("down_seconds_total") == {DOWN_ADDRESS: 20}


async def test_counters_are_dropped_above_endpoint_limit(daemon) -> None:
    await daemon.publish_status(10, www_lb("down"))
    await daemon.publish_status(10, www_lb("down", total=ENDPOINTS_MAX + 1))
    assert not daemon.metric_values("outages_total")
    await daemon.publish_status(10, www_lb("down"))
    assert daemon.metric_values("down_seconds_total") == {UP_ADDRESS: 0, DOWN_ADDRESS: 10}


async def test_a_scrape_between_two_statuses_counts_nothing_twice(daemon) -> None:
    await daemon.publish_status(10, www_lb("down"))
    for _ in range(3):
        assert daemon.metric_values("down_seconds_total")[DOWN_ADDRESS] == 10
    await trio.lowlevel.checkpoint()
    await daemon.publish_status(5, www_lb())
    assert daemon.metric_values("down_seconds_total")[DOWN_ADDRESS] == 10


@pytest.mark.parametrize("suffix", ["up", "outages_total"])
async def test_checks_with_different_secrets_are_numbered_without_a_digest(daemon, suffix) -> None:
    url = f"http://{UP_ADDRESS}:80/"
    await daemon.publish_status(1, make_lb_view(NAME, ep(f"{url}?a"), ep(f"{url}?b", "down")))
    metrics = collect_metrics(daemon.status, SINGLETON_CLUSTER, daemon.counters, BUILD_INFO, NOW)
    samples = parse_samples("".join(family.text() for family in metrics))
    labels = [endpoint for _, endpoint, _ in samples[f"dnslb_endpoint_{suffix}"]]
    assert labels == [f"{url}?redacted", f"{url}?redacted (2)"]


def database(primary_state: str, replica_state: str, reason: str = "HTTP 503") -> LoadBalancerView:
    """Return a name that needs one address, and publishes the first one."""
    primary = ep(f"tcp://{UP_ADDRESS}:80", primary_state)
    replica = ep(f"tcp://{DOWN_ADDRESS}:80", replica_state)._replace(reason=reason, published=False)
    state = "healthy" if "up" in (primary_state, replica_state) else "down"
    return make_lb_view(NAME, primary, replica, state=state, config=make_lb_config(enough=1))


def replica_totals(daemon: Daemon) -> tuple[float, ...]:
    metrics = ("outages_total", "down_seconds_total")
    return tuple(daemon.metric_values(metric)[DOWN_ADDRESS] for metric in metrics)


async def test_replica_has_no_downtime_at_startup_or_in_a_switchover(daemon) -> None:
    for duration_s, states in (
        (3, ("unknown", "down")),
        (600, ("up", "down")),
        (20, ("down", "down")),
        (600, ("down", "up")),
    ):
        await daemon.publish_status(duration_s, database(*states))
        assert replica_totals(daemon) == (0, 0)


async def test_replica_counts_as_down_while_its_name_stays_down(daemon) -> None:
    await daemon.publish_status(600, database("up", "down"))
    await daemon.publish_status(70, database("down", "down"))
    assert replica_totals(daemon) == (1, 70)
    await daemon.publish_status(600, database("up", "down"))
    assert replica_totals(daemon) == (1, 70)


async def test_replica_that_does_not_respond_is_down(daemon) -> None:
    await daemon.publish_status(600, database("up", "down"))
    await daemon.publish_status(30, database("up", "down", "connection refused"))
    await daemon.publish_status(600, database("up", "down"))
    assert replica_totals(daemon) == (1, 30)


async def test_former_primary_has_an_outage_and_a_withdrawal(daemon) -> None:
    withdrawal = replace(make_change("gone"), before=(DOWN_ADDRESS,), after=(UP_ADDRESS,))
    withdrawal = replace(withdrawal, cause="health", applied_wall=NOW.wall + 10, state="applied")
    await daemon.publish_status(10, database("down", "up"))
    await daemon.publish_status(600, database("up", "down"), changes=(withdrawal,))
    assert replica_totals(daemon) == (1, 0)
    assert daemon.metric_values("withdrawals_total")[DOWN_ADDRESS] == 1
