"""Doubles for the parts of dnslb that use epoll or threads, which need real time."""

import errno
import json
import math
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any, Self
from urllib.parse import parse_qsl, urlsplit

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.kubernetes.request_response_types import ApiResponse, Request
from dnslb.sources.prober import result
from dnslb.sources.prober.checks.cname import TargetResolver
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult
from tests.election.kubernetes.memory_api import InMemoryApiClient
from tests.generated import declarations
from tests.generated.ground_truth import GroundTruth, ServerEntry, check_result
from tests.generated.network import MEMBER
from tests.generated.scenario import internal_address, server_at

SLOW_CHECK_S = 0.3
_FAILURE_BY_STATE = {
    "refused": result.immediate_error_result(errno.ECONNREFUSED),
    "unroutable": result.immediate_error_result(errno.ENETUNREACH),
    "error": CheckResult(False, Reason("status", status=503)),
}
_KIND_BY_RESOURCE = {
    "nodes": "Node",
    "services": "Service",
    "ingresses": "Ingress",
    "httproutes": "HTTPRoute",
    "gateways": "Gateway",
}


class JumpingClock(trio.abc.Clock):
    """Jumps to the next deadline whenever no task can run; twice as fast as trio's `MockClock`."""

    _now = 0.0

    def start_clock(self) -> None:
        self._now = 0.0

    def current_time(self) -> float:
        return self._now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        if deadline < math.inf:
            self._now = max(self._now, deadline)
        return 0


async def run_without_thread(function: Callable[..., Any], *arguments: object, **_: object) -> Any:
    """Replace `trio.to_thread.run_sync`; a thread would let simulated time run ahead."""
    await trio.lowlevel.checkpoint()
    return function(*arguments)


class ImmediateThread:
    """Replaces the thread of a `BackgroundCall`."""

    def __init__(self, target: Callable[[], None], **_: object) -> None:
        self.start = target

    def join(self, timeout: float) -> None:
        """Return at once, because `start` has done the work."""

    def is_alive(self) -> bool:
        return False


class EmptyTrustStore(TrustStore):
    async def reload_cas(self) -> None:
        await trio.lowlevel.checkpoint()


@dataclass(eq=False)
class _FakeCheck:
    key: object
    due_at: float = math.inf
    result: CheckResult | None = None
    delayed_s: float = 0.0
    is_connected: bool = False
    is_cancelled: bool = False
    failure_so_far: CheckResult | None = None

    def cancel(self) -> None:
        self.is_cancelled = True


class FakeCheckBackend:
    """The prober's `CheckBackend`: takes each result from the ground truth instead of a socket."""

    idle_count = backlog = 0
    is_busy = False

    def __init__(
        self,
        truth: GroundTruth,
        nursery: trio.Nursery,
        trust_store: TrustStore,
        wake: Callable[[], None],
    ) -> None:
        self._truth, self._nursery, self._wake = truth, nursery, wake
        self._agent = MEMBER.get()
        self._target_resolver = TargetResolver(nursery)
        self._active_checks: list[_FakeCheck] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._active_checks.clear()

    def start(
        self, key: object, monitor: Monitor, names: Collection[str]
    ) -> _FakeCheck | CheckResult:
        check = _FakeCheck(key)
        self._truth.check_requests.add((monitor.host_header, monitor.path))
        if monitor.cname is not None:
            self._nursery.start_soon(self._check_cname_target, check, monitor)
        elif self._schedule_result(check, monitor, monitor.host) == 0:
            return check.result
        self._active_checks.append(check)
        return check

    async def run_once(self, monitor: Monitor) -> CheckResult:
        """Run a check outside the prober's schedule."""
        check = _FakeCheck(None)
        if monitor.cname is not None:
            await self._check_cname_target(check, monitor)
        else:
            self._schedule_result(check, monitor, monitor.host)
        with trio.move_on_after(monitor.time_limit_s):
            await trio.sleep_until(check.due_at)
            return check.result
        return result.timed_out(monitor.time_limit_s)

    def _state_of(self, monitor: Monitor, address: str) -> str:
        return self._truth.state_seen_by(self._agent, server_at(address))

    def _schedule_result(self, check: _FakeCheck, monitor: Monitor, address: str) -> float:
        """Set the check's result, and return how long it takes."""
        server = server_at(address)
        server_state = self._state_of(monitor, address)
        if self._truth.are_agents_lost:
            server_state = "unroutable"
        is_request = server_state == "up" and monitor.protocol in ("http", "https")
        if is_request and self._truth.drops_request(server, (self._agent, monitor)):
            server_state = "error"
        is_passing = check_result(monitor.protocol, server_state)
        check.result = result.PASS_RESULT if is_passing else _FAILURE_BY_STATE.get(server_state)
        delay_s = (
            math.inf
            if check.result is None
            else SLOW_CHECK_S * (server in self._truth.scenario.slow)
        )
        check.due_at = trio.current_time() + delay_s
        return delay_s

    async def _check_cname_target(self, check: _FakeCheck, monitor: Monitor) -> None:
        target = await self._target_resolver.lookup(monitor)
        if isinstance(target, CheckResult):
            check.result, check.due_at = target, trio.current_time()
        else:
            working = (a for a in target.addresses if self._state_of(monitor, a) == "up")
            self._schedule_result(check, monitor, next(working, target.addresses[0]))
        self._wake()

    async def wait(self) -> None:
        await trio.sleep_until(
            min((check.due_at for check in self._active_checks), default=math.inf)
        )

    def collect(self) -> list[tuple[object, CheckResult | None]]:
        now, active_checks = (
            trio.current_time(),
            [check for check in self._active_checks if not check.is_cancelled],
        )
        self._active_checks = [check for check in active_checks if check.due_at > now]
        return [(check.key, check.result) for check in active_checks if check.due_at <= now]

    async def explain(self, *_: object, **__: object) -> str:
        await trio.lowlevel.checkpoint()
        return ""

    def retain(self, places: Collection[tuple[str, int]], is_current: object) -> None:
        self._target_resolver.retain(places)


