"""Follows the sources of ``[discover]`` tables, and the host names that they list as targets."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

import trio

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.file_sd.target_file import TargetFile, parse_names
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.kubernetes.declaring_objects import declarations, parse_object
from dnslb.discovery.kubernetes.source_url import ALL_NAMESPACES, K8S, parse_url
from dnslb.discovery.kubernetes.watch import ObjectWatch
from dnslb.errors import InvalidValue
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import RecordTracker, Resolver
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector

POLL_INTERVAL_S = 1.0
_JSON_POLL_INTERVAL_S = 0.5
"""The interval for a JSON file, which is invalid until its writer has finished."""


class KubernetesNameSource:
    """The Ingresses of a source, or its HTTPRoutes and the Gateways of the whole cluster.

    Gateways are usually in another namespace than their routes, and lack their labels. Watching
    only the namespaces that routes refer to would let one team's route cause a 403 for all.
    """

    def __init__(
        self, source_key: str, kubeconfigs: KubeconfigSelector, on_change: Callable[[], None]
    ) -> None:
        sources = [source := parse_url(source_key)]
        if source.resource == "httproutes":
            sources += [source._replace(resource="gateways", namespace=ALL_NAMESPACES, selector="")]
        self._watches = [
            ObjectWatch(s, kubeconfigs, parse_object, source_key, on_change) for s in sources
        ]

    @property
    def problem(self) -> SourceProblem | None:
        return next((watch.failure for watch in self._watches if watch.failure), None)

    @property
    def objects(self) -> Sequence[DeclaringObject] | None:
        """The source's declaring objects, or None unless it is fully read and up to date."""
        declarers, gateways = self._watches[0].current_objects, self._watches[-1].current_objects
        if declarers is None or gateways is None:
            return None
        return tuple(declarations(declarers, gateways))

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for watch in self._watches:
                nursery.start_soon(watch.run)

    async def read_once(self) -> None:
        for watch in self._watches:
            if self.problem is None:
                await watch.read_once()


class FileNameSource:
    """The groups of a targets file that have the label ``name``."""

    def __init__(self, path: str, on_change: Callable[[], None]) -> None:
        is_json = path.endswith(".json")
        self._file = TargetFile(path, parse_names, detects_truncation=is_json)
        self._poll_interval_s = _JSON_POLL_INTERVAL_S if is_json else POLL_INTERVAL_S
        self._on_change = on_change
        self.objects: Sequence[DeclaringObject] | None = None
        # Why `objects` is None, or else a flaw that does not prevent their use.
        self.problem: SourceProblem | None = None

    async def run(self) -> None:
        while True:
            await self._poll()
            await trio.sleep(self._poll_interval_s)

    async def read_once(self) -> None:
        while self.objects is None and self.problem is None:
            await self._poll()

    async def _poll(self) -> None:
        try:
            objects = await self._file.poll_entries()
            problem = self._file.warning
        except InvalidValue as error:
            objects, problem = None, SourceProblem(str(error), self._file.advice)
        if (objects, problem) != (self.objects, self.problem):
            self.objects, self.problem = objects, problem
            self._on_change()


NameSource = KubernetesNameSource | FileNameSource


def open_source(
    source_key: str, kubeconfigs: KubeconfigSelector, on_change: Callable[[], None]
) -> NameSource:
    if source_key.startswith(K8S):
        return KubernetesNameSource(source_key, kubeconfigs, on_change)
    return FileNameSource(source_key, on_change)


class HostLookup:
    """The addresses of a host name, kept up to date by `run`, so that nothing waits for DNS.

    ``known_hosts`` are its stored addresses, which stay if the first lookup fails.
    """

    def __init__(
        self,
        resolver: Callable[[], Resolver],
        clock: Clock,
        limiter: trio.CapacityLimiter,
        on_change: Callable[[], None],
        name: str,
        known_hosts: Iterable[str],
    ) -> None:
        self._tracker = RecordTracker(partial(resolver().find_addresses, name), known_hosts, clock)
        self._clock, self._limiter, self._on_change = clock, limiter, on_change
        self.addresses = sorted(self._tracker.known_records)
        # The problem with the latest lookup, or ""; None before the first one has ended.
        self.problem: str | None = None

    async def run(self) -> None:
        while True:
            await self.read_once()
            await trio.sleep(max(self._tracker.due_mono - self._clock.now().mono, POLL_INTERVAL_S))

    async def read_once(self) -> None:
        async with self._limiter:
            lookup_result = sorted(await self._tracker.poll_records()), self._tracker.problem
        if lookup_result != (self.addresses, self.problem):
            self.addresses, self.problem = lookup_result
            self._on_change()
