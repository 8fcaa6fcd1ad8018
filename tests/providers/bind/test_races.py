"""A writer that pauses between plan and write changes nothing after another has taken the marker.

The runs are seeded, and use a real BIND.
"""

import math
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

import dns.update
import pytest
import trio

from dnslb.errors import FenceLost, ProviderRefusal
from dnslb.model.dns.records import Plan, RRset, RRsetKey, ZoneReading
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.providers.bind import connections
from dnslb.providers.bind.provider import PreparedUpdate, Rfc2136Provider
from tests.providers.bind.harness import (
    ZONE,
    address_rrset,
    edit_zone,
    fence_of,
    make_plan,
    open_provider,
    read_records,
)
from tests.system.servers.named import Named, NamedZone, StartNamed

NAMES = tuple(f"n{i}.{ZONE}" for i in range(6))
type PausePoint = Literal["planned", "prepared", "sending"]
type RivalKind = Literal["successor", "next epoch", "stranger", "reset"]


@dataclass
class RaceScenario:
    """One run, determined by the random numbers from ``rng``."""

    rng: random.Random
    server: Named
    old_leader: Rfc2136Provider
    new_leader: Rfc2136Provider
    foreign_owner: Rfc2136Provider
    token: FencingToken

    async def execute(self) -> FencingToken | None:
        """The token that is held in the end; None when the marker was removed."""
        pause_point: PausePoint = self.rng.choice(["planned", "prepared", "prepared", "sending"])
        rival_kind: RivalKind = self.rng.choice(
            ["successor", "successor", "next epoch", "stranger", "reset"]
        )
        reading = await self.old_leader.read(ZONE, frozenset(NAMES))
        stale_plan = self.random_plan(reading)
        if pause_point == "sending":
            return await self.race_write_and_takeover(stale_plan)
        prepared_write = (
            await self.old_leader.prepare(stale_plan, self.token)
            if pause_point == "prepared"
            else None
        )
        stored_token = await self.replace_leader(rival_kind)
        await self.edit_zone_randomly(reading, stale_plan)
        records_before, serial = await read_records(self.server), self.server.serial(ZONE)
        error_type = ProviderRefusal if rival_kind == "stranger" else FenceLost
        with pytest.raises(error_type):
            await self.resume_stale_write(stale_plan, prepared_write)
        assert await read_records(self.server) == records_before
        assert self.server.serial(ZONE) == serial
        return stored_token

    async def resume_stale_write(
        self, stale_plan: Plan, prepared_write: PreparedUpdate | None
    ) -> None:
        prepared_write = prepared_write or await self.old_leader.prepare(stale_plan, self.token)
        try:
            await prepared_write.send()
        finally:
            await prepared_write.aclose()

    async def race_write_and_takeover(self, stale_plan: Plan) -> FencingToken:
        """Write and take over at the same instant.

        The write is applied only if it comes first, and what the new holder reads does not change
        afterwards.
        """
        prepared_write = await self.old_leader.prepare(stale_plan, self.token)
        new_token, was_written = self.successor_token, False

        async def send() -> None:
            nonlocal was_written
            try:
                await prepared_write.send()
                was_written = True
            except FenceLost:
                pass

        async def take_and_read() -> ZoneReading:
            await fence_of(self.new_leader).take(ZONE, new_token)
            return await self.new_leader.read(ZONE, frozenset(NAMES))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            for _ in range(self.rng.randrange(4)):
                await trio.lowlevel.checkpoint()
            reading = await take_and_read()
        await prepared_write.aclose()
        assert await self.new_leader.read(ZONE, frozenset(NAMES)) == reading
        for planned_change in stale_plan.changes:
            current_rrset = reading.rrsets.get(planned_change.key)
            assert current_rrset == (planned_change.after if was_written else planned_change.before)
        return new_token

    async def replace_leader(self, rival_kind: RivalKind) -> FencingToken | None:
        new_token = self.successor_token
        if rival_kind == "reset":
            await fence_of(self.new_leader).reset(ZONE)
            return None
        if rival_kind == "stranger":
            new_token = new_token._replace(owner_id="x")
            await fence_of(self.foreign_owner).take(
                ZONE, new_token, Takeover(previous_owner="tests")
            )
            return new_token
        if rival_kind == "next epoch":
            new_token = new_token._replace(epoch=new_token.epoch + 1, term=0)
        await fence_of(self.new_leader).take(ZONE, new_token)
        return new_token

    @property
    def successor_token(self) -> FencingToken:
        token = self.token
        return token._replace(term=token.term + 1, nonce=f"{self.rng.getrandbits(32):08x}")

    async def edit_zone_randomly(self, reading: ZoneReading, stale_plan: Plan) -> None:
        """The new holder may write before the old one resumes: the same, something else, or what
        makes the old one's RRset prerequisites true or false."""
        for planned_change in stale_plan.changes:
            edit_kind = self.rng.choice(["leave", "leave", "their plan", "other"])
            if edit_kind != "leave":
                rrset = (
                    planned_change.after
                    if edit_kind == "their plan"
                    else self.random_rrset(planned_change.key)
                )
                await edit_zone(self.server, make_rrset_edit(planned_change.key, rrset))

    def random_plan(self, reading: ZoneReading) -> Plan:
        names = self.rng.sample(NAMES, self.rng.randint(1, len(NAMES)))
        keys = [RRsetKey(name, self.rng.choice(["A", "AAAA"])) for name in names]
        desired_by_key = {key: self.random_rrset(key) for key in keys}
        unchanged_keys = {key for key in keys if reading.rrsets.get(key) == desired_by_key[key]}
        deleted_keys = tuple(k for k in keys if k in reading.rrsets and self.rng.random() < 0.2)
        new_rrsets = [
            rrset
            for key, rrset in desired_by_key.items()
            if key not in deleted_keys and key not in unchanged_keys
        ]
        if not new_rrsets and not deleted_keys:
            return self.random_plan(reading)
        return make_plan(reading, *new_rrsets, deleted_keys=deleted_keys)

    def random_rrset(self, key: RRsetKey) -> RRset:
        prefix = "192.0.2." if key.rtype == "A" else "2001:db8::"
        host_numbers = self.rng.sample(range(1, 10), self.rng.randint(1, 4))
        return address_rrset(key.name, *(f"{prefix}{number}" for number in host_numbers))


