"""Direct access to the double's objects, without HTTP, for tests on a mock clock.

Implements `dnslb.election.kubernetes.api_codec.KubernetesObjectApi`, using the client's codec.
"""

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

import trio

from dnslb.election.kubernetes.api_codec import (
    ApiRequest,
    KubernetesObject,
    ObjectKind,
    ObjectVersions,
    Payload,
    Verb,
    decode_response,
    encode_create,
    encode_update,
)
from dnslb.errors import KubernetesError
from dnslb.net.kubernetes.request_response_types import ApiResponse
from tests.doubles.kubernetes_api.kinds import (
    CONFIG_MAPS,
    LEASES,
    Document,
    RequestRefused,
    ResourceType,
)
from tests.doubles.kubernetes_api.objects import ObjectStore, parse_body

RESOURCE_BY_KIND: dict[ObjectKind, ResourceType] = {
    ObjectKind.LEASE: LEASES,
    ObjectKind.CONFIG_MAP: CONFIG_MAPS,
}


@dataclass
class CallFault:
    """A fault for the next call with that API verb.

    With ``takes_effect``, the call is executed first; with ``is_delayed``, after the caller got the
    error. If ``error`` is None, the call never returns.
    """

    verb: Verb
    error: KubernetesError | None
    takes_effect: bool = False
    is_delayed: bool = False
    calls_before_fault: int = 0
    """The number of such calls that succeed before the fault."""


@dataclass
class DirectObjectClient:
    """One client's access to the objects, which several clients may share."""

    object_store: ObjectStore
    namespace: str = "dns"
    call_faults: list[CallFault] = field(default_factory=list)
    calls: list[ApiRequest] = field(default_factory=list)
    delayed_writes: list[Callable[[], object]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._change_event = trio.Event()
        previous_callback = self.object_store.on_change

        def on_change() -> None:
            previous_callback()
            self._change_event.set()
            self._change_event = trio.Event()

        self.object_store.on_change = on_change

    async def read(self, kind: ObjectKind, name: str) -> KubernetesObject | None:
        request = self._record_request("get", kind, name)
        resource = RESOURCE_BY_KIND[kind]
        return await self._execute(
            request, lambda: self.object_store.get(resource, self.namespace, name)
        )

    async def create(self, kind: ObjectKind, name: str, payload: Payload) -> KubernetesObject:
        request = self._record_request("create", kind, name)
        body, resource = encode_create(request, payload), RESOURCE_BY_KIND[kind]
        created_object = await self._execute(
            request, lambda: self.object_store.create(resource, self.namespace, parse_body(body), 0)
        )
        assert created_object is not None
        return created_object

    async def replace(self, existing: KubernetesObject, payload: Payload) -> KubernetesObject:
        request = self._record_request("update", existing.kind, existing.name)
        body, resource = encode_update(request, existing, payload), RESOURCE_BY_KIND[existing.kind]
        updated_object = await self._execute(
            request,
            lambda: self.object_store.replace(
                resource, self.namespace, existing.name, parse_body(body), 0
            ),
        )
        assert updated_object is not None
        return updated_object

    @asynccontextmanager
    async def watch(self, kind: ObjectKind, name: str) -> AsyncIterator[ObjectVersions]:
        async with aclosing(self._iter_versions(kind, name)) as changes:
            yield changes

    async def _iter_versions(
        self, kind: ObjectKind, name: str
    ) -> AsyncGenerator[KubernetesObject | None]:
        resource, seen_version = RESOURCE_BY_KIND[kind], -1
        while True:
            if seen_version != self.object_store.version:
                seen_version = self.object_store.version
                request = ApiRequest("get", kind, self.namespace, name)
                get_document = partial(self.object_store.get, resource, self.namespace, name)
                yield self._respond(request, get_document)
            else:
                await self._change_event.wait()

    def apply_delayed_writes(self) -> None:
        """Execute the delayed calls now, ignoring any that are rejected."""
        for write in self.delayed_writes:
            try:
                write()
            except RequestRefused:
                continue
        self.delayed_writes.clear()

    def _record_request(self, verb: Verb, kind: ObjectKind, name: str) -> ApiRequest:
        request = ApiRequest(verb, kind, self.namespace, name)
        self.calls.append(request)
        return request

    async def _execute(
        self, request: ApiRequest, operation: Callable[[], Document]
    ) -> KubernetesObject | None:
        await trio.lowlevel.checkpoint()
        call_fault = next((fault for fault in self.call_faults if fault.verb == request.verb), None)
        if call_fault is not None and call_fault.calls_before_fault:
            call_fault.calls_before_fault -= 1
        elif call_fault is not None:
            self.call_faults.remove(call_fault)
            if call_fault.is_delayed:
                self.delayed_writes.append(operation)
            elif call_fault.takes_effect:
                operation()
            if call_fault.error is None:
                await trio.sleep_forever()
            raise call_fault.error
        return self._respond(request, operation)

    def _respond(
        self, request: ApiRequest, operation: Callable[[], Document]
    ) -> KubernetesObject | None:
        try:
            return decode_response(request, ApiResponse(200, json.dumps(operation()).encode()))
        except RequestRefused as refusal:
            return decode_response(
                request, ApiResponse(refusal.code, json.dumps(refusal.document).encode())
            )
