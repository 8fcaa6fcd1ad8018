"""When incidents are notified: a burst becomes one message, and nothing is sent twice."""

from __future__ import annotations

import random
from collections.abc import Iterable

import pytest

from dnslb.daemon.notify.incidents import (
    BURST_S_MAX,
    CALM_S,
    GONE_S,
    PAUSE_S,
    RESOLVED_TRIES_MAX,
    START_S,
    WARNING_S,
    IncidentLog,
    Notification,
    problems_in,
)
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import Severity, Status, StatusAlert
from tests.doubles.operations import picture, row as told_row

DOWN, SILENT = ("all-down", "www"), ("agent-silent", "fra-1")


class Scene:
    """Polls once a second, as the daemon does, and delivers each message unless ``broken``."""

    def __init__(self, told: Iterable[Incident] = ()) -> None:
        self.mono = 1000.0
        self.rows: dict[tuple[str, str], StatusAlert] = {}
        self.messages: list[Notification] = []
        self.broken = False
        self.log = IncidentLog(told, self.now)

    @property
    def now(self) -> Now:
        return Now(self.mono, self.mono, self.mono)

    def begin(self, *keys: tuple[str, str], severity: Severity = "critical") -> None:
        for kind, subject in keys:
            row = StatusAlert(severity, kind, subject, self.mono, f"{subject}: {kind}", "look")
            self.rows[kind, subject] = row

    def end(self, *keys: tuple[str, str]) -> None:
        for key in keys:
            del self.rows[key]

    def wait(self, seconds: float) -> list[str]:
        """Advance time, and return the notifications that were sent meanwhile."""
        before = len(self.messages)
        for _ in range(round(seconds)):
            self.mono += 1
            self.log.update(dict(self.rows), self.now)
            if (message := self.log.next_message(self.now)) is None:
                continue
            if self.broken:
                self.log.failed(message)
            else:
                self.log.delivered(message, self.now)
                self.messages.append(message)
        return [f"{one.state} {one.incident.summary}" for one in self.messages[before:]]


@pytest.fixture
def scene() -> Scene:
    scene = Scene()
    scene.wait(START_S)
    return scene


def test_alert_burst_yields_one_firing_and_one_resolved_message(scene: Scene) -> None:
    names = [("all-down", f"www{n}") for n in range(15)]
    for name in names:
        scene.begin(name)
        assert scene.wait(1) == []
    scene.begin(SILENT, severity="warning")
    assert scene.wait(WARNING_S) == ["firing www0: all-down (and 15 other alerts)"]
    scene.end(*names)
    assert scene.wait(2 * GONE_S) == []
    scene.end(SILENT)
    assert scene.wait(2 * GONE_S) == ["resolved www0: all-down (and 15 other alerts)"]
    assert scene.messages[0].incident.id == scene.messages[1].incident.id
    assert {one.headline for one in scene.messages} == {("all endpoints down (www0)", 15)}
    assert scene.log.told == ()


def test_resolved_message_names_its_alert_after_a_restart(scene: Scene) -> None:
    scene.begin(SILENT, severity="warning")
    scene.begin(DOWN)
    scene.wait(WARNING_S)
    later = Scene(scene.log.told)
    later.wait(START_S + GONE_S)
    (resolved,) = later.messages
    assert (resolved.state, resolved.headline) == ("resolved", ("all endpoints down (www)", 1))


@pytest.mark.parametrize("grouped_alike", [True, False])
def test_outage_is_one_incident_and_not_renotified_by_next_leader(grouped_alike: bool) -> None:
    def status(cause: str) -> Status:
        outage = told_row("critical", "outage", cause)._replace(sentence="26 of 40 endpoints died")
        effects = [told_row("critical", "all-down", "www"), told_row("warning", "site-down", "fra")]
        return picture(attention=(outage, *(one._replace(part_of=cause) for one in effects)))

    scene = Scene()
    scene.rows = problems_in(status("192.0.2.1"))
    scene.wait(PAUSE_S)
    assert [message.incident.summary for message in scene.messages] == ["26 of 40 endpoints died"]
    assert [one.subject for one in scene.messages[0].rows] == ["192.0.2.1"]
    later = Scene(scene.log.told)
    later.rows = problems_in(status("192.0.2.1" if grouped_alike else "192.0.2.7"))
    assert later.wait(START_S + PAUSE_S) == []


def test_continuous_alert_burst_is_still_notified(scene: Scene) -> None:
    for n in range(120):
        scene.begin(("all-down", f"www{n}"))
        scene.wait(1)
    assert len(scene.messages) == 2
    scene.wait(PAUSE_S)
    assert sum(len(message.rows) for message in scene.messages) == 120


@pytest.mark.parametrize(
    ("severity", "lasts_s"), [("critical", CALM_S - 2), ("warning", WARNING_S - 2)]
)
def test_short_lived_alert_is_not_notified(
    scene: Scene, severity: Severity, lasts_s: float
) -> None:
    scene.begin(DOWN, severity=severity)
    scene.wait(lasts_s)
    scene.end(DOWN)
    assert scene.wait(2 * GONE_S) == []


def test_flapping_alert_is_notified_once(scene: Scene) -> None:
    for _ in range(20):
        scene.begin(DOWN)
        scene.wait(5)
        scene.end(DOWN)
        scene.wait(GONE_S / 2)
    assert len(scene.messages) == 1
    assert scene.wait(GONE_S) == ["resolved www: all-down"]
    scene.begin(DOWN)
    assert scene.wait(PAUSE_S) == ["firing www: all-down"]


