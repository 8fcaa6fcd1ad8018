"""How a Kubernetes discovery source repeats its requests, in simulated time."""

import json
from collections.abc import Iterator

import pytest
import trio

from dnslb.discovery.kubernetes import watch
from dnslb.discovery.kubernetes.requests import RESOURCES, SourceRequest
from dnslb.discovery.kubernetes.source_url import KubernetesSource
from dnslb.discovery.names.sources import KubernetesNameSource
from dnslb.errors import KubernetesTemporary
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.kubernetes.request_response_types import ApiResponse


class FakeApiSession:
    """An `ApiSession` with three pages of one node each. Each watch sends a bookmark and ends."""

    def __init__(self) -> None:
        self.requests: list[str] = []
        self.throttle_every_nth = 0
        self.watch_duration_s = 60.0
        self.should_break_watch = False
        self._lines: Iterator[bytes] = iter(())

    async def request(self, request: SourceRequest) -> ApiResponse:
        page = int(request.page or 1)
        self.requests.append(f"page {page}")
        if self.throttle_every_nth and len(self.requests) % self.throttle_every_nth == 0:
            return ApiResponse(429, b"{}", "2")
        status = {"addresses": [{"type": "ExternalIP", "address": f"192.0.2.{page}"}]}
        metadata = {"resourceVersion": "5", "continue": str(page + 1) if page < 3 else ""}
        items = [{"metadata": {"name": str(page)}, "status": status}]
        kind = RESOURCES[request.source.resource].kind
        body = {"kind": f"{kind}List", "metadata": metadata, "items": items}
        return ApiResponse(200, json.dumps(body).encode())

    async def open_watch(self, request: SourceRequest, resource_version: str) -> FakeApiSession:
        self.requests.append(f"watch {resource_version}")
        event = {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "6"}}}
        self._lines = iter([json.dumps(event).encode()])
        return self

    async def next_line(self) -> bytes | None:
        if line := next(self._lines, None):
            return line
        await trio.sleep(self.watch_duration_s)
        if self.should_break_watch:
            raise KubernetesTemporary("Connection reset.")
        return None

    def close(self) -> None:
        pass

    disconnect = close


@pytest.fixture
def api_session() -> FakeApiSession:
    return FakeApiSession()


@pytest.fixture
def source_watch(api_session: FakeApiSession, monkeypatch: pytest.MonkeyPatch) -> watch.SourceWatch:
    monkeypatch.setattr(watch, "ApiSession", lambda _connect: api_session)
    return watch.SourceWatch(KubernetesSource("nodes"), KubeconfigSelector())


async def run_source_for(source: watch.SourceWatch | KubernetesNameSource, seconds: float) -> None:
    with trio.move_on_after(seconds):
        await source.run()


async def test_throttled_page_is_repeated_after_the_requested_delay(
    api_session, source_watch, autojump_clock
) -> None:
    api_session.throttle_every_nth = 3
    await source_watch.read_once()
    assert api_session.requests == ["page 1", "page 2", "page 3", "page 3", "watch 5"]
    assert (len(source_watch.listing.rows), source_watch.problem, trio.current_time()) == (
        3,
        None,
        2,
    )


async def test_lasting_throttling_is_reported(api_session, source_watch, autojump_clock) -> None:
    api_session.throttle_every_nth = 1
    await run_source_for(source_watch, 5)
    assert "returned 429" in source_watch.problem.sentence


async def test_broken_watch_is_resumed_without_a_new_list(
    api_session, source_watch, autojump_clock
) -> None:
    api_session.should_break_watch = True
    await run_source_for(source_watch, 130)
    assert api_session.requests[3:] == ["watch 5", "watch 6", "watch 6"]
    assert source_watch.problem is None


async def test_watches_that_end_at_once_are_spaced_out_and_reported(
    api_session, source_watch, autojump_clock
) -> None:
    api_session.watch_duration_s = 0.0
    await run_source_for(source_watch, 75)
    assert sum(request.startswith("watch") for request in api_session.requests) <= 16
    assert "keeps being closed" in source_watch.problem.sentence
    api_session.watch_duration_s = 60.0
    await run_source_for(source_watch, 6)
    assert source_watch.problem is None


@pytest.mark.usefixtures("source_watch")
async def test_names_follow_the_lists_while_watches_end_at_once(
    api_session, autojump_clock
) -> None:
    name_source = KubernetesNameSource("k8s://*/ingresses", KubeconfigSelector(), lambda: None)
    api_session.watch_duration_s = 0.0
    await run_source_for(name_source, 75)
    assert "detected late" in name_source.problem.sentence
    assert name_source.read_objects() is not None
    api_session.throttle_every_nth = 1
    await run_source_for(name_source, 5)
    assert name_source.read_objects() is None
