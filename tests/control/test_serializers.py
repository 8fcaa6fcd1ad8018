"""The control API's JSON shapes, including ages and votes."""

from dataclasses import replace

import pytest

from dnslb.api.codec import decode, to_time
from dnslb.control import serializers
from dnslb.control.serializers import VoteLookup, endpoint_chunks, json_list_chunks, to_json
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Approval, OperatorState, Override, Pause
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.health import DOWN, UP
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW,
    NOW_WALL,
    SINGLETON_CLUSTER,
    ep,
    make_agent_view,
    make_alert,
    make_change,
    make_lb_view,
    make_log_entry,
    make_status,
)

STATUS_KEYS = {
    *("instance_id", "owner_id", "version", "election", "role", "leader", "term", "provider"),
    *("fenced", "paused", "dry_run", "uptime_seconds", "port", "loadbalancers"),
    *("pending_changes", "held_changes", "withdrawing", "stale", "attention"),
}
ENDPOINT_KEYS = {
    *("lb", "endpoint", "address", "state", "override", "published", "since", "votes", "reason"),
}
CHANGE_KEYS = {
    *("id", "zone", "name", "type", "before", "after", "ttl", "reason", "state", "created_at"),
    *("not_before", "attempts", "error", "applied_at", "published_at"),
}
MEMBER_KEYS = {
    "reached",
    *("id", "address", "suffrage", "role", "self", "last_contact_seconds", "match_index", "lag"),
    *("version", "config_digest"),
}


def endpoint_messages(status: ControllerStatus, **filters: str) -> list[dict[str, object]]:
    endpoints = decode(b"".join(endpoint_chunks(status, NOW, None, **filters)))
    assert isinstance(endpoints, list)
    return endpoints


def test_status_matches_api_schema() -> None:
    status = make_status(
        make_lb_view("a.example.org", ep("tcp://192.0.2.1:80")),
        make_lb_view("b.example.org", ep("tcp://192.0.2.2:80", "down"), state="down"),
        make_lb_view("c.example.org", ep("tcp://192.0.2.3:80", "unknown"), state="unknown"),
        changes=(
            make_change(),
            make_change("c2", state="held"),
            make_change("c3", state="applied"),
        ),
        attention=(make_alert(),),
    )
    message = serializers.status_message(INSTANCE_INFO, status, SINGLETON_CLUSTER, NOW)
    assert set(message) >= STATUS_KEYS
    assert message["loadbalancers"] == {
        "total": 3,
        "healthy": 1,
        "degraded": 0,
        "down": 1,
        "unknown": 1,
    }
    assert message["leader"] == {"id": "here", "address": ""}
    assert message["uptime_seconds"] == 3600.0
    assert (message["pending_changes"], message["held_changes"]) == (1, 1)
    assert (message["paused"], message["stale"], message["fenced"]) == (False, False, False)
    assert message["attention"] == [
        {
            "severity": "critical",
            "kind": "all-down",
            "subject": "www.example.org",
            "since": "2025-12-31T23:56:00Z",
            "sentence": "www.example.org is down: all endpoints are dead",
            "next": "dnslbctl why www.example.org",
            "part_of": None,
            "about": {},
        }
    ]
    assert [lb_summary["name"] for lb_summary in message["troubled"]] == [
        "b.example.org",
        "c.example.org",
    ]
    assert decode(to_json(message)) == message


def test_status_is_stale_without_leader() -> None:
    leaderless_view = ClusterView("candidate", 7, None, ())
    message = serializers.status_message(INSTANCE_INFO, make_status(), leaderless_view, NOW)
    assert (message["leader"], message["stale"], message["term"]) == (None, True, 7)


def test_status_does_not_build_endpoint_views() -> None:
    def build_endpoints() -> tuple[()]:
        raise AssertionError("ten thousand endpoints would be drawn for one status")

    status = make_status(make_lb_view("a.example.org", ep("tcp://192.0.2.1:80")))
    lazy_view = replace(status.loadbalancers["a.example.org"], build=build_endpoints, state="down")
    status = replace(status, loadbalancers={"a.example.org": lazy_view})
    assert serializers.status_message(INSTANCE_INFO, status, SINGLETON_CLUSTER, NOW)[
        "endpoints"
    ] == {
        "total": 1,
        "living": 1,
    }


