"""`why` for the present and for a past time reports only what is still known."""

from dataclasses import replace

import pytest

from dnslb.api.codec import Malformed, from_time
from dnslb.control.why import HistoryUnavailable, parse_past_time, why_message, why_message_at
from dnslb.model.balancers.default_host import with_other_host
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import OperatorState, Pause
from dnslb.model.views.status import Decision
from tests.doubles.operations import NOW, NOW_WALL, ep, make_change, make_lb_view, make_status

REQUIRED_KEYS = {"name", "published", "desired", "rule", "endpoints", "term", "plan_id", "sentence"}
AAAA_KEY = RRsetKey("www.example.org", "AAAA")
STATUS = make_status(
    make_lb_view(
        "www.example.org",
        ep("tcp://192.0.2.1:80"),
        ep("tcp://192.0.2.2:80", "down"),
        published=("192.0.2.1",),
        desired=("192.0.2.1",),
        sentence="1 of 2 endpoints is living",
        history=(
            Decision(NOW_WALL - 600, ("192.0.2.1", "192.0.2.2"), "verdicts", "both are living"),
            Decision(NOW_WALL - 60, ("192.0.2.1",), "verdicts", "1 of 2 endpoints is living"),
        ),
    ),
    changes=(
        make_change(
            "new",
            state="applied",
            applied_wall=NOW_WALL - 59,
            plan_id="p2",
            created_wall=NOW_WALL - 60,
        ),
        make_change(
            "old",
            before=(),
            after=("192.0.2.1", "192.0.2.2"),
            state="applied",
            applied_wall=NOW_WALL - 590,
            created_wall=NOW_WALL - 600,
            plan_id="p1",
        ),
        make_change(
            "six",
            key=AAAA_KEY,
            before=("2001:db8::1",),
            after=(),
            state="applied",
            applied_wall=NOW_WALL - 30,
            plan_id="p3",
            created_wall=NOW_WALL - 31,
        ),
        make_change("other", key=RRsetKey("x.example.org", "A")),
    ),
    operator=OperatorState(
        pauses={
            "example.org": Pause("example.org", "move", "kim", NOW_WALL),
            "other.org": Pause("other.org", "move", "kim", NOW_WALL),
        }
    ),
)
WWW_VIEW = STATUS.loadbalancers["www.example.org"]


def test_explanation_of_current_state_matches_api_schema() -> None:
    explanation = why_message(STATUS, WWW_VIEW, NOW)
    assert set(explanation) >= REQUIRED_KEYS
    assert (explanation["published"], explanation["desired"]) == (["192.0.2.1"], ["192.0.2.1"])
    assert [e["state"] for e in explanation["endpoints"]] == ["up", "down"]
    assert (explanation["term"], explanation["plan_id"], explanation["zone"]) == (
        0,
        "p3",
        "example.org",
    )
    assert [pause["scope"] for pause in explanation["pauses"]] == ["example.org"]
    assert [change["id"] for change in explanation["changes"]] == ["new", "old", "six"]
    assert len(explanation["history"]) == 2


def test_response_from_a_cache_is_noted_for_healthy_endpoints_only() -> None:
    endpoints = ep("http://192.0.2.1:80/"), ep("http://192.0.2.2:80/", "down")
    status = make_status(make_lb_view("www.example.org", *endpoints))
    lb_view, (agent, *other_agents) = status.loadbalancers["www.example.org"], status.agents
    assert "notes" not in why_message(status, lb_view, NOW)
    agent = replace(agent, report=replace(agent.report, origins={0: "cache", 1: "cache"}))
    (note,) = why_message(replace(status, agents=(agent, *other_agents)), lb_view, NOW)["notes"]
    assert note.startswith("the response of http://192.0.2.1:80/ comes from a cache")


