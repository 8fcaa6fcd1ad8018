"""Follows the sources of ``[discover]`` tables."""

from collections.abc import Callable, Sequence

import trio

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.file_sd.target_file import NameParser, TargetFile
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.kubernetes.declaring_objects import (
    DecodedObject,
    declarations,
    parse_object,
    parse_parent,
)
from dnslb.discovery.kubernetes.gateway_api import Parent, Parents
from dnslb.discovery.kubernetes.source_url import ALL_NAMESPACES, K8S, ResourceType, parse_url
from dnslb.discovery.kubernetes.watch import ObjectWatch
from dnslb.errors import InvalidValue
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector

POLL_INTERVAL_S = 1.0
_JSON_POLL_INTERVAL_S = 0.5
"""The interval for a JSON file, which is invalid until its writer has finished."""


class KubernetesNameSource:
    """The Ingresses of a source, or its HTTPRoutes and the Gateways of the whole cluster.

    Gateways are usually in another namespace than their routes, and lack their labels. Watching
    only the namespaces that routes refer to would let one team's route cause a 403 for all.

    ListenerSets are watched only once a route refers to one. If they cannot be read, only such
    routes are affected, so that the permission for them is optional.
    """

    def __init__(
        self, source_key: str, kubeconfigs: KubeconfigSelector, on_change: Callable[[], None]
    ) -> None:
        source = parse_url(source_key)

        def watch_parents(resource: ResourceType) -> ObjectWatch[Parent]:
            parents = source._replace(resource=resource, namespace=ALL_NAMESPACES, selector="")
            return ObjectWatch(parents, kubeconfigs, parse_parent, source_key, on_change)

        self._declarers = ObjectWatch(source, kubeconfigs, parse_object, source_key, on_change)
        self.send_request = self._declarers.request
        self._gateways = watch_parents("gateways") if source.resource == "httproutes" else None
        self._listener_sets = watch_parents("listenersets")
        self._sets_requested = trio.Event()
        self._needs_sets = False
        self._parents = Parents({})
        # What each object declared with `_parents`, by its key.
        self._cache: dict[str, tuple[DecodedObject, tuple[DeclaringObject, ...]]] = {}

    @property
    def problem(self) -> SourceProblem | None:
        """The reason why `read_objects` returned None, or why ListenerSets' routes are unknown."""
        sets_failure = self._listener_sets.failure if self._needs_sets else None
        gateways_failure = self._gateways.failure if self._gateways else None
        return self._declarers.failure or gateways_failure or sets_failure

    @property
    def is_waiting(self) -> bool:
        """Whether the last `read_objects` lacked ListenerSets that are still being listed."""
        sets = self._listener_sets
        return self._needs_sets and self._parents.listener_sets is None and sets.failure is None

    def read_objects(self) -> Sequence[DeclaringObject] | None:
        """Return the source's declaring objects, or None unless they are fully read and current."""
        declarers = self._declarers.current_objects
        gateways = self._gateways.current_objects if self._gateways else {}
        if declarers is None or gateways is None:
            return None
        sets = self._listener_sets.current_objects
        is_denied = sets is None and self._listener_sets.is_denied
        parents = Parents(dict(gateways), None if sets is None else dict(sets), is_denied)
        old_cache = self._cache if parents == self._parents else {}
        self._parents = parents
        self._cache = {}
        for key, obj in declarers.items():
            entry = old_cache.get(key)
            if entry is None or entry[0] is not obj:
                entry = (obj, tuple(declarations(obj, parents)))
            self._cache[key] = entry
        self._needs_sets = self._has_route_of_listener_set()
        if self._needs_sets:
            self._sets_requested.set()
        return [part for _, parts in self._cache.values() for part in parts]

    def _has_route_of_listener_set(self) -> bool:
        routes = (self._declarers.objects or {}) if self._gateways else {}
        return any(route.needs_listener_sets for route in routes.values())

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._declarers.run)
            if self._gateways:
                nursery.start_soon(self._gateways.run)
            await self._sets_requested.wait()
            await self._listener_sets.run()

    async def read_once(self) -> None:
        await self._declarers.read_once()
        if self._gateways and self.problem is None:
            await self._gateways.read_once()
        if self.problem is None and self._has_route_of_listener_set():
            await self._listener_sets.read_once()


class FileNameSource:
    """The groups of a targets file that have the label ``name``."""

    is_waiting = False

    def __init__(self, path: str, on_change: Callable[[], None]) -> None:
        is_json = path.endswith(".json")
        self._file = TargetFile(path, NameParser(), detects_truncation=is_json)
        self._poll_interval_s = _JSON_POLL_INTERVAL_S if is_json else POLL_INTERVAL_S
        self._on_change = on_change
        self._objects: Sequence[DeclaringObject] | None = None
        # Why `_objects` is None, or else a flaw that does not prevent their use.
        self.problem: SourceProblem | None = None

    def read_objects(self) -> Sequence[DeclaringObject] | None:
        return self._objects

    async def run(self) -> None:
        while True:
            await self._poll()
            await trio.sleep(self._poll_interval_s)

    async def read_once(self) -> None:
        while self._objects is None and self.problem is None:
            await self._poll()

    async def _poll(self) -> None:
        try:
            objects = await self._file.poll_entries()
            problem = self._file.warning
        except InvalidValue as error:
            objects = None
            problem = SourceProblem(str(error), self._file.advice)
        if (objects, problem) != (self._objects, self.problem):
            self._objects = objects
            self.problem = problem
            self._on_change()


type NameSource = KubernetesNameSource | FileNameSource


def open_source(
    source_key: str, kubeconfigs: KubeconfigSelector, on_change: Callable[[], None]
) -> NameSource:
    if source_key.startswith(K8S):
        return KubernetesNameSource(source_key, kubeconfigs, on_change)
    return FileNameSource(source_key, on_change)