def test_troubled_list_is_sorted_worst_first_and_capped() -> None:
    endpoint = ep("tcp://192.0.2.1:80")
    degraded_lbs = [
        make_lb_view(f"n{i:02}.example.org", endpoint, state="degraded") for i in range(40)
    ]
    down_lb = make_lb_view("z.example.org", endpoint, state="down")
    frozen_lb = make_lb_view("y.example.org", endpoint, state="unknown", frozen="a defect")
    message = serializers.status_message(
        INSTANCE_INFO, make_status(*degraded_lbs, down_lb, frozen_lb), SINGLETON_CLUSTER, NOW
    )
    names = [summary["name"] for summary in message["troubled"]]
    assert names[:3] == ["y.example.org", "z.example.org", "n00.example.org"]
    assert len(names) == serializers.UNHEALTHY_SHOWN_MAX


def test_endpoints_match_api_schema() -> None:
    override = Override(
        "www.example.org", "tcp://192.0.2.2:80", "drain", "kernel", "kim", NOW_WALL, NOW_WALL + 60
    )
    status = make_status(
        make_lb_view(
            "www.example.org",
            ep("tcp://192.0.2.1:80"),
            ep("tcp://192.0.2.2:80", "down", override=override),
        )
    )
    first_endpoint, second_endpoint = endpoint_messages(status)
    assert set(first_endpoint) >= ENDPOINT_KEYS
    assert first_endpoint["endpoint"] == "tcp://192.0.2.1:80"
    assert first_endpoint["since"] == "2025-12-31T23:59:00Z"
    assert first_endpoint["votes"] == {
        name: {"vote": "up", "age_seconds": 2.0, "message": ""} for name in ("a1", "a2", "a3")
    }
    assert second_endpoint["votes"]["a1"]["message"] == "connection refused"  # type: ignore[index]
    assert second_endpoint["override"] == {
        "kind": "drain",
        "reason": "kernel",
        "by": "kim",
        "expires_at": "2026-01-01T00:01:00Z",
        "site": None,
        "created_at": to_time(override.created_wall),
    }


def test_endpoints_can_be_filtered_by_address_and_load_balancer() -> None:
    status = make_status(
        make_lb_view("a.example.org", ep("tcp://192.0.2.1:80"), ep("http://192.0.2.2:8080/ready")),
        make_lb_view("b.example.org", ep("tcp://192.0.2.1:80")),
    )
    assert [e["lb"] for e in endpoint_messages(status, selector="192.0.2.1")] == [
        "a.example.org",
        "b.example.org",
    ]
    assert [
        e["lb"] for e in endpoint_messages(status, selector="192.0.2.1", lb="b.example.org")
    ] == ["b.example.org"]
    assert len(endpoint_messages(status, selector="192.0.2.2:8080")) == 1
    assert endpoint_messages(status, selector="192.0.2.9") == []


@pytest.mark.parametrize("endpoint_count", [0, 1, 149, 150, 151, 450])
def test_streamed_chunks_join_to_valid_json_for_any_length(endpoint_count: int) -> None:
    endpoint_views = [ep(f"tcp://10.0.{i >> 8}.{i & 255}:80") for i in range(endpoint_count)]
    status = (
        make_status(make_lb_view("www.example.org", *endpoint_views))
        if endpoint_views
        else make_status()
    )
    endpoints = endpoint_messages(status)
    assert [e["endpoint"] for e in endpoints] == [e.endpoint.label for e in endpoint_views]
    assert decode(b"".join(json_list_chunks(range(endpoint_count), 150))) == list(
        range(endpoint_count)
    )


def test_agent_that_is_not_reporting_votes_unknown_with_reason() -> None:
    status = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
    stale_agent = replace(status.agents[0], fresh=False, seen_mono=NOW.mono - 100)
    unseen_agent = replace(status.agents[1], fresh=False, seen_mono=None, report=None)
    status = replace(status, agents=(stale_agent, unseen_agent, status.agents[2]))
    votes = endpoint_messages(status)[0]["votes"]
    assert votes == {
        "a1": {
            "vote": "unknown",
            "age_seconds": 100.0,
            "message": "not reporting; its last vote was up",
        },
        "a2": {"vote": "unknown", "age_seconds": None, "message": "no report yet"},
        "a3": {"vote": "up", "age_seconds": 2.0, "message": ""},
    }
    endpoint_view = status.loadbalancers["www.example.org"].endpoints[0]
    assert VoteLookup(status, NOW).vote_letters(endpoint_view) == "??u"
    ignored_agent = replace(
        stale_agent, is_disregarded=True, sentence="a1 sees none of its anchors"
    )
    votes = endpoint_messages(replace(status, agents=(ignored_agent,)))[0]["votes"]
    assert votes["a1"]["message"] == "sees none of its anchors; its last vote was up"