def test_bad_response_is_noted_with_the_host_header_and_a_possible_rate_limit() -> None:
    endpoints = ep("http://192.0.2.1:80/"), ep("http://192.0.2.2:80/", "down")
    status = make_status(make_lb_view("www.example.org", *endpoints))
    lb_view, (first_agent, *_) = status.loadbalancers["www.example.org"], status.agents

    def notes_for(reason: Reason) -> list[str]:
        agent = replace(first_agent, report=replace(first_agent.report, reasons={1: reason}))
        return why_message(replace(status, agents=(agent,)), lb_view, NOW).get("notes", [])

    host, rate_limit_note = notes_for(Reason("status", status=503))
    assert host == 'the failing HTTP checks send "Host: 192.0.2.2"'
    assert rate_limit_note.startswith("HTTP 503 can also come from a rate limit")
    assert notes_for(Reason("status", status=404)) == [host]
    assert notes_for(Reason("refused")) == []


def test_no_host_header_is_noted_for_a_check_that_may_have_sent_either_of_two() -> None:
    view = ep("http://192.0.2.1:8080/", "down")
    view = view._replace(endpoint=with_other_host(view.endpoint, "www.example.org"))
    status = make_status(make_lb_view("www.example.org", view))
    agent = status.agents[0]
    agent = replace(agent, report=replace(agent.report, reasons={0: Reason("status", status=502)}))
    status = replace(status, agents=(agent,))
    assert "notes" not in why_message(status, status.loadbalancers["www.example.org"], NOW)


def test_published_is_null_if_zone_was_never_read() -> None:
    status = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), published=None))
    assert why_message(status, status.loadbalancers["www.example.org"], NOW)["published"] is None


def test_explanation_at_past_time_uses_decision_of_that_time() -> None:
    explanation = why_message_at(STATUS, WWW_VIEW, NOW_WALL - 120, NOW)
    assert set(explanation) >= REQUIRED_KEYS
    assert explanation["sentence"] == "both are living"
    assert explanation["desired"] == ["192.0.2.1", "192.0.2.2"]
    assert explanation["published"] == ["192.0.2.1", "192.0.2.2", "2001:db8::1"]
    assert (explanation["endpoints"], explanation["pauses"]) == ([], [])
    assert explanation["plan_id"] == "p1"
    assert explanation["at"] == "2025-12-31T23:58:00Z"


def test_past_records_are_reconstructed_by_undoing_later_writes() -> None:
    assert why_message_at(STATUS, WWW_VIEW, NOW_WALL - 45, NOW)["published"] == [
        "192.0.2.1",
        "2001:db8::1",
    ]
    assert why_message_at(STATUS, WWW_VIEW, NOW_WALL - 595, NOW)["published"] == ["2001:db8::1"]


def test_future_time_returns_current_explanation() -> None:
    assert why_message_at(STATUS, WWW_VIEW, NOW_WALL + 60, NOW) == why_message(
        STATUS, WWW_VIEW, NOW
    )


def test_time_before_oldest_decision_is_rejected() -> None:
    with pytest.raises(HistoryUnavailable, match="its history starts at 2025-12-31T23:50:00Z"):
        why_message_at(STATUS, WWW_VIEW, NOW_WALL - 601, NOW)


def test_timestamps_times_of_day_and_durations_are_parsed() -> None:
    noon = NOW._replace(wall=from_time("2026-01-01T12:00:00Z"))
    assert parse_past_time("2025-12-31T23:00:00Z", noon) == from_time("2025-12-31T23:00:00Z")
    assert parse_past_time("03:12", noon) == from_time("2026-01-01T03:12:00Z")
    assert parse_past_time("03:12:30Z", noon) == from_time("2026-01-01T03:12:30Z")
    assert parse_past_time("23:59", noon) == from_time("2025-12-31T23:59:00Z")
    assert parse_past_time("15m", noon) == from_time("2026-01-01T11:45:00Z")
    assert parse_past_time("2h", noon) == from_time("2026-01-01T10:00:00Z")
    for invalid_text in ("", "m", "-5m", "25:00", "yesterday", "15", "1.5h", "٣m"):
        with pytest.raises(Malformed, match="invalid time"):
            parse_past_time(invalid_text, noon)
    with pytest.raises(
        Malformed, match="is in the future; the current time is 2026-01-01T12:00:00Z"
    ):
        parse_past_time("2026-01-01T12:01:00Z", noon)
