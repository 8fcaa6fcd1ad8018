"""When a hang of both address families ends, no name looks as if it had lost IPv6."""

from collections import Counter

import pytest

from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.votes.health import UP
from dnslb.sources.prober.result import PASS_RESULT
from tests.sources.prober.hosting_sim import A, B, HostingSim

pytestmark = pytest.mark.slow

A6, B6 = "2001:db8::1", "2001:db8::2"


def hang(sim: HostingSim, hosts: list[str], duration_s: float) -> None:
    pages = (m for m in sim.schedule.probes if m.host in hosts and m.protocol != "tcp")
    sim.faults.update(dict.fromkeys(pages, None))
    sim.run(duration_s)


def names_down_on_all(sim: HostingSim, hosts: list[str]) -> set[str | None]:
    failed = [m for m in sim.faults if sim.schedule.probes[m].vote.reported_value != UP]
    return set.intersection(*({m.host_header for m in failed if m.host == h} for h in hosts))


def ipv6_lag_s(sim: HostingSim, ipv4: list[str], ipv6: list[str], page_s: float) -> int:
    """End the hang, and return the longest time for which a name then has only IPv4."""
    assert names_down_on_all(sim, ipv6)
    sim.faults = dict.fromkeys(sim.faults, (PASS_RESULT, page_s))
    seconds_by_name = Counter()
    for _ in range(60):
        sim.run(1)
        seconds_by_name.update(names_down_on_all(sim, ipv6) - names_down_on_all(sim, ipv4))
    return max(seconds_by_name.values(), default=0)


@pytest.mark.parametrize(
    ("name_count", "interval_s", "fall", "hang_s"),
    [
        pytest.param(40, 40.0, 2, 12, id="ipv4-never-failed"),
        pytest.param(125, 160.0, 2, 14, id="ipv4-returns-without-a-check"),
        pytest.param(40, 40.0, 2, 41, id="ipv4-was-presumed-down"),
        pytest.param(40, 40.0, 3, 47, id="ipv4-was-presumed-down-and-failing"),
    ],
)
def test_one_server(name_count: int, interval_s: float, fall: int, hang_s: int) -> None:
    sim = HostingSim(
        name_count=name_count, interval_s=interval_s, ipv6_addresses=(A6, B6), fall=fall
    ).run(60)
    hang(sim, [A], 3.3)
    hang(sim, [A6], hang_s)
    assert ipv6_lag_s(sim, [A], [A6], page_s=0.05) < LAST_IPV6_WAIT_S


def test_all_servers_with_slow_pages_and_long_queues() -> None:
    sim = HostingSim("/app", name_count=40, interval_s=40.0, ipv6_addresses=(A6, B6)).run(80)
    hang(sim, [A6, B6], 1)
    hang(sim, [A, B], 17)
    assert ipv6_lag_s(sim, [A, B], [A6, B6], page_s=1.0) < LAST_IPV6_WAIT_S


def test_extra_checks_stop_if_ipv6_keeps_hanging() -> None:
    sim = HostingSim(name_count=40, interval_s=40.0, ipv6_addresses=(A6, B6)).run(60)
    hang(sim, [A6, B6], 200)
    assert len(names_down_on_all(sim, [A6, B6])) == 40
    assert sim.run(40).request_count(sim.faults) == len(sim.faults)
