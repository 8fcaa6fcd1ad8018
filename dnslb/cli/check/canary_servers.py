"""Compares the name servers with each step of the canary test."""

import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import trio

from dnslb.cli.check.provider_readonly import Level
from dnslb.model.dns.records import RRset, RRsetKey, is_newer_serial
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.verify.dns_query import (
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
    to_serial,
)

QUERY_TIMEOUT_S = 2.0
POLL_BACKOFF = Backoff(initial_s=0.02, max_s=1.0, factor=1.5, jitter=0.0)
_DAY_S = 86400
_OK_RCODES = ("NOERROR", "NXDOMAIN")


@dataclass(slots=True)
class _Observation:
    """One name server's responses since the last write."""

    server: NameServer
    serial_before: int | None = None
    """The zone's serial before the write; None if the server returns no SOA record."""
    serial: int | None = None
    records: Records | None = None
    """The last usable response."""
    sentence: str = "did not respond"
    """A description of the last response, worded to follow the server's name."""
    delay_s: float | None = None
    """When the server returned the change; None if it has not."""

    @property
    def is_serial_unchanged(self) -> bool:
        if self.serial is None or self.serial_before is None:
            return False
        return not is_newer_serial(self.serial, self.serial_before)

    def to_json(self) -> dict[str, Any]:
        return {"server": str(self.server), "seconds": self.delay_s, "sentence": self.sentence}


