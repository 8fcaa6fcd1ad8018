"""Incidents are reported and resolved across restarts and leader changes."""

import math
from dataclasses import replace

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.problems import Problem, digest
from dnslb.incidents.tracker import IncidentTracker
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident, UnsentAlert
from dnslb.model.views.status import StatusAlert

START = Now(1000.0, 1000.0, 1_700_000_000.0)
ALL_DOWN = AlertKey(Kind.ALL_DOWN, "www")
ZONE_ERROR = AlertKey(Kind.ZONE_ERROR, "example.org")


@pytest.mark.parametrize("kind", [Kind.ALL_DOWN, Kind.FAMILY_DOWN, Kind.FAILOVER_BLOCKED])
@pytest.mark.parametrize(
    ("uptime_s", "failure_age_s", "sent_after_s"),
    [(1, 30, 5), (12, 30, 5), (29, 30, 5), (1, 58, 2), (1, 600, 0), (1, 5, None), (60, 30, None)],
)
def test_only_a_new_process_reports_an_old_failure_without_a_hold_down(
    kind, uptime_s, failure_age_s, sent_after_s
):
    tracker = IncidentTracker("example", lambda: 1, START)
    problems = failure_of("www", START.wall + uptime_s - failure_age_s, kind)
    sent_times_s = []
    for second in range(8):
        now = START.advanced_by(uptime_s + second)
        tracker.update(problems, now, is_leader=True, can_send=True, has_unknown_names=True)
        sent_times_s += [second for _ in tracker.due(now, None)]
    assert min(sent_times_s, default=None) == sent_after_s


def test_old_failure_does_not_wait_once_the_health_of_all_names_is_known():
    tracker = IncidentTracker("example", lambda: 1, START)
    now = START.advanced_by(1)
    tracker.update(failure_of("www", START.wall - 30), now, is_leader=True, can_send=True)
    assert [message.state for _, message in tracker.due(now, None)] == ["firing"]


def failure_of(name, failed_wall, kind=Kind.ALL_DOWN):
    alert = StatusAlert.new("critical", kind, name, f"{name} is down", "look")
    return {alert.key: Problem(alert, alert.key, failed_wall=failed_wall)}


@pytest.mark.parametrize("was_hold_down_stored", [False, True])
def test_old_failures_that_a_new_process_finds_in_turn_are_one_incident(was_hold_down_stored):
    tracker = IncidentTracker("example", lambda: 1, START)
    problems = {}
    for second, name in enumerate(["a", "a", "b", "b", "c", "c", "c"], 10):
        problems |= failure_of(name, START.wall - 30)
        if was_hold_down_stored:
            tracker.hold_down.complete(AlertKey(Kind.ALL_DOWN, name), "critical", START.mono)
        now = START.advanced_by(second)
        tracker.update(problems, now, is_leader=True, can_send=True, has_unknown_names=True)
    [incident] = tracker.cluster.incidents
    assert [alert.subject for alert in incident.problems] == ["a", "b", "c"]


def test_withdrawal_that_was_held_before_a_start_waits_for_the_blocked_failovers():
    tracker = IncidentTracker("example", lambda: 1, START)
    problems = failure_of("www A", -math.inf, Kind.HELD_WITHDRAWAL)
    for second in range(1, 17):
        assert tracker.cluster.incidents == ()
        if second == 12:
            problems |= failure_of("api", -math.inf, Kind.FAILOVER_BLOCKED)
        now = START.advanced_by(second)
        tracker.update(problems, now, is_leader=True, can_send=True, has_unknown_names=True)
    [incident] = tracker.cluster.incidents
    assert len(incident.problems) == 2


@pytest.mark.parametrize("has_lasting_leader", [True, False])
def test_hold_down_continues_when_a_problem_moves_to_the_other_log(has_lasting_leader):
    tracker = IncidentTracker("example", lambda: 1, START)
    tracker.start((), START)
    problems = {ALL_DOWN: Problem(StatusAlert.new("critical", *ALL_DOWN, "bad", "look"), ALL_DOWN)}
    for second in range(60, 90):
        now = START.advanced_by(second)
        assert list(tracker.due(now, None)) == []
        is_lasting = has_lasting_leader == (second < 65)
        tracker.update(problems, now, is_leader=True, can_send=True, has_lasting_leader=is_lasting)
    assert len(list(tracker.due(now, None))) == 1


