"""Scripted upstreams and a scripted health source, in memory and on trio's clock."""

import json
import ssl
from collections.abc import Callable
from typing import Any

import trio
from trio.testing import wait_all_tasks_blocked

from dnslb.agent.agent import HealthAgent, ResolutionError, UpstreamSession, UpstreamSessionGroup
from dnslb.agent.upstream import MonitorListResponse, UpstreamClient, UpstreamError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.ports import DeliverReport, Observable
from dnslb.sources.receiver.codec import WireMonitors
from dnslb.sources.receiver.messages import RecheckRequests
from tests.fake_clock import FakeClock
from tests.reasons import decode_reasons

MONITOR_1 = Monitor("tcp", "10.0.0.1", 80)
MONITOR_2 = Monitor("tcp", "10.0.0.2", 80)
IPV6_MONITOR = Monitor("tcp", "2001:db8::1", 443)


def fail_on_connect() -> ssl.SSLContext:
    raise AssertionError("no connection is made here")


class _IdlePollClient(UpstreamClient):
    """A long poll that never gets a request."""

    async def poll_rechecks(self) -> RecheckRequests:
        await trio.sleep_forever()


class ScriptedUpstream(UpstreamClient):
    """An in-memory upstream. If ``failure_message`` is set, every request fails with it. Times
    are trio's.
    """

    def __init__(self, name: str, *monitors: Monitor, is_rich: bool = False) -> None:
        super().__init__(f"https://{name}/", "fra-1", fail_on_connect)
        self.is_rich = is_rich
        self.failure_message: str | None = None
        self.post_failure_message: str | None = None
        self.post_delay_s = 0.0
        self.fetch_times: list[float] = []
        self.posts: list[tuple[float, Any]] = []
        self.is_rich_per_post: list[bool] = []
        self.is_closed = False
        self.set_monitors(*monitors)

    def set_monitors(self, *monitors: Monitor) -> None:
        wire_monitors = WireMonitors(MonitorList(monitors, tuple(range(len(monitors)))))
        self.monitor_list_body = (
            wire_monitors.rich_body if self.is_rich else wire_monitors.legacy_body
        )

    async def fetch_monitors(self) -> MonitorListResponse:
        await trio.lowlevel.checkpoint()
        self.fetch_times.append(trio.current_time())
        self._maybe_fail(self.failure_message)
        return MonitorListResponse(self.monitor_list_body, self.is_rich)

    async def post_statuses(self, body: bytes, *, rich: bool) -> None:
        await trio.sleep(self.post_delay_s)
        self._maybe_fail(self.failure_message or self.post_failure_message)
        self.posts.append((trio.current_time(), json.loads(body)))
        self.is_rich_per_post.append(rich)

    def new_long_poll_client(self) -> UpstreamClient:
        return _IdlePollClient(self.url, "fra-1", fail_on_connect)

    def _maybe_fail(self, failure_message: str | None) -> None:
        if failure_message is not None:
            raise UpstreamError(f"{self.url}: {failure_message}")

    async def aclose(self) -> None:
        self.is_closed = True

    @property
    def posted_votes(self) -> list[str]:
        """Summarize each post as up, down or not yet checked."""
        if self.is_rich:
            return [
                "".join(r["vote"][0].upper() for r in post["results"]) for _, post in self.posts
            ]
        return ["".join(vote_letter(status) for status in statuses) for _, statuses in self.posts]


def vote_letter(status: dict[str, Any]) -> str:
    return "-" if not status["IP"] else "U" if status["Healthy"] else "D"


class ScriptedSource:
    """A source that reports scripted results for the monitor list that it is given."""

    def __init__(self, clock: FakeClock) -> None:
        self.clock = clock
        self.monitor_lists: list[MonitorList] = []
        self.monitors: Observable[MonitorList] | None = None
        self.deliver: DeliverReport | None = None

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        self.deliver, self.monitors = deliver, monitors
        while True:
            revision = monitors.revision
            self.monitor_lists.append(monitors.value)
            await monitors.wait_changed(revision)

    async def report_votes(
        self, vote_letters: str, messages_by_index: dict[int, str] | None = None
    ) -> None:
        assert self.deliver is not None
        assert self.monitors is not None
        now = self.clock.now()
        votes = bytes({"-": UNKNOWN, "U": UP, "D": DOWN}[letter] for letter in vote_letters)
        is_complete = UNKNOWN not in votes
        report = Report(
            "fra-1",
            self.monitors.value,
            votes,
            now.mono,
            now.wall,
            decode_reasons(messages_by_index or {}),
            is_complete,
        )
        await self.deliver(report)
        await wait_all_tasks_blocked()


class ScriptedResolver:
    """A resolver that returns ``addresses`` for every name, or fails with ``failure_message``."""

    def __init__(self, *addresses: str) -> None:
        self.addresses = addresses
        self.failure_message: str | None = None
        self.lookup_times: list[float] = []

    async def __call__(self, host: str) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        self.lookup_times.append(trio.current_time())
        if self.failure_message is not None:
            raise ResolutionError(self.failure_message)
        return self.addresses


class AgentHarness:
    """An agent with scripted upstreams.

    In ``mode`` "all", each upstream gets a fan-out with one address, unless ``groups`` is given.
    """

    def __init__(self, *upstreams: ScriptedUpstream, mode: str = "first", **options: Any) -> None:
        self.clock = FakeClock()
        self.source = ScriptedSource(self.clock)
        sessions = [UpstreamSession(upstream, interval_s=1.0) for upstream in upstreams]
        if mode == "all":
            options["groups"] = [resolved_upstream_for(session) for session in sessions]
            sessions = []
        self.agent = HealthAgent(
            sessions, self.source, self.clock, get_jitter=lambda: 1.0, **options
        )


def resolved_upstream_for(session: UpstreamSession) -> UpstreamSessionGroup:
    return UpstreamSessionGroup(
        session.name,
        lambda _: session,
        resolve_host=ScriptedResolver("192.0.2.1"),
        get_jitter=lambda: 1.0,
    )


type StartAgent = Callable[..., Any]
"""Starts an agent on the given upstreams; returns its `AgentHarness`."""