@dataclass(slots=True, kw_only=True)
class CanaryVerifier:
    """Waits until the name servers return each change of the test record, and reports the result.

    A server that misses one change is not queried again, so it delays the test only once.
    """

    client: DnsQueryClient
    servers: tuple[NameServer, ...]
    zone: str
    key: RRsetKey
    timeout_s: float
    is_transferred: bool
    """Whether secondary servers notice a change only by the zone's serial."""
    clock: Clock
    report: Callable[[Level, str], None]
    stale_servers: tuple[NameServer, ...] = ()
    """The servers that were last seen returning an address that had been removed."""
    _observations: tuple[_Observation, ...] = ()
    _reported_ttls: frozenset[tuple[NameServer, int]] = frozenset()

    async def record_serials(self) -> None:
        """Note each server's serial."""

        async def record_serial(observation: _Observation) -> None:
            observation.serial_before = await self._query_serial(observation.server)

        self._observations = tuple(map(_Observation, self.servers))
        await self._for_each_server(record_serial)
        now_wall = self.clock.now().wall
        if any(abs((obs.serial_before or 0) - now_wall) < _DAY_S for obs in self._observations):
            # A serial that is the Unix time rises once per second. The daemon writes no faster.
            await trio.sleep(1)

    async def verify_published(self, rrset: RRset, start_mono: float) -> list[dict[str, Any]]:
        """Compare the servers with the new test record, and return the results for JSON."""
        lagging_observations = await self._poll(rrset, start_mono, "returned the test record")
        for laggard in lagging_observations:
            self.report(
                "warning",
                f"{laggard.server} did not return the test record within {self.timeout_s:g} s; it "
                f"{laggard.sentence}. Check that it serves the data that dnslb writes. If it is a "
                "secondary, check NOTIFY and zone transfers to it",
            )
        if not self.servers and any(laggard.records for laggard in lagging_observations):
            self.report(
                "error",
                f"no name server returned the test record within {self.timeout_s:g} s "
                "(verify-timeout), so a failover would take longer than that to reach clients",
            )
        return [observation.to_json() for observation in self._observations]

    async def verify_removed(
        self, address: str, rrset: RRset | None, start_mono: float
    ) -> list[dict[str, Any]]:
        """Compare the servers with the test record after ``address`` was removed from it.

        ``rrset`` is what remains, or None if the record was deleted. Returns the results for JSON.
        """
        noun = f"the withdrawn address {address}" if rrset else "the deleted test record"
        for obs in await self._poll(rrset, start_mono, f"dropped {noun}"):
            self.stale_servers += (obs.server,)
            detail = f"{self.timeout_s:g} s after the change, it {obs.sentence}"
            if obs.records is None:
                self.report("warning", f"cannot tell whether {obs.server} dropped {noun}: {detail}")
            elif rrset and address not in obs.records.values:
                self.report("error", f"{obs.server} dropped more than {noun}: {detail}")
            elif peer := self._server_ahead_of(obs):
                self.report(
                    "warning",
                    f"{obs.server} lags behind {peer.server} (serial {obs.serial} instead of "
                    f"{peer.serial}): {detail}. Check NOTIFY and zone transfers to it",
                )
            else:
                self.report(
                    "error",
                    f"{obs.server} did not drop {noun}, so a failover would not reach its "
                    f"clients: {detail}. Check that it replaces its records instead of adding to "
                    "them. If it is a secondary, check the primary's serial, NOTIFY and zone "
                    "transfers",
                )
        return [observation.to_json() for observation in self._observations]

    def _server_ahead_of(self, laggard: _Observation) -> _Observation | None:
        """Return a server that has the change in a newer zone version than ``laggard`` has."""
        for observation in self._observations:
            if observation.delay_s is None or observation.serial is None or laggard.serial is None:
                continue
            if is_newer_serial(observation.serial, laggard.serial):
                return observation
        return None

    async def _poll(self, rrset: RRset | None, start_mono: float, event: str) -> list[_Observation]:
        """Wait until the servers return ``rrset``, report those that do, and return the others."""

        async def poll_server(obs: _Observation) -> None:
            attempt = 0
            with trio.move_on_after(self.timeout_s):
                while not await self._has_change(obs, rrset, start_mono):
                    attempt += 1
                    await trio.sleep(POLL_BACKOFF.delay_s(attempt, 0.0))
            if obs.delay_s is not None:
                self.report("ok", f"{obs.server} {event} after {format_ms(obs.delay_s)}")
                self._warn_on_ttl_mismatch(obs, rrset)

        await self._for_each_server(poll_server)
        updates = [obs for obs in self._observations if obs.delay_s is not None]
        self.servers = tuple(observation.server for observation in updates)
        if self.is_transferred and updates and all(obs.is_serial_unchanged for obs in updates):
            self.is_transferred = False  # One error is enough.
            self.report(
                "error",
                f"the serial of {self.zone} did not increase with this change (it is "
                f"{updates[0].serial} at {updates[0].server}), so secondary servers would not get "
                "a failover; make the primary increase it with every change",
            )
        return [observation for observation in self._observations if observation.delay_s is None]

    async def _has_change(
        self, observation: _Observation, rrset: RRset | None, start_mono: float
    ) -> bool:
        """Query a server once; return whether it has the change, and any new serial it needs."""
        if observation.delay_s is None:
            question = Question(*self.key)
            response = await self.client.query(observation.server, question, QUERY_TIMEOUT_S)
            observation.sentence = str(response)
            if isinstance(response, QueryFailure) and not rrset and response.rcode in _OK_RCODES:
                # dnsmasq responds authoritatively only while it has a record for the name.
                response = Records()
                observation.sentence = "no longer has the name"
            if isinstance(response, Records):
                observation.records = response
                if await self._is_expected(observation.server, response, rrset):
                    observation.delay_s = self.clock.now().mono - start_mono
        if observation.serial_before is not None:
            observation.serial = await self._query_serial(observation.server)
        # A server's cache may keep the SOA record for longer than the addresses.
        return observation.delay_s is not None and not (
            self.is_transferred and observation.is_serial_unchanged
        )

    async def _is_expected(self, server: NameServer, records: Records, rrset: RRset | None) -> bool:
        if rrset is not None or not records.values:
            return set(records.values) == set(rrset.values if rrset else ())
        # A wildcard answers for the deleted name, just as for any other unused name beside it.
        random_name = f"{secrets.token_hex(8)}.{self.key.name.partition('.')[2]}"
        response = await self.client.query(server, Question(random_name, "A"), QUERY_TIMEOUT_S)
        return isinstance(response, Records) and set(response.values) == set(records.values)

    def _warn_on_ttl_mismatch(self, obs: _Observation, rrset: RRset | None) -> None:
        if rrset is None or obs.records is None or obs.records.ttl == rrset.ttl:
            return
        if (obs.server, obs.records.ttl) not in self._reported_ttls:
            self._reported_ttls |= {(obs.server, obs.records.ttl)}
            self.report(
                "warning",
                f"{obs.server} serves the test record with a TTL of {obs.records.ttl} s, but the "
                f"provider reports {rrset.ttl} s. Clients use the served TTL, so check that it "
                "equals your ttl setting",
            )

    async def _query_serial(self, server: NameServer) -> int | None:
        question = Question(self.zone, "SOA")
        response = await self.client.exchange(server, question, QUERY_TIMEOUT_S)
        serial = response if isinstance(response, QueryFailure) else to_serial(question, response)
        return None if isinstance(serial, QueryFailure) else serial

    async def _for_each_server(self, query: Callable[[_Observation], Awaitable[None]]) -> None:
        async with trio.open_nursery() as nursery:
            for observation in self._observations:
                nursery.start_soon(query, observation)


def format_ms(seconds: float) -> str:
    """Format a duration in milliseconds, or in seconds if it is long."""
    return f"{seconds * 1000:.0f} ms" if seconds < 10 else f"{seconds:.0f} s"