def test_old_failure_of_a_name_that_has_a_page_waits_for_its_hold_down():
    earlier, _ = leader_with_unstored_page(ALL_DOWN)
    tracker = IncidentTracker("example", lambda: 1, START)
    tracker.set_stored_incidents(earlier.tracker.shared_log.incidents)
    now = START.advanced_by(1)
    key = AlertKey(Kind.FAILOVER_BLOCKED, "www")
    problem = Problem(StatusAlert.new("critical", *key, "bad", "look"), key, failed_wall=0.0)
    tracker.update({key: problem}, now, is_leader=True, can_send=True)
    assert list(tracker.due(now, None)) == []


def kinds_sent_without_a_leader(alerts, stored_incidents=()):
    tracker = IncidentTracker("example", lambda: 1, START)
    tracker.set_stored_incidents(stored_incidents)
    problems = {alert.key: Problem(alert, alert.key) for alert in alerts}
    for second in range(35):
        now = START.advanced_by(second)
        tracker.update(problems, now, is_leader=False, can_send=True, has_lasting_leader=False)
    return [message.incident.kind for _, message in tracker.due(now, None)]


def test_warning_about_the_lease_does_not_suppress_a_page_without_a_leader():
    outage = StatusAlert.new("critical", *ALL_DOWN, "bad", "look")
    warning = StatusAlert.new("warning", Kind.RAFT_SLOW, "raft", "slow", "look")
    assert kinds_sent_without_a_leader([outage, warning]) == [Kind.ALL_DOWN]


def test_warning_sent_by_the_last_leader_does_not_suppress_a_page_without_a_leader():
    leader, _ = leader_with_unstored_page(ALL_DOWN)
    [page] = leader.tracker.shared_log.incidents
    [alert] = page.problems
    warning = replace(page, severity="warning", problems=(alert._replace(severity="warning"),))
    outage = StatusAlert.new("critical", *ALL_DOWN, "bad", "look")
    assert kinds_sent_without_a_leader([outage], (page,)) == []
    assert kinds_sent_without_a_leader([outage], (warning,)) == [Kind.ALL_DOWN]


@pytest.mark.parametrize(
    ("name", "ended_wall", "message_count"), [("www", 0, 0), ("api", 0, 1), ("www", START.wall, 1)]
)
def test_follower_leaves_the_unknown_health_of_an_outage_to_its_page_until_that_has_ended(
    name, ended_wall, message_count
):
    leader, _ = leader_with_unstored_page(ALL_DOWN)
    tracker = IncidentTracker("example", lambda: 1, START)
    [page] = leader.tracker.shared_log.incidents
    tracker.set_stored_incidents((replace(page, ended_wall=ended_wall),))
    key = AlertKey(Kind.FAILOVER_BLOCKED, name)
    alert = StatusAlert.new("critical", *key, "bad", "look")
    problems = {key: Problem(alert, key, continues=(AlertKey(Kind.ALL_DOWN, name),))}
    for second in range(15):
        now = START.advanced_by(second)
        tracker.update(problems, now, is_leader=False, can_send=True, has_lasting_leader=False)
    assert len(list(tracker.due(now, None))) == message_count


def test_members_without_a_lasting_leader_share_an_id_however_they_show_an_outage():
    ids = []
    for shown_kind in (Kind.ALL_DOWN, Kind.OUTAGE):
        tracker = IncidentTracker("example", lambda: 1, START)
        tracker.start((), START)
        alert = StatusAlert.new("critical", shown_kind, "www", "www is down", "look")
        problems = {ALL_DOWN: Problem(alert, ALL_DOWN)}
        for second in range(35):
            now = START.advanced_by(second)
            tracker.update(problems, now, is_leader=False, can_send=True, has_lasting_leader=False)
        ids += [message.incident.id for _, message in tracker.due(now, None)]
    first_id, second_id = ids
    assert first_id == second_id


