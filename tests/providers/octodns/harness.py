"""The octoDNS bridge on the JSON-file test provider, and a worker pass without a process."""

import contextlib
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Self

import trio

from dnslb.errors import DnslbError
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, WriteReceipt
from dnslb.model.election.lease import FencingToken
from dnslb.ports import PreparedWrite
from dnslb.providers.common.generic_provider import ServiceFence, ServiceProvider
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneSnapshot
from dnslb.providers.octodns import worker_protocol
from dnslb.providers.octodns.class_loader import (
    ProviderClassError,
    SecretScrubber,
    failure_from_error,
)
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.octodns.worker import TaskExecutor
from dnslb.providers.octodns.worker_pool import Worker, to_provider_error
from dnslb.providers.octodns.worker_protocol import ProviderSpec, Task, TaskResult
from dnslb.providers.octodns.write_behaviour import WriteBehaviour
from tests.doubles.octodns_shelf import NAME, Zone, change_zone, read_zone

ZONE = "example.org"
TOKEN = FencingToken("tests", 1, 1, "nonce")
MARKER_TEXT = "dnslb owner=tests epoch=1 term=1 nonce=nonce"
SECRET = "geheim-und-lang-genug"
WWW_KEY = RRsetKey("www.example.org", "A")
API_RRSET_KEY = RRsetKey("api.example.org", "A")
NEW_NAME_KEY = RRsetKey("new.example.org", "A")


def initial_zone() -> Zone:
    return {
        "": {"NS": [3600, ["ns1.example.org."]]},
        "_dnslb": {"TXT": [300, [MARKER_TEXT]]},
        "www": {"A": [60, ["192.0.2.1", "192.0.2.2"]], "TXT": [60, ["not ours"]]},
        "api": {"A": [300, ["192.0.2.9"]]},
        "alias": {"CNAME": [60, ["elsewhere.example.net."]]},
    }


def make_rrset(key: RRsetKey, *values: str, ttl: int = 60) -> RRset:
    return RRset(key, ttl, values)


OLD_RRSET = make_rrset(WWW_KEY, "192.0.2.1", "192.0.2.2")
NEW_RRSET = make_rrset(WWW_KEY, "192.0.2.1")


class OctodnsHarness:
    """A provider whose initial records are ``zone``. Further keywords are the class's settings."""

    def __init__(self, directory: Path, zone: Zone | None = None, **settings: Any) -> None:
        self.path = directory / "zone.json"
        self.path.write_text(json.dumps(initial_zone() if zone is None else zone))
        self.settings = {"path": str(self.path), **settings}

    def provider(
        self, *, accepted_behaviour: WriteBehaviour = "zone", **options: Any
    ) -> OctodnsProvider:
        return OctodnsProvider(
            NAME, self.settings, TOKEN.owner_id, accepted_behaviour=accepted_behaviour, **options
        )

    def make_in_process_provider(
        self, *, uses_marker: bool = True, **hooks_by_name: Callable[[], object]
    ) -> ServiceProvider:
        """A provider whose class runs in this process. ``hooks_by_name``: see `InProcessJob`."""
        return run_in_process(self.provider(uses_marker=uses_marker), **hooks_by_name)

    def read_snapshot(self, *names: str, zone: str = ZONE) -> ZoneSnapshot:
        return trio.run(self.make_in_process_provider().read_snapshot, zone, names)

    def write(
        self,
        *changes: tuple[RRset | None, RRset | None],
        uses_marker: bool = True,
        before_read: Callable[[], object] = lambda: None,
        **hooks_by_name: Callable[[], object],
    ) -> WriteReceipt:
        """Write a change. ``before_read`` is called after the write was prepared."""
        zone_plan = plan(*(make_change(old_rrset, new_rrset) for old_rrset, new_rrset in changes))

        async def prepare_and_send() -> WriteReceipt:
            prepared_write = await self.make_in_process_provider(
                uses_marker=uses_marker, **hooks_by_name
            ).prepare(zone_plan, TOKEN)
            before_read()
            return await prepared_write.send()

        return trio.run(prepare_and_send)

    def fence(self, do: Callable[[ServiceFence], Any]) -> Any:
        """Run the operation ``do`` on the fence."""
        fence = self.make_in_process_provider().fence
        assert fence is not None

        async def run_operation() -> Any:
            return await do(fence)

        return trio.run(run_operation)

    def change_rrset_externally(self, name: str, rtype: str, rrset: list[Any] | None) -> None:
        change_zone(self.path, name, rtype, rrset)

    @property
    def zone(self) -> Zone:
        return read_zone(self.path)

    @property
    def calls(self) -> list[str]:
        calls_file = self.path.with_suffix(".calls")
        return calls_file.read_text().splitlines() if calls_file.exists() else []


class InProcessJob:
    """A worker's tasks in this process. ``before_write``: what happens before the class writes."""

    def __init__(
        self, provider: ProviderSpec, *, before_write: Callable[[], object] = lambda: None
    ) -> None:
        self._provider = provider
        self._executor: TaskExecutor | None = None
        self._before_write = before_write

    async def run_task(
        self, task: Task, expected: type[TaskResult], *_: object, **__: object
    ) -> TaskResult:
        await trio.lowlevel.checkpoint()
        if isinstance(task, worker_protocol.ApplyPlanTask):
            self._before_write()
        scrubber = SecretScrubber((), {})
        try:
            self._executor = self._executor or TaskExecutor(self._provider)
            result = self._executor.run(task)
        except ProviderClassError as error:
            raise to_provider_error(error.failure, scrubber) from error
        except DnslbError as error:
            raise to_provider_error(failure_from_error(error), scrubber) from error
        assert isinstance(result, expected)
        return result

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def start(self) -> None:
        """Do nothing, because there is no process."""

    async def aclose(self) -> None:
        """Do nothing, because there is no process."""


def run_in_process(provider: OctodnsProvider, **hooks_by_name: Any) -> OctodnsProvider:
    """Have ``provider`` run its class in this process. ``hooks_by_name``: see `InProcessJob`."""
    pool: Any = provider.service.worker_pool
    pool.new_job = lambda: InProcessJob(pool.provider, **hooks_by_name)
    return provider


def make_change(old_rrset: RRset | None, new_rrset: RRset | None) -> RRsetChange:
    key = (old_rrset or new_rrset or NEW_RRSET).key
    return RRsetChange(key, old_rrset, new_rrset, "a test", "health", "a test empties it")


def plan(*changes: RRsetChange) -> Plan:
    return Plan(ZONE, changes, TOKEN.term)


FAILOVER_PLAN = plan(make_change(OLD_RRSET, NEW_RRSET))
FAILOVER_EDIT = RRsetEdit(
    WWW_KEY,
    tuple(ServiceRecord(WWW_KEY.name, "A", OLD_RRSET.ttl, value) for value in OLD_RRSET.values),
    NEW_RRSET.ttl,
    NEW_RRSET.values,
)


@contextlib.asynccontextmanager
async def prepared_write(harness: OctodnsHarness) -> AsyncIterator[PreparedWrite]:
    write = await harness.provider(secrets=[SECRET]).prepare(FAILOVER_PLAN, TOKEN)
    try:
        yield write
    finally:
        await write.aclose()


def worker_of(write: Any) -> Worker:
    """Return the worker of a prepared write."""
    worker: Worker = write.session._session._job._worker
    return worker


def has_exited(process: trio.Process) -> bool:
    return process.returncode is not None and not Path(f"/proc/{process.pid}").exists()