def make_rrset_edit(
    key: RRsetKey, rrset: RRset | None
) -> Callable[[dns.update.UpdateMessage], None]:
    def edit(update: dns.update.UpdateMessage) -> None:
        update.delete(f"{key.name}.", key.rtype)
        if rrset is not None:
            update.add(f"{key.name}.", rrset.ttl, key.rtype, *rrset.values)

    return edit


@pytest.mark.slow
@pytest.mark.parametrize("skips_dry_run", [False, True], ids=["rehearsed", "hurried"])
@pytest.mark.parametrize(
    "run_count",
    [20, pytest.param(300, marks=pytest.mark.long), pytest.param(1000, marks=pytest.mark.soak)],
)
async def test_a_deposed_writer_changes_nothing(
    start_named: StartNamed, run_count: int, skips_dry_run: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "ASSUME_ALIVE_S", math.inf if skips_dry_run else 0.0)
    server = start_named(NamedZone(ZONE, "n0 A 192.0.2.1\nn1 AAAA 2001:db8::1\n"))
    token = FencingToken("tests", 1, 1, "first")
    async with (
        open_provider(server) as old_leader,
        open_provider(server) as new_leader,
        open_provider(server, owner_id="x") as foreign_owner,
    ):
        for seed in range(run_count):
            await fence_of(old_leader).reset(ZONE)
            await fence_of(old_leader).take(ZONE, token)
            scenario = RaceScenario(
                random.Random(seed), server, old_leader, new_leader, foreign_owner, token
            )
            try:
                assert await scenario.execute() == await fence_of(new_leader).read(ZONE)
            except BaseException as e:
                e.add_note(f"in the run of seed {seed}")
                raise
            token = token._replace(term=token.term + 1)
