"""The lease holder notifies of all its alerts, and other instances only of their local ones."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.api.alert_key import AlertKey
from dnslb.config.tables.notify import NotifyConfig
from dnslb.daemon.notify.receiver_queue import (
    DELIVERY_ATTEMPTS_MAX,
    FAILURE_ALERT_KIND,
)
from dnslb.incidents.hold_down import CRITICAL_DELAY_S
from dnslb.incidents.incident_events import affected_names
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S
from dnslb.model.views.status import AlertFacts
from tests.daemon.notify.notifier_harness import (
    ALL_DOWN_KEY,
    CONFIG,
    FIRST_OUTAGE_S,
    LEASE_ALERT_KEY,
    NO_LEADER_KEY,
    FakeLocalStore,
    FakeStore,
    NotifierHarness,
    running_notifier,
)


async def test_new_leader_does_not_repeat_notifications(autojump_clock: MockClock) -> None:
    store, local_store = FakeStore(), FakeLocalStore()
    async with running_notifier(store, local_store) as old_leader:
        old_leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        assert old_leader.notifications == ["firing all-down"]
    async with running_notifier(store, local_store, is_leader=False) as new_leader:
        new_leader.fire(ALL_DOWN_KEY, ("all-down", "api"))
        await trio.sleep(FIRST_OUTAGE_S + 2)
        assert new_leader.notifications == []
        new_leader.is_leader = True
        await trio.sleep(FIRST_OUTAGE_S + 2)
        assert new_leader.notifications == ["firing all-down"]
        new_leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(STARTUP_GRACE_S + RESOLVE_S)
        assert new_leader.notifications[1:] == ["resolved all-down"]


async def test_incidents_are_sent_once_delivery_is_allowed(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as leader:
        leader.notifier.may_deliver = False
        leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 30)
        assert leader.notifications == []
        leader.notifier.may_deliver = True
        await trio.sleep(3)
        assert leader.notifications == ["firing all-down"]


async def test_each_member_notifies_once_about_missing_leader(autojump_clock: MockClock) -> None:
    store, local_store = FakeStore(), FakeLocalStore()
    store.error = "no leader"
    for expected_notifications in ["firing raft-no-leader"], []:
        async with running_notifier(store, local_store, is_leader=False) as member:
            member.fire(ALL_DOWN_KEY, NO_LEADER_KEY)
            await trio.sleep(STARTUP_GRACE_S)
            assert member.notifications == expected_notifications
    async with running_notifier(store, local_store) as member:
        await trio.sleep(STARTUP_GRACE_S + RESOLVE_S)
        assert member.notifications == ["resolved raft-no-leader"]


@pytest.mark.parametrize(
    ("firing_s", "downtime_s", "expected_notifications"),
    [
        (7, 9, ["firing raft-no-leader"]),
        (4, 12, ["firing raft-no-leader"]),
        (7, 60, []),
        (2, 40, []),
    ],
)
async def test_hold_down_counts_the_time_in_earlier_processes(
    autojump_clock: MockClock, firing_s: float, downtime_s: float, expected_notifications: list[str]
) -> None:
    store, local_store = FakeStore(), FakeLocalStore()
    notifications = []
    for _ in range(8):
        async with running_notifier(store, local_store, is_leader=False) as member:
            member.fire(NO_LEADER_KEY)
            await trio.sleep(firing_s + 0.5)
            member.notifier.stop()
            await member.notifier.store_hold_downs()
            notifications += member.notifications
        await trio.sleep(downtime_s)
    assert notifications == expected_notifications


@pytest.mark.slow
async def test_failing_receiver_raises_alert_until_delivery_succeeds(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.error = "the command notify failed (1)"
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(1000)
        (alert,) = (
            alert for alert in member.status.value.attention if alert.kind == FAILURE_ALERT_KIND
        )
        assert alert.sentence.endswith("the command notify failed (1)")
        assert [labels[3] for labels in member.incident_series_labels] == [
            ALL_DOWN_KEY[0],
            FAILURE_ALERT_KIND,
        ]
        member.error = None
        await trio.sleep(17)
        assert member.notifications == ["firing all-down"]
        assert {alert.kind for alert in member.status.value.attention} == {ALL_DOWN_KEY[0]}
        await trio.sleep(2 * RESOLVE_S)
        assert [labels[3] for labels in member.incident_series_labels] == [ALL_DOWN_KEY[0]]
        member.notifier.reconfigure(None)
        member.fire(("all-down", "api"))
        await trio.sleep(1000)
        assert len(member.notifications) == 1


async def test_retry_after_delays_next_delivery(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.error, member.retry_after_s = "returned HTTP 429", 200.0
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.error = None
        await trio.sleep(150)
        assert member.notifications == []
        await trio.sleep(60)
        assert member.notifications == ["firing all-down"]


async def test_internal_error_raises_alert_without_stopping_daemon(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.notifier.tracker.set_stored_incidents(None)
        await trio.sleep(10)
        assert [alert.kind for alert in member.status.value.attention] == [FAILURE_ALERT_KIND]


@pytest.mark.parametrize("config", [CONFIG, None])
async def test_series_keeps_its_labels_on_every_member_until_the_incident_resolves(
    autojump_clock: MockClock, config: NotifyConfig | None
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), config=config) as old_leader:
        old_leader.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S - 2)
        assert old_leader.incident_series_labels == []
        await trio.sleep(4)
        (labels,) = old_leader.incident_series_labels
        assert labels[1:] == (
            "cluster",
            "critical",
            ALL_DOWN_KEY[0],
            "all endpoints down",
            "www",
            "all endpoints down (www)",
        )
    async with running_notifier(
        store, FakeLocalStore(), is_leader=False, config=config
    ) as new_leader:
        assert new_leader.incident_series_labels == [labels]
        new_leader.is_leader = True
        new_leader.alerts.put("critical", *ALL_DOWN_KEY, "other words", "look")
        await trio.sleep(2 * STARTUP_GRACE_S)
        assert new_leader.incident_series_labels == [labels]
        new_leader.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(RESOLVE_S + 2)
        assert new_leader.incident_series_labels == []
        assert store.state.incidents == ()


async def test_open_incident_is_listed_with_the_id_of_its_page(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        (incident,) = member.notifier.open_incidents
        assert (incident.id, incident.ended_wall) == (member.delivery_attempts[0].incident.id, None)
        assert member.notifier.tracker.current_alerts(incident.id) == member.status.value.attention
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(2)
        assert member.notifier.tracker.current_alerts(incident.id) == ()
        assert member.notifier.open_incidents[0].ended_wall is not None
        await trio.sleep(RESOLVE_S)
        assert (member.notifier.open_incidents, member.change_count) == ((), 3)


async def test_return_between_two_samples_delays_the_resolution(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(RESOLVE_S / 2)
        member.fire(ALL_DOWN_KEY)
        member.notifier.observe_status(member.status.value)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(2 * RESOLVE_S - 2)
        assert member.notifications == ["firing all-down"]
        await trio.sleep(4)
        assert member.notifications[1:] == ["resolved all-down"]


async def test_consequence_of_a_local_cause_opens_no_incident_of_the_cluster(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(("raft-copy", "n1"))
        facts = AlertFacts(causes=(AlertKey("raft-copy", ""),))
        member.alerts.put("critical", "failover-blocked", "www", "blocked", "look", facts)
        await trio.sleep(CRITICAL_DELAY_S + 2)
        member.alerts.clear("raft-copy")
        await trio.sleep(2 * RESOLVE_S)
        assert member.notifications == ["firing raft-copy"]


async def test_slow_receiver_does_not_delay_incidents(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.delivery_delay_s = 40.0
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.fire(("all-down", "api"))
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.alerts.clear("all-down", "api")
        assert len(member.incident_series_labels) == 2
        await trio.sleep(120)
        assert member.notifications == ["firing all-down"] * 2


async def test_hanging_store_does_not_delay_notifications(autojump_clock: MockClock) -> None:
    store = FakeStore()
    store.delay_s = 1000.0
    async with running_notifier(store, FakeLocalStore()) as member:
        for expected_count, name in enumerate(("www", "api"), 1):
            member.fire(("all-down", name))
            await trio.sleep(FIRST_OUTAGE_S + 2)
            assert len(member.notifications) == expected_count


async def test_failed_store_is_retried(autojump_clock: MockClock) -> None:
    store = FakeStore()
    store.error = "disk full"
    async with running_notifier(store, FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(60)
        store.error = None
        await trio.sleep(12)
        assert [incident.unsent for incident in store.state.incidents] == [0]


@pytest.mark.long
async def test_rejected_resolution_is_given_up_and_delays_no_page(
    autojump_clock: MockClock,
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(STARTUP_GRACE_S)
        member.error = "returned HTTP 400"
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(1000)
        member.fire(("all-down", "api"))
        await trio.sleep(FIRST_OUTAGE_S + 2)
        assert "firing" in [notification.state for notification in member.delivery_attempts[-2:]]
        await trio.sleep(DELIVERY_ATTEMPTS_MAX * 300)
        assert (
            sum(notification.state == "resolved" for notification in member.delivery_attempts)
            == DELIVERY_ATTEMPTS_MAX
        )
        assert [incident.subject for incident in store.state.incidents] == ["api"]


async def test_alert_is_notified_although_the_leader_keeps_changing(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        for _ in range(9):
            await trio.sleep(4)
            member.is_leader = not member.is_leader
        assert member.notifications == ["firing all-down"]


@pytest.mark.parametrize("is_leader", [True, False])
async def test_impact_is_qualified_unless_the_leader_sends_it(
    autojump_clock: MockClock, is_leader: bool
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=is_leader) as member:
        member.fire(ALL_DOWN_KEY if is_leader else LEASE_ALERT_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
    (notification,) = member.delivery_attempts
    assert notification.impact.startswith("none known: ")
    assert notification.impact.endswith("known to this instance)") != is_leader


async def test_fenced_out_instance_notifies_without_the_lease(autojump_clock: MockClock) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        member.fire(("resigned", "dnslb"))
        await trio.sleep(CRITICAL_DELAY_S + 2)
        assert member.notifications == ["firing resigned"]


async def test_replicas_share_one_incident_which_only_the_leader_resolves(
    autojump_clock: MockClock,
) -> None:
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore(), is_leader=False) as first_replica,
        running_notifier(store, FakeLocalStore(), is_leader=False) as second_replica,
    ):
        await trio.sleep(STARTUP_GRACE_S)
        for term in (1, 2):
            first_replica.is_leader = False
            for member in (first_replica, second_replica):
                member.term = term
                member.fire(LEASE_ALERT_KEY)
                await trio.sleep(CRITICAL_DELAY_S + 2)
            assert (
                first_replica.delivery_attempts[-1].incident.id
                == second_replica.delivery_attempts[-1].incident.id
            )
            first_replica.is_leader = True
            for member in (first_replica, second_replica):
                member.alerts.clear(*LEASE_ALERT_KEY)
            for _ in range(13 * term):  # An alert that has returned takes twice as long.
                await trio.sleep(5)
                second_replica.notifier.tracker.set_stored_incidents(store.state.incidents)
            assert (
                first_replica.incident_series_labels == second_replica.incident_series_labels == []
            )
        assert first_replica.notifications == ["firing kubernetes", "resolved kubernetes"] * 2
        assert second_replica.notifications == ["firing kubernetes"] * 2
        assert len({notification.id for notification in first_replica.delivery_attempts}) == 4


async def test_replica_that_is_still_cut_off_pages_again_after_the_leader_resolves(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        member.fire(LEASE_ALERT_KEY)
        await trio.sleep(CRITICAL_DELAY_S + 2)
        for stored_incidents in (member.notifier.tracker.own.incidents, ()):
            member.notifier.tracker.set_stored_incidents(stored_incidents)
            await trio.sleep(CRITICAL_DELAY_S + 3)
        assert member.notifications == ["firing kubernetes"] * 2


async def test_page_stays_open_while_replicas_restart_during_an_api_outage(
    autojump_clock: MockClock,
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), is_leader=False) as old_replica:
        old_replica.fire(LEASE_ALERT_KEY)
        await trio.sleep(CRITICAL_DELAY_S + 2)
        old_replica.notifier.stop()
        await old_replica.notifier.resolve_orphaned_incidents()
    async with running_notifier(store, FakeLocalStore(), is_leader=False) as new_replica:
        new_replica.term = None  # It has never read the Lease.
        new_replica.fire(LEASE_ALERT_KEY)
        await trio.sleep(STARTUP_GRACE_S)
        new_replica.alerts.clear(*LEASE_ALERT_KEY)
        await trio.sleep(RESOLVE_S + 3)
    assert old_replica.notifications == ["firing kubernetes"]
    assert new_replica.notifications == ["firing kubernetes", "resolved kubernetes"]
    assert (
        len(
            {
                notification.incident.id
                for notification in old_replica.delivery_attempts + new_replica.delivery_attempts
            }
        )
        == 1
    )


async def test_fenced_out_replica_resolves_its_page_when_it_stops(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        member.fire(("resigned", "dnslb"))
        await trio.sleep(CRITICAL_DELAY_S + 2)
        member.notifier.stop()
        await member.notifier.resolve_orphaned_incidents()
    assert member.notifications == ["firing resigned", "resolved resigned"]


@pytest.mark.parametrize("regains_lease", [True, False])
async def test_incident_resolves_once_after_its_pod_is_replaced(
    autojump_clock: MockClock, regains_lease: bool
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore(), is_leader=False) as old_replica:
        old_replica.fire(LEASE_ALERT_KEY)
        await trio.sleep(CRITICAL_DELAY_S + 2)
        old_replica.alerts.clear(*LEASE_ALERT_KEY)
        old_replica.is_leader = regains_lease
        await trio.sleep(2)
        old_replica.notifier.stop()
        await old_replica.notifier.resolve_orphaned_incidents()
    async with running_notifier(store, FakeLocalStore()) as new_replica:
        await trio.sleep(STARTUP_GRACE_S + 3)
    assert old_replica.notifications + new_replica.notifications == [
        "firing kubernetes",
        "resolved kubernetes",
    ]
    assert (
        len(
            {
                notification.incident.id
                for notification in old_replica.delivery_attempts + new_replica.delivery_attempts
            }
        )
        == 1
    )
    assert bool(new_replica.notifications) == regains_lease


@pytest.mark.slow
@pytest.mark.parametrize(
    ("outage_s", "message_count"), [(3000, 2), (3 * DELIVERY_ATTEMPTS_MAX * 300, 0)]
)
async def test_page_of_an_ended_incident_is_retried_for_a_limited_time(
    autojump_clock: MockClock, outage_s: float, message_count: int
) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore()) as member:
        member.error = "returned HTTP 503"
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(DELIVERY_ATTEMPTS_MAX * 20)
        member.alerts.clear(*ALL_DOWN_KEY)
        await trio.sleep(outage_s)
        member.error = None
        await trio.sleep(310)
        assert member.notifications == ["firing all-down", "resolved all-down"][:message_count]
        assert store.state.incidents == ()


BLOCKED_KEY = ("failover-blocked", "www")


def set_lasting_leader(member: NotifierHarness, *, exists: bool) -> None:
    member.status.set(replace(member.status.value, has_lasting_leader=exists))


@pytest.mark.slow
@pytest.mark.parametrize("alert_key", [BLOCKED_KEY, ALL_DOWN_KEY])
async def test_members_without_a_lasting_leader_report_failed_addresses_under_one_id(
    autojump_clock: MockClock, alert_key: tuple[str, str]
) -> None:
    store = FakeStore()
    hold_down_s = FIRST_OUTAGE_S if alert_key == ALL_DOWN_KEY else CRITICAL_DELAY_S
    async with (
        running_notifier(store, FakeLocalStore(), is_leader=False) as first,
        running_notifier(store, FakeLocalStore(), is_leader=False) as second,
    ):
        for member in (first, second):
            set_lasting_leader(member, exists=False)
            member.fire(alert_key, ("no-zone", "api"))
            await trio.sleep(hold_down_s + 2)
            assert member.notifications == [f"firing {alert_key[0]}"]
            member.alerts.clear("no-zone")
        assert first.delivery_attempts[0].incident.id == second.delivery_attempts[0].incident.id
        first.is_leader = True
        for member in (first, second):
            set_lasting_leader(member, exists=True)
        await trio.sleep(5)
        second.notifier.tracker.set_stored_incidents(store.state.incidents)
        await trio.sleep(STARTUP_GRACE_S)
        assert (len(first.notifications), len(second.notifications)) == (1, 1)
        first.alerts.clear(*alert_key)
        await trio.sleep(RESOLVE_S + 2)
        assert first.notifications[1:] == [f"resolved {alert_key[0]}"]
        assert second.notifications[1:] == []


async def test_member_does_not_repeat_what_a_leader_has_reported(autojump_clock: MockClock) -> None:
    store = FakeStore()
    async with running_notifier(store, FakeLocalStore()) as leader:
        leader.fire(BLOCKED_KEY)
        await trio.sleep(CRITICAL_DELAY_S + 2)
    async with running_notifier(store, FakeLocalStore(), is_leader=False) as member:
        set_lasting_leader(member, exists=False)
        member.fire(BLOCKED_KEY)
        await trio.sleep(STARTUP_GRACE_S)
        assert member.notifications == []


async def test_missing_leader_is_the_only_page_of_a_member_that_is_cut_off(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore(), is_leader=False) as member:
        set_lasting_leader(member, exists=False)
        member.fire(NO_LEADER_KEY, ALL_DOWN_KEY)
        await trio.sleep(STARTUP_GRACE_S)
        assert member.notifications == ["firing raft-no-leader"]


async def test_incident_resolves_although_the_lease_keeps_lapsing(
    autojump_clock: MockClock,
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        member.alerts.clear(*ALL_DOWN_KEY)
        for _ in range(9):
            member.is_leader = False
            await trio.sleep(2)
            member.is_leader = True
            await trio.sleep(6)
        assert member.notifications == ["firing all-down", "resolved all-down"]


@pytest.mark.parametrize("unattended_s", [FIRST_OUTAGE_S - 3, FIRST_OUTAGE_S + 3])
async def test_leader_finishes_under_the_same_id_what_began_without_a_lasting_leader(
    autojump_clock: MockClock, unattended_s: float
) -> None:
    store = FakeStore()
    async with (
        running_notifier(store, FakeLocalStore()) as leader,
        running_notifier(store, FakeLocalStore(), is_leader=False) as follower,
    ):
        for member in (leader, follower):
            set_lasting_leader(member, exists=False)
            member.fire(ALL_DOWN_KEY)
        leader.error = "returned HTTP 503"
        await trio.sleep(unattended_s)
        for member in (leader, follower):
            set_lasting_leader(member, exists=True)
        await trio.sleep(2 * CRITICAL_DELAY_S)
        leader.error = None
        await trio.sleep(2 * CRITICAL_DELAY_S)
        assert leader.notifications == ["firing all-down"]
        attempts = (*leader.delivery_attempts, *follower.delivery_attempts)
        assert {message.incident.id for message in attempts} == {store.state.incidents[0].id}


@pytest.mark.parametrize(("kind", "impact"), [("steering", None), ("state-store", False)])
async def test_incident_is_listed_without_impact_only_if_its_alerts_rule_that_out(
    autojump_clock: MockClock, kind: str, impact: bool | None
) -> None:
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire((kind, "www"))
        await trio.sleep(2 * CRITICAL_DELAY_S)
        assert [i.affects_clients for i in member.notifier.open_incidents] == [impact]


async def test_open_incident_has_the_names_of_its_alerts(autojump_clock: MockClock) -> None:
    _, name = ALL_DOWN_KEY
    async with running_notifier(FakeStore(), FakeLocalStore()) as member:
        member.fire(ALL_DOWN_KEY)
        await trio.sleep(FIRST_OUTAGE_S + 2)
        ((_, incident),) = member.notifier.tracker.open_incidents()
        assert affected_names(incident, {name, "other.example.org"}) == {name}
        assert not affected_names(incident, {"other.example.org"})