def test_escalated_warning_is_renotified_with_same_incident_id(scene: Scene) -> None:
    scene.begin(SILENT, DOWN, severity="warning")
    scene.wait(WARNING_S + 1)
    scene.begin(DOWN)
    assert scene.wait(CALM_S + 1) == ["firing www: all-down (and 1 other alert)"]
    first, second = (message.incident for message in scene.messages)
    assert (first.id, first.severity, second.severity) == (second.id, "warning", "critical")
    scene.begin(DOWN, severity="warning")
    scene.wait(2 * GONE_S)
    scene.begin(DOWN)
    assert scene.wait(2 * GONE_S) == []


def test_later_alert_for_another_name_is_a_new_incident(scene: Scene) -> None:
    scene.begin(DOWN)
    scene.wait(2 * PAUSE_S)
    scene.begin(("unknown", "www"), severity="warning")  # known to be failing
    scene.begin(("all-down", "api"))
    assert scene.wait(2 * PAUSE_S) == ["firing api: all-down"]
    first, second = (message.incident.id for message in scene.messages)
    assert first != second


def test_alerts_covered_by_overflow_entry_are_not_renotified(scene: Scene) -> None:
    scene.begin(("all-down", "more"), *(("all-down", f"www{n}") for n in range(100)))
    scene.wait(PAUSE_S)
    scene.end(*(("all-down", f"www{n}") for n in range(50)))
    scene.begin(*(("all-down", f"api{n}") for n in range(50)))
    scene.wait(2 * GONE_S)
    assert len(scene.log.told[0].problems) == 1  # or what is stored would grow all the time
    scene.end(("all-down", "more"))
    scene.begin(("all-down", "last"))
    scene.wait(2 * GONE_S)
    assert len(scene.messages) == 1
    scene.rows.clear()
    scene.wait(2 * GONE_S)
    assert [message.state for message in scene.messages] == ["firing", "resolved"]


def test_alert_more_severe_than_overflow_entry_is_notified(scene: Scene) -> None:
    scene.begin(("zone-error", "more"), ("zone-error", "a"), severity="warning")
    scene.wait(WARNING_S + 1)
    scene.begin(("zone-error", "b"))
    assert scene.wait(CALM_S + 1) == ["firing b: zone-error (and 1 other alert)"]


def test_restart_neither_renotifies_nor_resolves_early(scene: Scene) -> None:
    scene.begin(DOWN)
    scene.wait(PAUSE_S)
    after = Scene(scene.log.told)
    assert after.wait(GONE_S + 5) == []  # nothing is known yet
    after.begin(DOWN)
    assert after.wait(2 * START_S) == []
    later = Scene(scene.log.told)
    assert later.wait(START_S + 5) == ["resolved www: all-down"]


def test_undelivered_incident_still_gets_resolved_message(scene: Scene) -> None:
    scene.broken = True
    scene.begin(DOWN)
    scene.wait(2 * PAUSE_S)
    scene.end(DOWN)
    scene.wait(10)
    scene.broken = False
    assert scene.wait(2 * GONE_S) == ["resolved www: all-down"]


def test_resolved_message_retries_are_limited(scene: Scene) -> None:
    scene.begin(DOWN)
    scene.wait(PAUSE_S)
    scene.end(DOWN)
    scene.broken = True
    scene.wait(GONE_S + RESOLVED_TRIES_MAX + 1)
    assert scene.log.told == ()


@pytest.mark.parametrize("seed", range(4))
def test_every_lasting_critical_alert_is_notified_in_random_sequences(seed: int) -> None:
    chance = random.Random(seed)
    scene, since = Scene(), {}
    kinds, subjects = ("all-down", "zone-error"), ("a", "b", "c", "more")
    for _ in range(1500):
        if chance.random() < 0.1:
            key = (chance.choice(kinds), chance.choice(subjects))
            if key in scene.rows:
                scene.end(key)
            else:
                scene.begin(key, severity=chance.choice(("critical", "warning")))
                since[key] = scene.mono
        scene.wait(1)
        told = {problem[:2]: problem[2] for one in scene.log.told for problem in one.problems}
        assert len(told) == sum(len(one.problems) for one in scene.log.told)
        for key, row in scene.rows.items():
            if row.severity == "critical" and scene.mono - since[key] > PAUSE_S + BURST_S_MAX:
                assert told.get(key, told.get((key[0], "more"))) == "critical"


@pytest.mark.parametrize("effect", [("zone-error", "example.org"), ("failover-blocked", "www")])
def test_later_effect_of_a_notified_cause_is_not_notified_again(scene, effect) -> None:
    cause = ("server-silent", "the DNS server")
    scene.begin(cause)
    assert len(scene.wait(CALM_S + 1)) == 1
    for severity in ("warning", "critical"):
        scene.rows[effect] = scene.rows[cause]._replace(severity=severity)
        assert scene.wait(300) == []
    scene.end(cause, effect)
    assert scene.wait(300) == ["resolved the DNS server: server-silent"]


def test_critical_effect_of_a_notified_warning_is_notified(scene) -> None:
    scene.begin(SILENT, severity="warning")
    assert len(scene.wait(WARNING_S + 1)) == 1
    scene.rows[DOWN] = scene.rows[SILENT]._replace(severity="critical")
    assert len(scene.wait(CALM_S + 1)) == 1