class FakeLeaseClient(InMemoryApiClient):
    """Replaces the election's `KubernetesClient`."""

    async def load_config(self) -> str:
        await trio.lowlevel.checkpoint()
        return "https://kubernetes.test"

    async def aclose(self) -> None:
        await trio.lowlevel.checkpoint()


class FakeKubernetesApi:
    """Replaces discovery's `ApiSession`: lists and watches the ground truth's objects."""

    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._change_event = trio.Event()
        self._objects_by_version: list[dict[str, dict[str, Any]]] = [{}]
        self._source_faults: dict[tuple[str, str], str] = {}

    def sync_from_truth(self) -> None:
        """Store the objects of each selector as a new resource version."""
        objects_by_selector = declarations.kubernetes_objects(self._truth)
        for balancer in self._truth.balancers_by_name.values():
            label = balancer.name.label
            if balancer.name.source == "service":
                ingress = [{"ip": entry.value} for entry in balancer.listed_entries]
                label, service = (
                    label.replace(".", "-"),
                    {"status": {"loadBalancer": {"ingress": ingress}}},
                )
                objects_by_selector[f"metadata.name={label}"] = {label: service}
            elif balancer.name.source == "nodes":
                objects_by_selector[f"pool={label}"] = {
                    f"node-{entry.server}": _make_node(entry) for entry in balancer.listed_entries
                }
        if (
            objects_by_selector != self._objects_by_version[-1]
            or self._source_faults != self._truth.source_faults
        ):
            self._source_faults = dict(self._truth.source_faults)
            self._objects_by_version.append(objects_by_selector)
            self._change_event.set()
            self._change_event = trio.Event()

    def objects_at(self, request: Request, version: int) -> dict[str, Any]:
        selected_objects = self._objects_by_version[version].get(_selector(request), {})
        version_field = {"resourceVersion": str(version)}
        return {
            name: content
            | {"metadata": content.get("metadata", {}) | version_field | {"name": name}}
            for name, content in selected_objects.items()
        }

    def error_response(self, request: Request) -> ApiResponse | None:
        """Return the error response for a source that cannot be read."""
        source_kind, _, domain = _selector(request).partition("=")
        fault = self._source_faults.get((domain, source_kind))
        return fault and ApiResponse(403 if fault == "deny" else 503, b'{"message": "generated"}')

    async def request(self, request: Request, body: bytes | None = None) -> ApiResponse:
        await trio.sleep(0.01)
        if body is not None:  # An Event.
            return ApiResponse(201, body)
        if error_response := self.error_response(request):
            return error_response
        url = urlsplit(request.target)
        query = dict(parse_qsl(url.query))
        version, offset = map(
            int, query.get("continue", f"{len(self._objects_by_version) - 1} 0").split()
        )
        items, end = list(self.objects_at(request, version).values()), offset + int(query["limit"])
        metadata = {
            "resourceVersion": str(version),
            "continue": f"{version} {end}" if items[end:] else "",
        }
        list_kind = f"{_KIND_BY_RESOURCE[url.path.rpartition('/')[2]]}List"
        page = {"kind": list_kind, "metadata": metadata, "items": items[offset:end]}
        return ApiResponse(200, json.dumps(page).encode())

    async def open_watch(self, request: Request, since: str) -> _FakeWatch:
        await trio.sleep(0.01)
        if error_response := self.error_response(request):
            request.raise_failure(error_response)
        return _FakeWatch(self, request, int(since))

    async def wait_for_version(self, version: int) -> None:
        while len(self._objects_by_version) <= version:
            await self._change_event.wait()

    def disconnect(self) -> None:
        """Do nothing, because there is no connection."""


def _selector(request: Request) -> str:
    """Return a request's selector, or else its resource."""
    url = urlsplit(request.target)
    query = dict(parse_qsl(url.query))
    return query.get("labelSelector") or query.get("fieldSelector") or url.path.rpartition("/")[2]


def _make_node(entry: ServerEntry) -> dict[str, Any]:
    addresses = [
        {"type": "InternalIP", "address": internal_address(entry.server)},
        {"type": "ExternalIP", "address": entry.value},
    ]
    return {
        "metadata": {"labels": {"topology.kubernetes.io/zone": entry.site} if entry.site else {}},
        "spec": {"unschedulable": entry.is_cordoned},
        "status": {"addresses": addresses},
    }


class _FakeWatch:
    is_long_lived = True

    def __init__(self, api: FakeKubernetesApi, request: Request, version: int) -> None:
        self._api, self._request, self._version = api, request, version
        self._events: list[dict[str, Any]] = []

    async def next_line(self) -> bytes | None:
        while not self._events:
            await self._api.wait_for_version(self._version + 1)
            if self._api.error_response(self._request):
                return None
            old_objects = self._api.objects_at(self._request, self._version)
            self._version += 1
            new_objects = self._api.objects_at(self._request, self._version)
            self._events = [
                *(
                    {"type": "DELETED", "object": old_objects[name]}
                    for name in old_objects
                    if name not in new_objects
                ),
                *(
                    {
                        "type": "MODIFIED" if name in old_objects else "ADDED",
                        "object": new_objects[name],
                    }
                    for name in new_objects
                ),
            ]
        await trio.lowlevel.checkpoint()
        return json.dumps(self._events.pop(0)).encode()

    def close(self) -> None:
        self._events.clear()
