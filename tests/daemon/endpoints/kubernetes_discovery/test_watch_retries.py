"""How a Kubernetes discovery source repeats its requests, in simulated time."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
import trio

from dnslb.config.tables.kubernetes_source import KubernetesSource
from dnslb.daemon.endpoints.kubernetes_discovery import watch
from dnslb.daemon.endpoints.kubernetes_discovery.requests import RESOURCES, SourceRequest
from dnslb.daemon.endpoints.name_sources import KubernetesNameSource
from dnslb.errors import KubernetesTemporary
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.kubernetes.request_response_types import ApiResponse


class Server:
    """An `ApiSession` with three pages of one node each. Each watch sends a bookmark and ends."""

    def __init__(self) -> None:
        self.requests: list[str] = []
        self.throttles_every = 0
        self.watch_s = 60.0
        self.breaks = False
        self._lines: Iterator[bytes] = iter(())

    async def request(self, call: SourceRequest) -> ApiResponse:
        page = int(call.page or 1)
        self.requests.append(f"page {page}")
        if self.throttles_every and len(self.requests) % self.throttles_every == 0:
            return ApiResponse(429, b"{}", "2")
        status = {"addresses": [{"type": "ExternalIP", "address": f"192.0.2.{page}"}]}
        metadata = {"resourceVersion": "5", "continue": str(page + 1) if page < 3 else ""}
        items = [{"metadata": {"name": str(page)}, "status": status}]
        kind = RESOURCES[call.source.resource].kind
        body = {"kind": f"{kind}List", "metadata": metadata, "items": items}
        return ApiResponse(200, json.dumps(body).encode())

    async def open_watch(self, call: SourceRequest, since: str) -> Server:
        self.requests.append(f"watch {since}")
        event = {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "6"}}}
        self._lines = iter([json.dumps(event).encode()])
        return self

    async def next_line(self) -> bytes | None:
        if line := next(self._lines, None):
            return line
        await trio.sleep(self.watch_s)
        if self.breaks:
            raise KubernetesTemporary("Connection reset.")
        return None

    def close(self) -> None:
        pass

    disconnect = close


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def source(server: Server, monkeypatch: pytest.MonkeyPatch) -> watch.SourceWatch:
    monkeypatch.setattr(watch, "ApiSession", lambda _connect: server)
    return watch.SourceWatch(KubernetesSource("nodes"), KubeconfigSelector())


async def run_for(source: watch.SourceWatch | KubernetesNameSource, seconds: float) -> None:
    with trio.move_on_after(seconds):
        await source.run()


async def test_throttled_page_is_repeated_after_the_requested_delay(
    server, source, autojump_clock
) -> None:
    server.throttles_every = 3
    await source.read_once()
    assert server.requests == ["page 1", "page 2", "page 3", "page 3", "watch 5"]
    assert (len(source.listing.rows), source.problem, trio.current_time()) == (3, None, 2)


async def test_lasting_throttling_is_reported(server, source, autojump_clock) -> None:
    server.throttles_every = 1
    await run_for(source, 5)
    assert "returned 429" in source.problem.sentence


async def test_broken_watch_is_resumed_without_a_new_list(server, source, autojump_clock) -> None:
    server.breaks = True
    await run_for(source, 130)
    assert server.requests[3:] == ["watch 5", "watch 6", "watch 6"]
    assert source.problem is None


async def test_watches_that_end_at_once_are_spaced_out_and_reported(
    server, source, autojump_clock
) -> None:
    server.watch_s = 0.0
    await run_for(source, 75)
    assert sum(request.startswith("watch") for request in server.requests) <= 16
    assert "keeps being closed" in source.problem.sentence
    server.watch_s = 60.0
    await run_for(source, 6)
    assert source.problem is None


@pytest.mark.usefixtures("source")
async def test_names_follow_the_lists_while_watches_end_at_once(server, autojump_clock) -> None:
    names = KubernetesNameSource("k8s://*/ingresses", KubeconfigSelector(), lambda: None)
    server.watch_s = 0.0
    await run_for(names, 75)
    assert "detected late" in names.problem.sentence
    assert names.objects is not None
    server.throttles_every = 1
    await run_for(names, 5)
    assert names.objects is None