def test_votes_for_older_monitor_list_are_matched_by_monitor() -> None:
    status = make_status(
        make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down"))
    )
    # This agent still reports on a list in another order, which lacks the first monitor.
    old_monitors = MonitorList(
        (Monitor.from_url("tcp://192.0.2.9:80"), Monitor.from_url("tcp://192.0.2.2:80"))
    )
    lagging_agent = make_agent_view("a1", old_monitors, bytes([UP, DOWN]))
    status = replace(status, agents=(lagging_agent, *status.agents[1:]))
    first_endpoint, second_endpoint = endpoint_messages(status)
    assert first_endpoint["votes"]["a1"]["vote"] == "unknown"  # type: ignore[index]
    assert first_endpoint["votes"]["a1"]["message"] == "not checked yet"  # type: ignore[index]
    assert second_endpoint["votes"]["a1"]["vote"] == "down"  # type: ignore[index]
    endpoint_views = status.loadbalancers["www.example.org"].endpoints
    assert [VoteLookup(status, NOW).vote_letters(e) for e in endpoint_views] == ["?uu", "ddd"]


def test_changes_match_api_schema() -> None:
    message = serializers.change_message(
        make_change(applied_wall=NOW_WALL, plan_id="p1", not_before_wall=None, error=None)
    )
    assert set(message) >= CHANGE_KEYS
    assert (message["name"], message["type"]) == ("www.example.org", "A")
    assert (message["applied_at"], message["published_at"]) == ("2026-01-01T00:00:00Z", None)


def test_ended_changes_are_shown_for_an_hour() -> None:
    assert serializers.is_listed_by_default(make_change(state="held", created_wall=0.0), NOW)
    assert serializers.is_listed_by_default(
        make_change(state="applied", applied_wall=NOW_WALL - 3599), NOW
    )
    assert not serializers.is_listed_by_default(
        make_change(state="applied", applied_wall=NOW_WALL - 3601), NOW
    )
    assert not serializers.is_listed_by_default(make_change(state="superseded"), NOW)


def test_members_match_api_schema() -> None:
    (message,) = serializers.member_messages(SINGLETON_CLUSTER)
    assert set(message) == MEMBER_KEYS
    assert message["self"] is True
    assert message["last_contact_seconds"] is None


def test_all_overrides_are_listed() -> None:
    operator_state = OperatorState(
        overrides={
            ("www.example.org", "tcp://192.0.2.1:80"): Override(
                "www.example.org", "tcp://192.0.2.1:80", "force-up", "r", "kim", NOW_WALL
            )
        },
        pauses={"": Pause("", "move", "lee", NOW_WALL, NOW_WALL + 60)},
        approvals={"h1": Approval("h1", "kim", NOW_WALL)},
        rejections={"h2": Approval("h2", "kim", NOW_WALL)},
        deletions={"old.example.org": Approval("old.example.org", "kim", NOW_WALL)},
    )
    overrides = serializers.active_command_messages(make_status(operator=operator_state))
    assert [(override["kind"], override["subject"]) for override in overrides] == [
        ("force-up", "tcp://192.0.2.1:80"),
        ("pause", "all DNS changes"),
        ("approve", "h1"),
        ("drop", "h2"),
        ("delete", "old.example.org"),
    ]
    assert overrides[1]["expires_at"] == "2026-01-01T00:01:00Z"


def test_event_fields_never_overwrite_common_fields() -> None:
    message = serializers.event_message(7, make_log_entry("text", kind="lie", lb="www.example.org"))
    assert message == {
        "seq": 7,
        "at": "2026-01-01T00:00:00Z",
        "kind": "verdict",
        "message": "text",
        "lb": "www.example.org",
    }


def test_values_not_representable_in_json_become_strings() -> None:
    assert to_json({"a": "\ud800", "b": object}).startswith(b'{"a":"?"')
