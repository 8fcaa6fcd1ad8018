"""A what-if with the running configuration reproduces the real changes, also across restarts."""

import random

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.errors import HistoryUnavailable
from dnslb.journal.queries import JournalArchive
from dnslb.journal.what_if.config import simulate_what_if
from dnslb.journal.what_if.diff import ChangeComparison, compare_changes
from dnslb.journal.what_if.simulated_controller import SimulatedChange
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey
from dnslb.model.views.status import ChangeView
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import MemberPair, attach_recorder

NAMES = [f"w{i}.example.org" for i in range(1, 5)]
HOSTS_BY_NAME = {name: [f"192.0.2.{name[1]}{i}" for i in (1, 2, 3)] for name in NAMES}
RRSET_KEY = RRsetKey(NAMES[0], "A")


def compare_replay(directory, settings) -> list[ChangeComparison]:
    archive = JournalArchive(directory)
    begins_wall = archive.earliest_complete_time()
    result = simulate_what_if(archive, settings, begins_wall)
    real_changes = [change for change in archive.changes(begins_wall) if change.applied_wall]
    return compare_changes(
        [change for change in real_changes if not result.was_inactive_during(change)],
        result.simulated_changes,
    )


@pytest.mark.slow
def test_each_member_replays_the_changes_of_all_leaders(tmp_path) -> None:
    rng = random.Random(6)
    pair = MemberPair(
        tmp_path,
        settings(
            *(make_balancer(name, *HOSTS_BY_NAME[name]) for name in NAMES), digest="all alike"
        ),
    )
    votes_by_host = {host: "up" for name in NAMES for host in HOSTS_BY_NAME[name]}
    pair.vote_all(votes_by_host)
    pair.wait(10)
    for _ in range(20):
        votes_by_host |= dict.fromkeys(rng.sample([*votes_by_host], 2), rng.choice(["up", "down"]))
        if rng.random() < 0.3:
            pair.leader.lose_responses(is_applied=True)
        pair.vote_all(votes_by_host)
        pair.wait(rng.randrange(20))
        if rng.random() < 0.3:
            pair.change_leader()
    pair.wait(10)
    for member in ("a", "b"):
        comparisons = compare_replay(tmp_path / member, pair.leader.settings)
        assert len(comparisons) > 10
        assert [comparison for comparison in comparisons if comparison.replay_delay_s is None] == []


def secret_header_options(name):
    return {"http": HttpOptions(headers=(("X-Key", SourcedValue(f"env:{name}", "secret")),))}


@pytest.mark.slow
@pytest.mark.parametrize("failing_name", NAMES[:2])
@pytest.mark.parametrize(
    ("options_for", "changed_options"),
    [
        (lambda name: {"host_header": name}, {}),
        (lambda name: {"host_header": name}, {"interval_s": 5.0}),
        (lambda name: {"host_header": name}, {"host_header": "new.example.org", "rise": 3}),
        (lambda name: {"expect": (200, 200 + NAMES.index(name))}, {"interval_s": 5.0}),
        (secret_header_options, {}),
        (secret_header_options, {"interval_s": 5.0}),
    ],
    ids=["host", "host, interval", "new host", "expect", "secret", "secret, interval"],
)
def test_checks_that_share_a_url_keep_their_own_votes(
    tmp_path, failing_name, options_for, changed_options
) -> None:
    """One name fails on one server; the replay applies ``changed_options`` to its check."""
    hosts = ("192.0.2.1", "192.0.2.2")

    def settings_with(changes):
        def endpoints_for(name):
            options = options_for(name) | (changes if name == failing_name else {})
            return (EndpointSpec(Monitor("http", host, 80, "/", **options), host) for host in hosts)

        return settings(*(make_balancer(name, *endpoints_for(name)) for name in NAMES[:2]))

    sim = ControllerSim(settings_with({}))
    attach_recorder(sim, tmp_path, "0").start()
    sim.vote_all("up")
    sim.wait(30)
    monitors, failed_monitor = (
        sim.status.monitors,
        sim.settings.by_name[failing_name].endpoints[0].monitor,
    )
    votes = bytes(DOWN if monitor == failed_monitor else UP for monitor in monitors.monitors)
    for agent in sim.settings.agents:
        sim.feed(ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall)))
    sim.wait(5, keep_fresh=False)
    comparisons = compare_replay(tmp_path, settings_with(changed_options))
    assert [
        (comparison.key.name, comparison.after) for comparison in comparisons if comparison.before
    ] == [(failing_name, hosts[1:])]
    assert [comparison for comparison in comparisons if comparison.replay_delay_s is None] == []