@pytest.mark.parametrize(
    ("term", "uptime_s", "led_s", "is_shared"),
    [(3, 3, 1, True), (3, 60, 14, True), (3, 60, 20, False), (None, 3, 0, False)],
)
def test_new_leader_uses_the_id_of_followers_that_stand_in(term, uptime_s, led_s, is_shared):
    alert = StatusAlert.new("critical", *ALL_DOWN, "www is down", "look")
    problems = {ALL_DOWN: Problem(alert, ALL_DOWN, failed_wall=START.wall + uptime_s)}
    ids = []
    for is_leader in (True, False):
        tracker = IncidentTracker("example", lambda: term, START)
        tracker.start((), START)
        for second in range(uptime_s - led_s, uptime_s):
            tracker.update({}, START.advanced_by(second), is_leader=is_leader, can_send=True)
        for second in range(35):
            now = START.advanced_by(uptime_s + second)
            tracker.update(
                problems, now, is_leader=is_leader, can_send=True, has_lasting_leader=is_leader
            )
        ids += [message.incident.id for _, message in tracker.due(now, None)]
    leader_id, follower_id = ids
    assert (leader_id == follower_id) is is_shared


class Member:
    """A tracker that is updated once a second, and whose messages are all delivered."""

    def __init__(self, own_incidents: tuple[Incident, ...] = ()) -> None:
        self.now = START
        self.tracker = IncidentTracker("example", lambda: 1, START)
        self.tracker.start(own_incidents, START)
        self.messages: list[tuple[str, str]] = []

    def run(self, seconds: int, *keys: AlertKey, is_leader: bool, is_attended: bool = True) -> None:
        problems = {k: Problem(StatusAlert.new("critical", *k, "bad", "look"), k) for k in keys}
        self.run_with(seconds, problems, is_leader=is_leader, is_attended=is_attended)

    def run_with(self, seconds: int, problems, *, is_leader: bool, is_attended: bool) -> None:
        for _ in range(seconds):
            self.now = self.now.advanced_by(1)
            self.tracker.update(
                problems,
                self.now,
                is_leader=is_leader,
                can_send=True,
                has_lasting_leader=is_attended,
            )
            for log, message in list(self.tracker.due(self.now, None)):
                self.messages.append((message.state, message.incident.id))
                self.tracker.record_delivery(log, message, self.now)


def leader_with_unstored_page(key: AlertKey) -> tuple[Member, str]:
    member = Member()
    member.run(31 if key == ALL_DOWN else 11, key, is_leader=True)
    ((_, incident_id),) = member.messages
    return member, incident_id


@pytest.mark.parametrize("key", [ALL_DOWN, ZONE_ERROR])
@pytest.mark.parametrize("is_restarted", [False, True])
@pytest.mark.parametrize("leads_again", [False, True])
def test_page_that_the_cluster_never_stored_is_resolved(key, is_restarted, leads_again):
    member, incident_id = leader_with_unstored_page(key)
    if is_restarted:
        member = Member(member.tracker.local_incidents)
    member.messages.clear()
    member.tracker.set_stored_incidents(())
    member.run(2, key, is_leader=False)
    member.run(30, key, is_leader=leads_again)
    assert member.messages == []
    member.run(130, is_leader=leads_again)
    assert member.messages == [("resolved", incident_id)]
    assert member.tracker.local_incidents == ()


def test_stored_page_is_left_to_the_next_leader():
    member, incident_id = leader_with_unstored_page(ALL_DOWN)
    member.tracker.shared_log.snapshot = member.tracker.shared_log.incidents
    assert member.tracker.local_incidents == ()
    member.run(130, is_leader=False)
    assert member.messages == [("firing", incident_id)]


def test_unstored_page_stays_open_while_the_next_leader_reports_its_alert():
    member, incident_id = leader_with_unstored_page(ZONE_ERROR)
    (incident,) = member.tracker.shared_log.incidents
    member.tracker.set_stored_incidents((replace(incident, id="other"),))
    member.run(200, is_leader=False)
    assert member.messages == [("firing", incident_id)]
    member.tracker.set_stored_incidents((replace(incident, id="other", ended_wall=1.0),))
    member.run(61, is_leader=False)
    assert member.messages[1:] == [("resolved", incident_id)]


def test_member_that_is_cut_off_does_not_resolve_what_the_cluster_may_have_stored():
    member, incident_id = leader_with_unstored_page(ZONE_ERROR)
    (incident,) = member.tracker.shared_log.incidents
    member.run(200, AlertKey(Kind.KUBERNETES, "dns/dnslb"), is_leader=False)
    assert member.tracker.orphaned_incidents() == []
    member.tracker.set_stored_incidents((incident,))
    member.run(200, is_leader=False)
    assert ("resolved", incident_id) not in member.messages


