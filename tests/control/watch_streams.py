"""Builds the states that a watch stream sends, and reads the stream as a client does."""

import json
from collections.abc import AsyncGenerator
from dataclasses import dataclass, field, replace
from typing import Any

from dnslb.api.messages import WATCH_ROW
from dnslb.control.serializers import status_message
from dnslb.control.watch import WatchState
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW,
    SINGLETON_CLUSTER,
    ep,
    make_lb_view,
    make_status,
)


@dataclass
class ClientState:
    """A client's state, maintained only by the documented rules of the stream."""

    seq: int = 0
    event_types: list[str] = field(default_factory=list)
    lbs: dict[str, Any] = field(default_factory=dict)
    other_fields: dict[str, Any] = field(default_factory=dict)
    events: list[int] = field(default_factory=list)

    def apply_event(self, event: bytes) -> None:
        event_fields = dict(line.split(": ", 1) for line in event.decode().strip().split("\n"))
        payload = json.loads(event_fields["data"])
        assert payload["seq"] == int(event_fields["id"]) == self.seq + 1
        self.seq = payload["seq"]
        self.event_types.append(event_fields["event"])
        if event_fields["event"] == "snapshot":
            assert payload["row"] == list(WATCH_ROW)
            self.lbs, self.other_fields = {}, {}
        for key in ("status", "agents", "members", "changes", "orders"):
            if key in payload:
                self.other_fields[key] = payload[key]
        self.events += [log_event["seq"] for log_event in payload.get("events", ())]
        for name, lb_update in payload.get("lbs", {}).items():
            rows = lb_update.get("rows", self.lbs.get(name, {}).get("rows"))
            self.lbs[name] = {**lb_update, "rows": rows}
        for name, rows in payload.get("rows", {}).items():
            for index, row in rows.items():
                self.lbs[name]["rows"][int(index)] = row
        for name in payload.get("gone", ()):
            del self.lbs[name]


def watch_state(status: ControllerStatus, revision: int = 0) -> WatchState:
    message = status_message(INSTANCE_INFO, status, SINGLETON_CLUSTER, NOW)
    return WatchState(status, revision, SINGLETON_CLUSTER, (), 0, message, NOW)


def with_votes(
    status: ControllerStatus, votes_by_agent: dict[str, bytes], **new_views: LoadBalancerView
) -> ControllerStatus:
    """The same monitors with other votes; views replaced by name."""
    agents = tuple(
        replace(agent, report=replace(agent.report, votes=votes_by_agent[agent.name]))
        if agent.report is not None and agent.name in votes_by_agent
        else agent
        for agent in status.agents
    )
    views_by_lb = {name: new_views.get(name, view) for name, view in status.loadbalancers.items()}
    return replace(status, agents=agents, loadbalancers=views_by_lb)


BASE_STATUS = make_status(
    *(
        make_lb_view(
            f"n{i}", *(ep(f"tcp://10.0.{i}.{j}:80") for j in range(1, 4)), ep("tcp://10.9.9.9:80")
        )
        for i in range(3)
    )
)


class EventReader:
    """Reads whole events off a stream."""

    def __init__(self, stream: AsyncGenerator[bytes]) -> None:
        self.stream = stream
        self.client_state = ClientState()

    async def next_event(self) -> str:
        raw_event = b""
        while not raw_event.endswith(b"\n\n"):
            raw_event += await anext(self.stream)
        self.client_state.apply_event(raw_event)
        return self.client_state.event_types[-1]
