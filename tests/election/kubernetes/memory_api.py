"""In-memory Kubernetes objects with injectable faults, for the elector on a mock clock.

Not an API server (`tests/doubles`): no HTTP, no permissions, no validation.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Literal

import trio

from dnslb.election.kubernetes.api_codec import (
    JsonValue,
    KubernetesObject,
    ObjectKind,
    ObjectVersions,
    Payload,
)
from dnslb.errors import KubernetesConflict, KubernetesOutcomeUnknown, KubernetesTemporary

type CallOutcome = Literal["done", "hangs", "refused", "unknown", "lost"]
"""A call's fate. ``lost`` and ``unknown`` are executed, and then hang or lose the connection."""


class InMemoryApiServer:
    def __init__(self) -> None:
        self.objects_by_key: dict[tuple[ObjectKind, str], KubernetesObject] = {}
        self.change_event = trio.Event()
        self._last_version = 0

    def put(
        self,
        kind: ObjectKind,
        name: str,
        uid: str,
        payload: Payload,
        document: Payload | None = None,
    ) -> KubernetesObject:
        """Store an object's new version. ``document`` has its other fields, such as annotations."""
        self._last_version += 1
        version = str(self._last_version)
        new_object = KubernetesObject(kind, name, uid, version, dict(payload), dict(document or {}))
        self.objects_by_key[kind, name] = new_object
        self._notify_watchers()
        return new_object

    def delete(self, kind: ObjectKind, name: str) -> None:
        del self.objects_by_key[kind, name]
        self._notify_watchers()

    def edit(self, kind: ObjectKind, name: str, **fields: JsonValue) -> None:
        current_object = self.objects_by_key[kind, name]
        self.put(kind, name, current_object.uid, {**current_object.payload, **fields})

    def new_uid(self) -> str:
        return f"uid-{self._last_version + 1}"

    def _notify_watchers(self) -> None:
        self.change_event.set()
        self.change_event = trio.Event()


class InMemoryApiClient:
    """Implements `dnslb.election.kubernetes.api_codec.KubernetesObjectApi` for one instance."""

    def __init__(
        self,
        api_server: InMemoryApiServer,
        outcome_for: Callable[[str], CallOutcome] = lambda verb: "done",
    ):
        self.server = api_server
        self.outcome_for = outcome_for
        self.delay_s = 0.002
        self.cut_off_event = trio.Event()
        self.is_cut_off = False
        self.requested_verbs: list[str] = []

    async def read(self, kind: ObjectKind, name: str) -> KubernetesObject | None:
        async with self._simulate_call("read"):
            return self.server.objects_by_key.get((kind, name))

    async def create(self, kind: ObjectKind, name: str, payload: Payload) -> KubernetesObject:
        async with self._simulate_call("create"):
            if (kind, name) in self.server.objects_by_key:
                raise KubernetesConflict("it is there already")
            return self.server.put(kind, name, self.server.new_uid(), payload)

    async def replace(self, existing: KubernetesObject, payload: Payload) -> KubernetesObject:
        async with self._simulate_call("replace"):
            key = (existing.kind, existing.name)
            if self.server.objects_by_key.get(key) != existing:
                raise KubernetesConflict("it is another version")
            return self.server.put(*key, existing.uid, payload, existing.document)

    @asynccontextmanager
    async def _simulate_call(self, verb: str) -> AsyncIterator[None]:
        self.requested_verbs.append(verb)
        outcome = "hangs" if self.is_cut_off else self.outcome_for(verb)
        await trio.sleep(self.delay_s)
        if outcome == "hangs":
            await trio.sleep_forever()
        if outcome == "refused":
            raise KubernetesTemporary("the API server answers 500")
        yield
        await trio.sleep(self.delay_s)
        if outcome == "unknown":
            raise KubernetesOutcomeUnknown("the connection broke")
        if outcome == "lost":
            await trio.sleep_forever()

    @asynccontextmanager
    async def watch(self, kind: ObjectKind, name: str) -> AsyncIterator[ObjectVersions]:
        yield self._stream_versions(kind, name)

    async def _stream_versions(
        self, kind: ObjectKind, name: str
    ) -> AsyncIterator[KubernetesObject | None]:
        while True:
            await trio.sleep(self.delay_s)
            if self.is_cut_off:
                raise KubernetesTemporary("no connection")
            change_event = self.server.change_event
            yield self.server.objects_by_key.get((kind, name))
            await change_event.wait()