@pytest.mark.parametrize("is_attended", [True, False])
def test_stopping_member_resolves_an_outage_only_if_it_has_ended(is_attended):
    member = Member()
    member.run(31, ALL_DOWN, is_leader=is_attended, is_attended=is_attended)
    member.run(1, ALL_DOWN, is_leader=False, is_attended=is_attended)
    assert [state for state, _ in member.messages] == ["firing"]
    assert member.tracker.orphaned_incidents() == []
    member.run(2, is_leader=False, is_attended=is_attended)
    assert len(member.tracker.orphaned_incidents()) == 1


def test_leader_that_has_not_lasted_stores_a_page_as_soon_as_it_is_delivered():
    member = Member()
    member.run(30, ALL_DOWN, is_leader=True, is_attended=False)
    (incident,) = member.tracker.shared_log.incidents
    assert member.messages == [("firing", incident.id)]


@pytest.mark.parametrize("gap_s", [0, 30])
def test_shared_id_is_not_resolved_while_a_later_outage_with_that_id_lasts(gap_s):
    later_outage = AlertKey(Kind.ALL_DOWN, "api")
    member = Member()
    member.run(32, ALL_DOWN, is_leader=True, is_attended=False)
    member.run(gap_s, is_leader=True)
    member.tracker.set_stored_incidents(member.tracker.shared_log.incidents)
    member.run(32, later_outage, is_leader=False, is_attended=False)
    incident_id = member.messages[0][1]
    member.run(300, later_outage, is_leader=True)
    assert member.messages == [("firing", incident_id)] * 2
    member.run(70, is_leader=True)
    assert member.messages[2:] == [("resolved", incident_id)]


def test_new_leader_uses_the_id_of_a_member_that_saw_no_lasting_leader():
    follower = Member()
    follower.run(31, ALL_DOWN, is_leader=False, is_attended=False)
    leader = Member()
    leader.run(5, ALL_DOWN, is_leader=False)
    leader.run(26, ALL_DOWN, is_leader=True)
    assert leader.messages == follower.messages != []
    leader.run(130, is_leader=True)
    leader.run(11, ALL_DOWN, is_leader=True)
    assert leader.messages[2] != leader.messages[0]


def test_new_leader_gives_another_outage_its_own_id():
    other_outage = AlertKey(Kind.ALL_DOWN, "api")
    member = Member()
    member.run(1, ALL_DOWN, is_leader=False)
    member.run(31, ALL_DOWN, is_leader=True)
    member.run(1, ALL_DOWN, other_outage, is_leader=False)
    member.run(31, ALL_DOWN, other_outage, is_leader=True)
    assert len(set(member.messages)) == 2


