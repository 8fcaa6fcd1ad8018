"""What an installation has open when it is upgraded: a rejection, an incident and `exec` checks.

The tests add a drain, since they follow its name in DNS.
"""

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from tests.patience import poll_attempts
from tests.system.provider_setups import BindSetup
from tests.system.upgrades.api_answers import AnswerReader, Answers, open_incidents
from tests.system.upgrades.releases import PREVIOUS_RELEASE

NAMES_TOML = """
[lb."jobs.example.org"]
interval = 3
timeout = 3
endpoints = [{ monitor = "exec:///bin/true {host}", address = "192.0.2.11" }]
[lb."queue.example.org"]
interval = 3
timeout = 3
endpoints = [{ monitor = "exec:///bin/false {host}", address = "192.0.2.21" }]
[lb."legacy.example.org"]
endpoints = ["none://192.0.2.31:80"]
"""
"""A name that is healthy, one that is down, and one whose existing record is not dnslb's."""
RELEASES_AND_NAMES = [
    pytest.param(PREVIOUS_RELEASE, NAMES_TOML, id=PREVIOUS_RELEASE),
    pytest.param("0.12.0", "", id="0.12.0", marks=pytest.mark.long),
]
"""The test parameters. 0.12.0 judges `exec` checks differently, so it has only the drain."""
INCIDENT_TITLE = "outage (queue.example.org)"
_LEGACY_NAME = "legacy.example.org"
_ALERT_KINDS = {"outage", "all-down", "dropped"}


def create_unmanaged_record(dns_setup: BindSetup) -> None:
    """Create the record whose takeover is to be rejected, before dnslb first starts."""
    dns_setup.set_values(_LEGACY_NAME, "192.0.2.39")


def reject_and_settle(read: AnswerReader, ctl: Callable[..., object]) -> Answers:
    """Reject the takeover, and return the responses once nothing in them is about to change."""
    (change,) = _held_changes(_wait_for_answers(read, _held_changes))
    ctl("drop", change["id"])
    return _wait_for_answers(read, _is_settled)


def assert_incident_stayed_open(answers: Answers, messages: Iterable[Any]) -> None:
    """Assert that the pager has the incident in ``answers``, with no resolution or successor."""
    assert {
        (message["id"], message["state"])
        for message in messages
        if message["title"] == INCIDENT_TITLE
    } == {(incident["id"], "firing") for incident in open_incidents(answers)}


def _wait_for_answers(read: AnswerReader, condition: Callable[[Answers], object]) -> Answers:
    for has_time_left in poll_attempts():
        if (answers := read()) is not None and condition(answers):
            return answers
        assert has_time_left, answers
    raise AssertionError


def _held_changes(answers: Answers) -> list[Any]:
    return [change for change in answers["changes"] if change["state"] == "held"]


def _is_settled(answers: Answers) -> bool:
    status = answers["status"]
    # Every Lease replica without standalone agents has `decides-alone`.
    alert_kinds = {alert["kind"] for alert in status["attention"]} - {"decides-alone"}
    return (
        [change.get("rejected") for change in _held_changes(answers)] == [True]
        and [incident["title"] for incident in open_incidents(answers)] == [INCIDENT_TITLE]
        and INCIDENT_TITLE in [incident["title"] for incident in status["incidents"]]
        and alert_kinds == _ALERT_KINDS
        and all(map(_is_endpoint_settled, answers["endpoints"]))
        and all(member["reached"] is not False for member in answers["members"])
        and status["pending_changes"] == 0
        and status["dns"] in ("answered", "unasked")
        and not any(zone["in_flight"] or zone["lagging"] for zone in status["zones"])
    )


def _is_endpoint_settled(endpoint: Any) -> bool:
    state = "down" if endpoint["lb"] == "queue.example.org" else "up"
    votes = {vote["vote"] for vote in endpoint["votes"].values()}
    return (endpoint["state"], votes, endpoint["settles_at"]) == (state, {state}, None)
