"""Builders for monitors, monitor lists, statuses and request bodies."""

import json
from typing import Any

from hypothesis import strategies as st

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.receiver.codec import MatchedVotes, WireMonitors

HTTP_MONITOR = Monitor("http", "10.0.0.1", 80)
TCP_MONITOR = Monitor("tcp", "10.0.0.1", 80)
OTHER_TCP_MONITOR = Monitor("tcp", "10.0.0.2", 443)
IPV6_MONITOR = Monitor("tcp", "2001:db8::1", 443)
READY_PATH_MONITOR = Monitor("http", "10.0.0.2", 443, path="/ready")

EMPTY_STATUS = {"IP": "", "Port": 0, "Healthy": False, "Message": "", "DidChange": False}

# Bytes of all kinds: garbage, JSON of any shape, and lists that are nearly right.
JSON_VALUE_STRATEGY = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda children: (
        st.lists(children, max_size=3) | st.dictionaries(st.text(max_size=5), children)
    ),
    max_leaves=6,
)
URL_STRATEGY = st.text("htps:/.[]019-_ é\n", max_size=20) | st.sampled_from(
    [HTTP_MONITOR.url, IPV6_MONITOR.url]
)
ENTRY_STRATEGY = st.fixed_dictionaries(
    {},
    optional={
        "IP": st.sampled_from(["", "10.0.0.1"]) | JSON_VALUE_STRATEGY,
        "Port": st.sampled_from([0, 80]) | JSON_VALUE_STRATEGY,
        "Healthy": st.booleans() | JSON_VALUE_STRATEGY,
        "Message": JSON_VALUE_STRATEGY,
        "id": st.sampled_from([HTTP_MONITOR.id, "x"]) | JSON_VALUE_STRATEGY,
        "url": URL_STRATEGY | JSON_VALUE_STRATEGY,
        "kind": st.sampled_from(["url", "website"]) | JSON_VALUE_STRATEGY,
        "vote": st.sampled_from(["up", "down"]) | JSON_VALUE_STRATEGY,
        "reason": st.just(["other", "a\nb"]) | JSON_VALUE_STRATEGY,
        "interval_s": st.floats() | JSON_VALUE_STRATEGY,
        "expect": st.lists(st.integers(), max_size=3) | JSON_VALUE_STRATEGY,
        "host_header": st.text(max_size=5) | JSON_VALUE_STRATEGY,
    },
)
BODY_STRATEGY = (
    st.binary(max_size=100)
    | JSON_VALUE_STRATEGY.map(lambda value: json.dumps(value).encode())
    | st.lists(ENTRY_STRATEGY | URL_STRATEGY, max_size=3).map(
        lambda value: json.dumps(value).encode()
    )
    | st.lists(ENTRY_STRATEGY, max_size=3).map(lambda value: json.dumps(value).encode()[:-2])
    | st.lists(ENTRY_STRATEGY, max_size=3).map(
        lambda value: json.dumps({"checks": value, "complete": True, "results": value}).encode()
    )
)


def make_wire_monitors(*monitors: Monitor, slots: tuple[int, ...] | None = None) -> WireMonitors:
    return WireMonitors(MonitorList(monitors, slots or tuple(range(len(monitors)))))


def status(
    monitor: Monitor, is_healthy: bool, message: str = "", **extra_fields: object
) -> dict[str, object]:
    fields = {"IP": monitor.host, "Port": monitor.port, "Healthy": is_healthy}
    return {**fields, "Message": message, "DidChange": False, **extra_fields}


def match_legacy(
    monitors: WireMonitors, *statuses: dict[str, object], trust_position: bool = True
) -> MatchedVotes:
    body = json.dumps(statuses).encode()
    return monitors.match(body, is_rich=False, trust_position=trust_position)


def result(monitor: Monitor, vote: str, reason: Reason | None = None) -> dict[str, object]:
    return {"id": monitor.wire_id, "vote": vote, "reason": reason}


def match_rich(
    monitors: WireMonitors, *results: dict[str, object], complete: bool = True
) -> MatchedVotes:
    body = json.dumps({"complete": complete, "results": results}).encode()
    return monitors.match(body, is_rich=True)


def wire_checks(monitors: WireMonitors) -> list[dict[str, Any]]:
    """Return the entries of the list that dnslb's agents get."""
    return json.loads(monitors.rich_body)["checks"]