def states_sent(*stages: dict[AlertKey, Problem]) -> list[tuple[str, str]]:
    """Return the state and kind of a leader's messages, if each stage lasts 15 s."""
    tracker = IncidentTracker("example", lambda: 1, START)
    messages = []
    for second in range(15 * len(stages)):
        now = START.advanced_by(second)
        tracker.update(stages[second // 15], now, is_leader=True, can_send=True)
        for log, message in list(tracker.due(now, None)):
            tracker.record_delivery(log, message, now)
            messages.append((message.state, message.incident.kind))
    return messages


def test_quoted_obstacle_that_becomes_critical_does_not_page_again():
    key = AlertKey(Kind.FAILOVER_BLOCKED, "www")
    alert = StatusAlert.new("critical", *key, "bad", "look")
    blocked = Problem(alert, key, obstacles=frozenset({digest(*ZONE_ERROR)}))
    error = Problem(StatusAlert.new("critical", *ZONE_ERROR, "bad", "look"), ZONE_ERROR)
    later_problems = {ZONE_ERROR: error, key: Problem(error.alert, ZONE_ERROR)}
    assert states_sent({key: blocked}, later_problems) == [("firing", Kind.FAILOVER_BLOCKED)]


@pytest.mark.parametrize("later_key", [ZONE_ERROR, AlertKey(Kind.FAILOVER_BLOCKED, "api")])
@pytest.mark.parametrize(
    ("error", "since_s", "page_count"), [("denied", 85, 1), ("policy", 60, 1), ("policy", 85, 2)]
)
def test_other_error_of_a_provider_pages_if_it_began_after_the_first_had_ended(
    later_key, error, since_s, page_count
):
    def provider_problem(key, error, since_s):
        alert = StatusAlert.new("critical", *key, "bad", "look")
        alert = alert._replace(since_wall=START.wall + since_s)
        return Problem(alert, key, causes=(frozenset({error, "provider"}),), error=error)

    key = AlertKey(Kind.FAILOVER_BLOCKED, "www")
    quoted = frozenset({digest(*ZONE_ERROR)})
    blocked = provider_problem(key, "denied", 60)._replace(obstacles=quoted)
    later = provider_problem(later_key, error, since_s)
    startup_grace = [{}] * 4
    messages = states_sent(*startup_grace, {key: blocked}, {}, {later_key: later})
    assert [state for state, _ in messages] == ["firing"] * page_count


def test_repeated_page_names_the_new_obstacle_before_the_blocked_failovers():
    """A message has room for only the first 20 alerts."""
    keys = [AlertKey(Kind.FAILOVER_BLOCKED, name) for name in ("api", "www")]
    problems = {key: Problem(StatusAlert.new("critical", *key, "bad", "look"), key) for key in keys}
    member = Member()
    member.run_with(15, problems, is_leader=True, is_attended=True)
    alert = StatusAlert.new("critical", *ZONE_ERROR, "bad", "look")._replace(since_wall=START.wall)
    problems |= {ZONE_ERROR: Problem(alert, ZONE_ERROR), keys[1]: Problem(alert, ZONE_ERROR)}
    member.tracker.update(problems, member.now, is_leader=True, can_send=True)
    [(_, message)] = member.tracker.due(member.now, None)
    assert [alert.kind for alert in message.alerts] == [Kind.ZONE_ERROR, Kind.FAILOVER_BLOCKED]


@pytest.mark.parametrize(
    ("error", "is_attended", "page_count"),
    [("refused", True, 0), ("timed out", True, 1), ("refused", False, 1), ("timed out", False, 1)],
)
def test_only_a_lasting_leader_adds_a_zone_to_the_page_of_its_error(error, is_attended, page_count):
    def zone_error(zone, text):
        key = AlertKey(Kind.ZONE_ERROR, zone)
        alert = StatusAlert.new("critical", *key, "bad", "look")
        return key, Problem(alert, key, causes=(frozenset({text}),))

    problems = dict([zone_error("example.org", "refused")])
    member = Member()
    member.run_with(11, problems, is_leader=True, is_attended=False)
    assert len(member.messages) == 1
    key, problem = zone_error("example.com", error)
    problems |= {key: problem, AlertKey(Kind.FAILOVER_BLOCKED, "www"): Problem(problem.alert, key)}
    member.run_with(15, problems, is_leader=True, is_attended=is_attended)
    assert len({incident_id for _, incident_id in member.messages[1:]}) == page_count


@pytest.mark.parametrize("is_own_first", [False, True])
@pytest.mark.parametrize(
    ("stored_name", "ended_names", "message_count"),
    [("www", (), 1), ("api", (), 2), ("www", ("api",), 2)],
)
def test_new_leader_sends_an_undelivered_page_of_both_logs_once(
    stored_name, ended_names, message_count, is_own_first
):
    def stand_in(name):
        key = AlertKey(Kind.FAILOVER_BLOCKED, name)
        problems = {key: Problem(StatusAlert.new("critical", *key, "bad", "look"), key)}
        tracker = IncidentTracker("example", lambda: 1, START)
        tracker.start((), START)
        for second in range(15):
            now = START.advanced_by(second)
            tracker.update(problems, now, is_leader=False, can_send=True, has_lasting_leader=False)
        return tracker, problems

    tracker, problems = stand_in("www")
    (stored,) = stand_in(stored_name)[0].own.incidents
    ended = tuple(UnsentAlert("all-down", name, "critical", name) for name in ended_names)
    tracker.set_stored_incidents((replace(stored, unsent_alerts=stored.unsent_alerts + ended),))
    sent_ids = []
    for second in range(15, 20):
        now = START.advanced_by(second)
        tracker.update(problems, now, is_leader=True, can_send=True)
        due = list(tracker.due(now, None))
        for log, message in due[-1:] if is_own_first else due[:1]:
            tracker.record_delivery(log, message, now)
            sent_ids.append(message.incident.id)
    # The cluster's copy names its ended alerts too, so it leaves nothing for the own copy to say.
    assert sent_ids == [sent_ids[0]] * (1 if ended_names and not is_own_first else message_count)


def test_page_that_a_brief_leader_could_not_deliver_is_sent_by_its_successor():
    problems = {ALL_DOWN: Problem(StatusAlert.new("critical", *ALL_DOWN, "bad", "look"), ALL_DOWN)}

    def lead_without_delivering(stored, seconds, *, is_lasting):
        now = START.advanced_by(seconds.start)
        tracker = IncidentTracker("example", lambda: 1, now)
        tracker.start((), now)
        tracker.set_stored_incidents(stored)
        for now in map(START.advanced_by, seconds):
            tracker.update(
                problems, now, is_leader=True, can_send=True, has_lasting_leader=is_lasting
            )
        return tracker.cluster.incidents, [message.state for _, message in tracker.due(now, None)]

    stored, undelivered = lead_without_delivering((), range(33), is_lasting=False)
    assert undelivered == ["firing"]
    _, due = lead_without_delivering(stored, range(33, 90), is_lasting=True)
    assert due == ["firing"]


def states_of(member: Member) -> list[str]:
    return list(member.tracker.states().values())


@pytest.mark.parametrize(
    ("key", "is_leader", "is_attended", "states"),
    [
        (ALL_DOWN, True, True, ["unstored"]),
        (ALL_DOWN, False, True, []),
        (ALL_DOWN, False, False, ["stand-in"]),
        (ALL_DOWN, True, False, ["handed-over"]),
        (ZONE_ERROR, False, False, []),
        (AlertKey(Kind.RAFT_NO_LEADER, "cluster"), False, False, ["leaderless"]),
        (AlertKey(Kind.CRASH_LOOP, "a"), True, True, ["local"]),
    ],
)
def test_state_of_a_new_page_depends_on_its_kind_and_the_leader(
    key, is_leader, is_attended, states
):
    member = Member()
    member.run(31, key, is_leader=is_leader, is_attended=is_attended)
    assert states_of(member) == states


def test_unstored_page_is_stranded_and_handed_over_until_the_store_has_it():
    member, incident_id = leader_with_unstored_page(ZONE_ERROR)
    for _ in range(2):
        member.run(1, ZONE_ERROR, is_leader=False)
        assert states_of(member) == ["stranded"]
        member.run(1, ZONE_ERROR, is_leader=True)
        assert states_of(member) == ["handed-over"]
    member.tracker.set_stored_incidents(member.tracker.cluster.incidents)
    member.run(200, is_leader=False)
    assert states_of(member) == ["stored"]
    assert member.messages == [("firing", incident_id)]


def test_stand_in_page_that_the_leader_has_resolved_opens_again_if_its_alert_still_fires():
    member = Member()
    member.run(31, ALL_DOWN, is_leader=False, is_attended=False)
    member.tracker.set_stored_incidents(member.tracker.own.incidents)
    member.run(1, ALL_DOWN, is_leader=False, is_attended=False)
    assert states_of(member) == ["handed-over"]
    member.tracker.set_stored_incidents(())
    member.run(1, ALL_DOWN, is_leader=False, is_attended=False)
    assert states_of(member) == []
    member.run(11, ALL_DOWN, is_leader=False, is_attended=False)
    assert [state for state, _ in member.messages] == ["firing"] * 2


@pytest.mark.parametrize("kind", [Kind.CHECKS_LATE, Kind.JOURNAL, Kind.CERTIFICATE_NOT_IN_FORCE])
def test_warning_about_a_member_stays_with_it_through_a_leader_change(kind):
    key = AlertKey(kind, "m1")
    problems = {key: Problem(StatusAlert.new("warning", *key, "bad", "look"), key)}
    member, successor = Member(), Member()
    member.run_with(70, problems, is_leader=True, is_attended=True)
    ((_, incident_id),) = member.messages
    stored = member.tracker.cluster.incidents
    for tracker in (member.tracker, successor.tracker):
        tracker.set_stored_incidents(stored)
    member.run_with(200, problems, is_leader=False, is_attended=True)
    successor.run(200, is_leader=True)
    assert member.messages + successor.messages == [("firing", incident_id)]
    member.run(70, is_leader=False)
    assert member.messages[1:] == [("resolved", incident_id)]


@pytest.mark.parametrize("is_leader", [False, True])
def test_only_the_leader_sends_an_alert_that_it_polls_from_a_member(is_leader):
    member = Member()
    member.tracker = IncidentTracker("example", lambda: 1, START, polls_members=True)
    member.run(15, AlertKey(Kind.CERTIFICATE_ENDS, "m2"), is_leader=is_leader)
    assert len(member.messages) == is_leader
