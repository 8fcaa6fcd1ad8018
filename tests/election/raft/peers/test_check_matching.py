"""Matching the checks of members whose configurations differ."""

from dataclasses import replace

import pytest

from dnslb.election.raft.peers.check_matching import find_peer_positions
from dnslb.model.balancers.auto_checks.expansion import with_auto_checks
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from tests.decide.auto_check_servers import auto_checked_balancer

PAGE = Monitor(
    "http", "192.0.2.1", 80, "/", interval_s=10.0, host_header="www.example.org", kind="website"
)


def monitors_of(name_count: int) -> MonitorList:
    lbs = (auto_checked_balancer("192.0.2.1", name=f"n{i}.example.org") for i in range(name_count))
    return MonitorList.of(with_auto_checks(tuple(lbs), {}, {}))


@pytest.mark.parametrize(("own_count", "peer_count"), [(10, 11), (11, 10), (5, 25), (90, 5)])
def test_shared_names_match_whatever_the_number_of_names(own_count: int, peer_count: int):
    own = monitors_of(own_count)
    peer = monitors_of(peer_count)
    position_by_target = {(m.url, m.host_header): i for i, m in enumerate(peer.monitors)}
    expected = tuple(position_by_target.get((m.url, m.host_header)) for m in own.monitors)
    assert find_peer_positions(own, peer.ids) == expected


@pytest.mark.parametrize(
    ("peer_check", "position"),
    [
        (replace(PAGE, interval_s=3600.0), 0),
        (replace(PAGE, interval_s=15.0), None),
        (replace(PAGE, interval_s=20.0, path="/ready"), None),
        (replace(PAGE, kind="url"), None),
    ],
)
def test_only_the_page_interval_may_differ(peer_check: Monitor, position: int | None):
    assert find_peer_positions(MonitorList((PAGE,)), [peer_check.wire_id]) == (position,)


def test_url_check_does_not_match_at_another_interval():
    url_check = replace(PAGE, kind="url")
    peer_ids = [replace(url_check, interval_s=20.0).wire_id]
    assert find_peer_positions(MonitorList((url_check,)), peer_ids) == (None,)


def test_service_check_does_not_get_the_vote_of_a_plain_tcp_check():
    tcp_check = Monitor("tcp", "192.0.2.1", 25)
    own = MonitorList((replace(tcp_check, service="smtp"),))
    assert find_peer_positions(own, MonitorList((tcp_check,)).ids) == (None,)


def test_exact_match_is_not_shared_with_another_interval():
    own = MonitorList((replace(PAGE, interval_s=20.0), PAGE))
    assert find_peer_positions(own, [PAGE.wire_id, "other"]) == (None, 0)
