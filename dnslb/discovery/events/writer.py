"""Creates the Events that are due in one cluster, one at a time and at a bounded rate."""

import math
import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NoReturn

import msgspec
import trio

from dnslb.api.text import join_limited
from dnslb.discovery.events.outbox import DueEvent, Outbox
from dnslb.discovery.kubernetes.requests import RESOURCES
from dnslb.errors import KubernetesError, KubernetesRefusal, KubernetesTemporary
from dnslb.model.sanitize_text import single_line, truncate
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.request_response_types import ApiResponse, Request, error_message

WRITE_INTERVAL_S = 0.2
IDLE_INTERVAL_S = 1.0
REFUSAL_RETRY_S = 30.0
"""The interval at which one of the namespaces that have refused an Event is tried again."""
_BACKOFF = Backoff(initial_s=1.0, max_s=60.0)
_FAILURES_BEFORE_NOTICE = 3
_REQUEST_TIMEOUT_S = 20.0
_HOSTS_SHOWN_MAX = 3
_MESSAGE_CHARS_MAX = 1024
_API_VERSION_BY_KIND = {kind: f"{group}/v1" for kind, group in RESOURCES.values()}

type SendRequest = Callable[[Request, bytes], Awaitable[ApiResponse]]


@dataclass(frozen=True, slots=True)
class EventRequest:
    """A request to create an Event in a namespace."""

    namespace: str
    verb = "create"
    writes = True

    @property
    def target(self) -> str:
        return f"/api/v1/namespaces/{self.namespace}/events"

    def __str__(self) -> str:
        return f"request to create an Event in {self.namespace}"

    def raise_failure(self, answer: ApiResponse) -> NoReturn:
        text = f"The API server returned {answer.status}: {error_message(answer.body)}"
        if 400 <= answer.status < 500 and answer.status not in (408, 429):
            raise KubernetesRefusal(text, answer.status)
        raise KubernetesTemporary(text)


@dataclass(frozen=True)
class _Cause:
    reason: str = ""


@dataclass(frozen=True)
class _Details:
    kind: str = ""
    causes: tuple[_Cause, ...] = ()


@dataclass(frozen=True)
class _Failure:
    """The parts of a Status response that say why a namespace takes no Events."""

    details: _Details = _Details()


def _is_namespace_gone(response: ApiResponse) -> bool:
    """Return whether an Event was refused because its namespace is deleted, or being deleted."""
    try:
        details = msgspec.json.decode(response.body, type=_Failure).details
    except msgspec.MsgspecError, UnicodeDecodeError:
        return False
    is_missing = response.status == 404 and details.kind == "namespaces"
    return is_missing or _Cause("NamespaceTerminating") in details.causes


def encode_event(event: DueEvent, uid: str, now_wall: float) -> bytes:
    kind, _, key = event.label.partition(" ")
    text = event.report.text
    message = f"{join_limited(event.hosts, _HOSTS_SHOWN_MAX)}: {text}" if any(event.hosts) else text
    timestamp = datetime.fromtimestamp(now_wall, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    involved_object = {
        "apiVersion": _API_VERSION_BY_KIND[kind],
        "kind": kind,
        "namespace": event.namespace,
        "name": key.partition("/")[2],
        "uid": uid,
    }
    manifest = {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"generateName": "dnslb-"},
        "involvedObject": involved_object,
        "type": "Warning" if event.report.is_warning else "Normal",
        "reason": event.report.reason,
        "message": truncate(single_line(message), _MESSAGE_CHARS_MAX),
        "source": {"component": "dnslb"},
        "reportingComponent": "dnslb",
        "firstTimestamp": timestamp,
        "lastTimestamp": timestamp,
        "count": 1,
    }
    return msgspec.json.encode(manifest)


class EventWriter:
    """Empties an `Outbox`. A namespace that refuses Events does not delay the others."""

    def __init__(
        self,
        outbox: Outbox,
        uids: Mapping[str, str],
        send: SendRequest,
        clock: Clock,
        is_up_to_date: Callable[[], bool],
    ) -> None:
        self._is_up_to_date = is_up_to_date
        self._outbox = outbox
        self._uids = uids
        self._send = send
        self._clock = clock
        # The error of each namespace that has refused an Event, oldest first.
        self._refusals: dict[str, str] = {}
        self._retry_mono = -math.inf
        self._failure_count = 0
        self._failure = ""

    @property
    def problem(self) -> str:
        """The reason that Events are not being recorded, or ""."""
        return self._failure or next(iter(self._refusals.values()), "")

    async def run(self) -> None:
        while True:
            wait_s = await self._write_next()
            await trio.sleep(wait_s)

    async def _write_next(self) -> float:
        """Write the next Event if there is one, and return how long to wait."""
        if not self._is_up_to_date():
            return IDLE_INTERVAL_S
        now = self._clock.now()
        waiting_namespaces = self._outbox.waiting_namespaces
        self._refusals = {n: text for n, text in self._refusals.items() if n in waiting_namespaces}
        skipped_namespaces = self._refusals if now.mono < self._retry_mono else ()
        event = self._outbox.next_event(now.mono, skipped_namespaces)
        if event is None:
            return IDLE_INTERVAL_S
        try:
            await self._create(event, now.wall)
        except KubernetesRefusal as refusal:
            self._refusals.setdefault(event.namespace, str(refusal))
            self._retry_mono = now.mono + REFUSAL_RETRY_S
        except KubernetesError as error:
            self._failure_count += 1
            if self._failure_count == _FAILURES_BEFORE_NOTICE:
                self._failure = str(error)
            return _BACKOFF.delay_s(self._failure_count, random.random())
        else:
            self._refusals.pop(event.namespace, None)
            self._outbox.mark_recorded(event, now.mono)
        self._failure_count = 0
        self._failure = ""
        return WRITE_INTERVAL_S

    async def _create(self, event: DueEvent, now_wall: float) -> None:
        request = EventRequest(event.namespace)
        body = encode_event(event, self._uids.get(event.label, ""), now_wall)
        with trio.move_on_after(_REQUEST_TIMEOUT_S):
            response = await self._send(request, body)
            if response.status in (200, 201) or _is_namespace_gone(response):
                return
            request.raise_failure(response)
        raise KubernetesTemporary(f"The {request} timed out after {_REQUEST_TIMEOUT_S:g} s.")
