"""Runs electors on one in-memory Lease, and records their calls to the daemon."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from dnslb.election.kubernetes.api_codec import KubernetesObjectApi, ObjectKind
from dnslb.election.kubernetes.elector import ElectorContext, KubernetesElector, LeaseIdentity
from dnslb.election.kubernetes.lease import LeaseElection, LeaseTiming
from dnslb.errors import StoreError
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.net.clock import Clock
from tests.election.kubernetes.memory_api import InMemoryApiClient, InMemoryApiServer
from tests.fake_clock import FakeClock

LEASE_TIMING = LeaseTiming(15, 10.0, 2.0)
EPOCH = 1_767_225_600


class FakeTermStore:
    def __init__(self) -> None:
        self.claims: list[tuple[str, int, str]] = []
        self.ended_term_count = 0
        self.is_broken = False
        self.delay_s = 0.001

    async def begin_term(self, lease_uid: str, term: int, nonce: str) -> int:
        await trio.sleep(self.delay_s)
        if self.is_broken:
            raise StoreError("the ConfigMap dns/dnslb cannot be read")
        self.claims.append((lease_uid, term, nonce))
        uid_suffix = lease_uid.removeprefix("uid-")
        return EPOCH + (int(uid_suffix) if uid_suffix.isdigit() else 0)

    def end_term(self) -> None:
        self.ended_term_count += 1


class FakeWorkers:
    def __init__(self) -> None:
        self.quiesced_tokens: list[FencingToken] = []
        self.quiesce_delay_s = 0.0
        self.blocked_token: FencingToken | None = None

    async def quiesce(self, token: FencingToken) -> None:
        self.blocked_token = token
        await trio.sleep(self.quiesce_delay_s)
        self.quiesced_tokens.append(token)

    def resume(self, token: FencingToken) -> None:
        self.blocked_token = None


class AlertRecorder:
    def __init__(self) -> None:
        self.active_alerts_by_kind: dict[str, tuple[str, str]] = {}
        self.next_steps_by_kind: dict[str, str] = {}
        self.raised_kinds: list[str] = []

    def put(
        self, severity: str, kind: str, subject: str, sentence: str, next_step: str, facts=None
    ) -> None:
        self.active_alerts_by_kind[kind] = (severity, sentence)
        self.next_steps_by_kind[kind] = next_step
        self.raised_kinds.append(kind)

    def clear(self, kind: str, subject: str | None = None) -> None:
        self.active_alerts_by_kind.pop(kind, None)


class Member:
    """One instance. ``lease`` is the lease that it has announced."""

    def __init__(
        self,
        api_server: InMemoryApiServer,
        name: str,
        seed: int = 0,
        *,
        timing: LeaseTiming = LEASE_TIMING,
        clock: Clock | None = None,
    ) -> None:
        self.name = name
        self.api_client = InMemoryApiClient(api_server)
        self.term_store, self.workers, self.alerts = FakeTermStore(), FakeWorkers(), AlertRecorder()
        self.fake_clock = FakeClock()
        self.clock = clock or self.fake_clock
        self.log_lines: list[str] = []
        self.error_count = 0
        self.lease: Lease | None = None
        self.lease_lost_event, self.publish_event = trio.Event(), trio.Event()
        self.published_leases: list[Lease | None] = []
        self.place = LeaseIdentity("dns", "dnslb", name, "example", f"n{seed}")
        rng = random.Random(f"{name} {seed}")
        self.election = LeaseElection(self.place.holder, timing, rng.random)
        self.use_objects(self.api_client)
        self.cancel_scope = trio.CancelScope()

    def use_objects(self, objects: KubernetesObjectApi) -> None:
        """Use these objects instead of the in-memory server. Call this before `run`."""
        context = ElectorContext(
            objects, self.term_store, self.workers, self._log_event, self.alerts, self._count_error
        )
        self.elector = KubernetesElector(self.place, self.election, context, self.clock)

    def _log_event(self, kind: str, message: str, **fields: object) -> None:
        self.log_lines.append(f"{kind}: {message}")

    def _count_error(self) -> None:
        self.error_count += 1

    def publish(self, lease: Lease | None) -> None:
        self.lease = lease
        if lease is None:
            self.lease_lost_event.set()
            self.lease_lost_event = trio.Event()
        self.publish_event.set()
        self.publish_event = trio.Event()
        self.published_leases.append(lease)

    async def run(self) -> None:
        with self.cancel_scope:
            await self.elector.run(self.publish)

    def kill(self) -> None:
        self.cancel_scope.cancel()
        self.lease = None

    async def wait_for_lease_update(self) -> None:
        """Wait until a lease is gained, extended or lost."""
        await self.publish_event.wait()

    async def wait_for_lease_loss(self) -> None:
        await self.lease_lost_event.wait()

    def holds_lease(self) -> bool:
        return self.lease is not None and self.lease.is_valid_at(self.clock.now().boot)


def lease_spec(api_server: InMemoryApiServer) -> dict[str, object]:
    return dict(api_server.objects_by_key[ObjectKind.LEASE, "dnslb"].payload)


async def wait_holder(*members: Member, timeout_s: float) -> Member:
    """Return the first of these instances that may write, and assert that there are never two."""
    with trio.fail_after(timeout_s):
        while True:
            holders = [member for member in members if member.holds_lease()]
            assert len(holders) < 2, "two may write at once"
            if holders:
                return holders[0]
            await trio.sleep(0.01)


@asynccontextmanager
async def running_members(*members: Member) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(member.run)
        yield
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def running_holder(api_server: InMemoryApiServer) -> AsyncIterator[Member]:
    """Run a single instance, and provide it as soon as it may write."""
    member = Member(api_server, "a")
    async with running_members(member):
        await wait_holder(member, timeout_s=16)
        yield member