@pytest.mark.slow
def test_gaps_in_journal_are_not_compared(tmp_path) -> None:
    sim = ControllerSim(settings(make_balancer(NAMES[0], *HOSTS_BY_NAME[NAMES[0]])))
    attach_recorder(sim, tmp_path, "0").start()
    sim.vote_all("up")
    sim.wait(30)
    sim.controller.drops_records = True
    sim.wait(1)
    sim.vote_all({"192.0.2.11": "down"})
    sim.wait(20)
    sim.controller.rotate(sim.now.wall)
    sim.wait(30)
    sim.vote_all("up")
    sim.wait(30)
    first_change, failback = compare_replay(tmp_path, sim.settings)
    assert first_change.replay_delay_s == failback.replay_delay_s == 0
    with pytest.raises(HistoryUnavailable, match="could not be written from"):
        JournalArchive(tmp_path).status_at(sim.now.wall - 70)


@pytest.mark.slow
@pytest.mark.parametrize("drift_policy", ["restore", "report"])
def test_manual_dns_edit_is_reproduced_in_replay(tmp_path, drift_policy) -> None:
    """The same configuration repairs it again; another one does so only if its policy
    requires it.
    """
    name, hosts = NAMES[0], HOSTS_BY_NAME[NAMES[0]]
    sim = ControllerSim(settings(make_balancer(name, *hosts)))
    attach_recorder(sim, tmp_path, "0").start()
    sim.vote_all("up")
    sim.wait(30)
    edits = [((hosts[0], "192.0.2.99"), 60), ((), 60), (tuple(hosts), 3600)]
    for values, ttl in edits:
        sim.publish(name, *values, ttl=ttl)
        sim.wait(400)
        assert set(sim.dns(name)) == set(hosts)
    drift_settings = settings(make_balancer(name, *hosts), drift=drift_policy)
    _, *restorations = compare_replay(tmp_path, drift_settings)
    assert len(restorations) == len(edits)
    assert [comparison.replay_delay_s is None for comparison in restorations] == [
        drift_policy == "report"
    ] * len(edits)


@pytest.mark.slow
def test_serial_increment_is_replayed_as_such_and_not_as_a_ttl_edit(tmp_path) -> None:
    name = NAMES[0]
    sim = ControllerSim(settings(make_balancer(name, *HOSTS_BY_NAME[name])))
    attach_recorder(sim, tmp_path, "0").start()
    sim.vote_all("up")
    sim.wait(30)
    sim.has_serial_decreased = True
    sim.wait(400)
    (real_change,) = sim.applied_plans[-1].changes
    assert real_change.is_renewal
    archive = JournalArchive(tmp_path)
    _, replayed_change = simulate_what_if(
        archive, sim.settings, archive.earliest_complete_time()
    ).simulated_changes
    assert replayed_change.change == real_change


def make_change(at_wall: float, old_ips: str, new_ips: str) -> ChangeView:
    """Build a change with addresses as letters."""
    return ChangeView(
        "id",
        "example.org",
        RRSET_KEY,
        (*old_ips,),
        (*new_ips,),
        60,
        "why",
        "health",
        "applied",
        at_wall,
        applied_wall=at_wall,
    )


def simulated_change(at_wall: float, old_ips: str, new_ips: str) -> SimulatedChange:
    rrsets = (RRset(RRSET_KEY, 60, (*addresses,)) for addresses in (old_ips, new_ips))
    return SimulatedChange(at_wall, RRsetChange(RRSET_KEY, *rrsets, "why", "health"))


@pytest.mark.parametrize(
    ("real_changes", "replayed_changes", "expected_delays_s"),
    [
        ([(9, "abc", "ab")], [(8, "cab", "ba")], [-1]),
        ([(9, "abc", "ab")], [(9, "ab", "a")], [None, None]),
        ([(9, "abc", "ab")], [(8, "abcd", "abd")], [-1]),
        ([(9, "abc", "ab")], [(99, "abc", "ab")], [None, None]),
        ([(1, "abc", "ab"), (9, "abc", "ab")], [(8, "abc", "ab")], [None, -1]),
        ([(1, "abc", "ab"), (9, "abc", "ab")], [(8, "abc", "ab"), (12, "abc", "ab")], [11, -1]),
        ([(9, "a", "abc")], [(7, "a", "ab"), (8, "ab", "abc")], [-1]),
        ([(7, "a", "ab"), (8, "ab", "abc")], [(9, "a", "abc")], [2, 1]),
    ],
)
def test_identical_changes_are_paired_by_nearest_time(
    real_changes, replayed_changes, expected_delays_s
) -> None:
    comparisons = compare_changes(
        [make_change(*args) for args in real_changes],
        [simulated_change(*args) for args in replayed_changes],
    )
    assert [comparison.replay_delay_s for comparison in comparisons] == expected_delays_s
