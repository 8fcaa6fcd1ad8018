"""The ``--canary`` test: writes a test record, reads it back, queries the name servers, and deletes
it.

Each step is timed. The test is safe to run beside the daemon: it reuses the zone's ownership
marker, and creates one only if there is none. It writes only to a name without records, and removes
only what it wrote, even when interrupted. Anything that it cannot remove is reported.
"""

from __future__ import annotations

import secrets
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import trio

from dnslb.cli.check.provider_readonly import Level, ProviderFinding, ReportFinding
from dnslb.config.config import Config
from dnslb.daemon import factory
from dnslb.daemon.publish.provider_with_hooks import ProviderBundle
from dnslb.errors import DnslbError, FenceLost, ProviderConflict, ProviderError, ProviderRefusal
from dnslb.model.dns.records import Change, Plan, RRset, RRsetKey
from dnslb.model.election.lease import NOBODYS_EPOCH, FencingToken
from dnslb.model.names import MARKER_LABEL, plain_name
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.verify.dns_query import DnsQueryClient, NameServer, Question, Records
from dnslb.verify.servers import NameServersUnknown

ADDRESS, ANOTHER = "192.0.2.1", "192.0.2.2"
"""Documentation addresses (RFC 5737), which reach no host.

`ANOTHER` is only written with a wrong fencing token, and so should never appear in DNS.
"""
TTL_S, TTL_S_USUAL = 1, 60
"""The TTL to try first, and the fallback if the provider rejects it."""
READABLE_S_MAX = 60.0
ANSWER_S_MAX = 2.0
CLEAN_S_MAX = 90.0
CLOSE_S_MAX = 1.0
SETTLE_S = 1.0
"""The minimum time to wait for a write with an unknown outcome to take effect."""
_POLL_BACKOFF = Backoff(first_s=0.02, max_s=1.0, factor=1.5, jitter=0.0)
_AGAIN = Backoff(first_s=0.5, max_s=10.0, jitter=0.0)


class CanaryTest:
    """One test write of a temporary record (the canary) to one DNS provider.

    `run` obtains a fencing token, creates the record, measures how fast it propagates, and always
    cleans up. After any write the record is assumed to exist until it is known to be gone, so
    cleanup also covers writes with an unknown outcome.
    """

    def __init__(
        self,
        config: Config,
        publication: ProviderBundle,
        clock: Clock,
        name: str,
        tell: ReportFinding,
    ) -> None:
        self._config = config
        self._publication = publication
        self._provider = publication.provider
        self._clock = clock
        self._name = name
        self._key = RRsetKey(name, "A")
        self._zone = ""
        self._report_finding = tell
        self._token = FencingToken(config.owner_id or "", NOBODYS_EPOCH, 0, secrets.token_hex(8))
        # The ownership marker that this test created and must remove, if any.
        self._created_marker: FencingToken | None = None
        # Whether the test record may exist.
        self._record_may_exist = False
        # Whether the outcome of the last write is unknown.
        self._is_outcome_unknown = False
        # Whether the TXT record of the condition probe may exist.
        self._txt_may_exist = False
        self._is_zone_served = False
        # The provider's notices that were reported; creating and deleting can yield the same one.
        self._notices: set[str] = set()
        self._cleanup_error = "it was interrupted"
        self._work_scope = trio.CancelScope()
        self._cleanup_scope = trio.CancelScope(shield=True)
        # The results for the JSON output; times are in seconds.
        self.measured: dict[str, Any] = {"name": name, "left": None}

    async def run(self) -> None:
        """Run the test, and clean up. Raises `DnslbError` if the name cannot be used as a canary.

        Once writing has begun, failures are reported as findings instead.
        """
        self._zone = await self._find_zone()
        async with trio.open_nursery() as nursery:
            await nursery.start(self._handle_signals)
            try:
                with self._work_scope:
                    await self._take_token()
                    await self._measure(nursery)
            except DnslbError as error:
                self._report("error", str(error))
            finally:
                self._cleanup_scope.deadline = self._mono() + CLEAN_S_MAX
                with self._cleanup_scope:
                    await self._clean()
                self._report_cleanup()
            nursery.cancel_scope.cancel()
        if self._work_scope.cancelled_caught:
            self._report("error", "the canary test was interrupted before it finished")

    async def _handle_signals(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Handle SIGINT and SIGTERM.

        The first signal cancels the test and starts the cleanup, and a second cancels the cleanup.
        """
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            task_status.started()
            async for _ in signals:
                (
                    self._cleanup_scope if self._work_scope.cancel_called else self._work_scope
                ).cancel()

    # ------------------------------------------------------------------------------ beforehand

    async def _find_zone(self) -> str:
        name, config = self._name, self._config
        if config.dry_run:
            raise DnslbError(
                "--canary writes a test record, so it cannot be combined with --dry-run"
            )
        if name in {plain_name(lb.name) for lb in config.loadbalancers}:
            raise DnslbError(
                f"--canary: {name} is a configured load balancer; choose an unused name"
            )
        if name.startswith(("*.", f"{MARKER_LABEL}.")):
            raise DnslbError(
                f"--canary: {name} is a wildcard or reserved for the ownership marker; choose "
                "another name"
            )
        zone = await self._provider.find_zone(name)
        if zone is None:
            raise DnslbError(f"--canary: the provider has no zone for {name}")
        if name == zone:
            raise DnslbError(f"--canary: {name} is a zone apex; choose a name inside the zone")
        reading = await self._provider.read(zone, frozenset({name}))
        if reading.rrsets or reading.cnames:
            hint = ""
            if any(rrset.values == (ADDRESS,) for rrset in reading.rrsets.values()):
                hint = (
                    f" ({ADDRESS} may be left over from a killed canary test; remove it manually)"
                )
            raise DnslbError(f"--canary: {name} already exists; choose an unused name{hint}")
        self.measured["zone"] = zone
        return zone

    async def _take_token(self) -> None:
        """Obtain the fencing token for the test write.

        If the zone has an ownership marker, reuse its token, so that a running daemon is not fenced
        out. Otherwise create a marker.
        """
        fence = self._publication.fence
        if fence is None:
            return
        held = await fence.read(self._zone)
        if held is None:
            self._created_marker = self._token
            await fence.take(self._zone, self._token)
        elif held.owner_id != self._config.owner_id:
            raise DnslbError(
                f"--canary: {self._zone} belongs to owner id {held.owner_id!r} (another "
                "installation), so the test record was not written"
            )
        else:
            self._token = held

    # ------------------------------------------------------------------------------- measuring

    async def _measure(self, nursery: trio.Nursery) -> None:
        took_s = await self._create()
        began_mono, asked = self._mono(), trio.Event()
        self._record_result("write_seconds", took_s, f"test record written in {_ms(took_s)}")
        nursery.start_soon(self._query_servers, began_mono, asked)
        await self._wait_readable(began_mono)
        await self._try_fence()
        await self._try_condition()
        await asked.wait()
        took_s = await self._delete()
        self._record_result("delete_seconds", took_s, f"test record deleted in {_ms(took_s)}")

    async def _create(self) -> float:
        ttl = max(TTL_S, self._provider.capabilities.ttl_min)
        try:
            return await self._write(self._canary_rrset(ADDRESS, ttl))
        except ProviderRefusal as error:
            if ttl >= TTL_S_USUAL:
                raise
            refusal = error
        # Retry with the usual TTL, to find out whether the short TTL caused the refusal.
        took_s = await self._write(self._canary_rrset(ADDRESS, TTL_S_USUAL))
        self._report(
            "warning",
            f"the provider accepted the test record only with a TTL of {TTL_S_USUAL} s; a TTL of "
            f"{ttl} s was refused: {refusal}",
        )
        return took_s

    async def _wait_readable(self, began_mono: float) -> None:
        attempt, rrset = 0, None
        with trio.move_on_after(READABLE_S_MAX):
            while (rrset := await self._read()) is None:
                attempt += 1
                await trio.sleep(_POLL_BACKOFF.delay_s(attempt, 0.0))
        if rrset is None:
            self._report(
                "error",
                f"the test record still cannot be read back {READABLE_S_MAX:g} s after it was "
                "written",
            )
            return
        took_s = self._mono() - began_mono
        self._record_result(
            "readable_seconds", took_s, f"test record read back after {_ms(took_s)}"
        )
        asked = self.measured["ttl_asked"]
        sentence = f"requested a TTL of {asked} s; the provider stored {rrset.ttl} s"
        level: Level = "ok" if rrset.ttl == asked else "warning"
        self._record_result("ttl_stands", rrset.ttl, sentence, level)

    async def _try_fence(self) -> None:
        """Write with a token that no instance holds, and report whether the write was rejected."""
        capabilities = self._provider.capabilities
        if not capabilities.marked:
            self._record_result(
                "fence",
                "none",
                "no ownership marker is used, so nothing stops a former leader from "
                "overwriting the new leader's changes",
                "warning",
            )
            return
        stranger = self._token._replace(nonce=secrets.token_hex(8))
        try:
            await self._write(self._canary_rrset(ANOTHER, self.measured["ttl_asked"]), stranger)
        except FenceLost:
            self._report_refused_write()
        except ProviderError as error:
            sentence = f"cannot tell whether fencing works: {error}"
            self._record_result("fence", "unknown", sentence, "error")
        else:
            self._record_result(
                "fence",
                "broken",
                "fencing does not work: a test write that imitated a former leader was "
                "accepted, so a former leader could overwrite DNS changes",
                "error",
            )

    def _report_refused_write(self) -> None:
        """Report that the imitated former leader was refused, and how much that guarantees."""
        capabilities = self._provider.capabilities
        write = "a test write that imitated a former leader"
        if capabilities.fenced:
            self._record_result("fence", "holds", f"fencing works: {write} was refused")
            return
        sentence = f"dnslb checked the ownership marker and refused {write}"
        if self._publication.condition_probe is not None:
            # The next test shows whether the service closes the gap between check and write.
            self._record_result("fence", "compared", sentence)
            return
        sentence = (
            f"unfenced: {sentence}, but a former leader that stalls between that check and its "
            "write could still write once"
        )
        self._record_result("fence", "compared", sentence, "warning")

    async def _try_condition(self) -> None:
        """Report whether the service itself would refuse the write of a former leader."""
        probe = self._publication.condition_probe
        if probe is None:
            return
        self._txt_may_exist = True
        try:
            verdict, sentence = await probe.run(self._zone, self._name)
        except ProviderError as error:
            sentence = f"cannot tell whether the service refuses a former leader's write: {error}"
            self._record_result("condition", "unknown", sentence, "error")
        else:
            level: Level = "ok" if verdict == "holds" else "warning"
            self._record_result("condition", verdict, sentence, level)

    async def _query_servers(self, began_mono: float, asked: trio.Event) -> None:
        self.measured["served"] = []
        try:
            await self._measure_propagation(began_mono, self.measured["served"])
        finally:
            asked.set()

    async def _measure_propagation(self, began_mono: float, served: list[dict[str, Any]]) -> None:
        if not self._config.verify.enabled:
            self._report("ok", "name servers were not queried, since verify-servers is off")
            return
        exchange, finder = factory.make_dns_clients(self._config, self._publication)
        try:
            found = await finder.find(self._zone)
        except NameServersUnknown as why:
            self._report(
                "warning", f"cannot check whether the name servers return the test record: {why}"
            )
            return
        for sentence in found.left_out:
            self._report("warning", f"skipped a name server: {sentence}")

        async def ask(server: NameServer) -> None:
            took_s, last = await self._wait_served(exchange, server, began_mono)
            served.append({"server": str(server), "seconds": took_s, "sentence": last})
            if took_s is None:
                self._report(
                    "warning",
                    f"{server} did not return the test record within "
                    f"{self._config.verify.timeout_s:g} s; it {last}. Check that it serves the "
                    "data that dnslb writes. If it is a secondary, check NOTIFY and zone "
                    "transfers to it",
                )
            else:
                self._report("ok", f"{server} returned the test record after {_ms(took_s)}")

        async with trio.open_nursery() as nursery:
            for server in found.servers:
                nursery.start_soon(ask, server)
        if self._is_zone_served and all(one["seconds"] is None for one in served):
            self._report(
                "error",
                "no name server returned the test record within "
                f"{self._config.verify.timeout_s:g} s (verify-timeout), so a failover would "
                "take longer than that to reach clients",
            )

    async def _wait_served(
        self, exchange: DnsQueryClient, server: NameServer, began_mono: float
    ) -> tuple[float | None, str]:
        """Query a server until it returns the record.

        Returns the elapsed seconds, or None on timeout, and a description of its last response.
        """
        attempt, last = 0, "did not respond"
        with trio.move_on_after(self._config.verify.timeout_s):
            while True:
                answer = await exchange.ask(server, Question(*self._key), ANSWER_S_MAX)
                last = str(answer)
                self._is_zone_served |= isinstance(answer, Records)
                if isinstance(answer, Records) and answer.values == (ADDRESS,):
                    return self._mono() - began_mono, last
                attempt += 1
                await trio.sleep(_POLL_BACKOFF.delay_s(attempt, 0.0))
        return None, last

    # ------------------------------------------------------------------------ reads and writes

    def _canary_rrset(self, address: str, ttl: int) -> RRset:
        self.measured["ttl_asked"] = ttl
        return RRset(self._key, ttl, (address,))

    async def _read(self) -> RRset | None:
        reading = await self._provider.read(self._zone, frozenset({self._name}))
        return reading.rrsets.get(self._key)

    async def _delete(self) -> float:
        took_s = await self._write(None)
        self._record_may_exist = self._is_outcome_unknown = False
        return took_s

    async def _write(self, wanted: RRset | None, token: FencingToken | None = None) -> float:
        """Create, replace or delete (None) the test record, and return how many seconds the write
        took.

        Raises `ProviderConflict` if another writer has changed the record.
        """
        token = token or self._token
        reading = await self._provider.read(self._zone, frozenset({self._name}))
        before = reading.rrsets.get(self._key)
        if before is not None and not {ADDRESS, ANOTHER}.issuperset(before.values):
            raise ProviderConflict(f"another writer changed {self._key}")
        if before is None and wanted is None:
            raise ProviderConflict(f"another writer removed {self._key}")
        why = "the canary is over" if wanted is None else None
        change = Change(self._key, before, wanted, "a canary", "operator", why, proxied=False)
        plan = Plan(self._zone, (change,), token.term, reading.basis)
        began_mono = self._mono()
        prepared = await self._provider.prepare(plan, token)
        try:
            with self._sending():
                receipt = await prepared.send()
        finally:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await prepared.aclose()
        for notice in receipt.notices:
            if notice in self._notices:
                continue
            self._notices.add(notice)
            # A notice is normally a warning. With zone files it is an error, because it means that
            # the reload command failed.
            self._report("warning" if self._config.file is None else "error", notice)
        return self._mono() - began_mono

    @contextmanager
    def _sending(self) -> Iterator[None]:
        """Wrap a write of the test record.

        From now on the record may exist, so cleanup must look for it.
        """
        self._record_may_exist = self._is_outcome_unknown = True
        try:
            yield
        except ProviderRefusal:
            self._is_outcome_unknown = False
            raise
        self._is_outcome_unknown = False

    # -------------------------------------------------------------------------------- cleaning

    async def _clean(self) -> None:
        """Remove the test record and any marker that the test created, retrying until done or
        cancelled.
        """
        attempt = 0
        while self._record_may_exist or self._txt_may_exist or self._created_marker is not None:
            try:
                if self._record_may_exist:
                    await self._remove()
                await self._remove_text()
                await self._remove_own_marker()
            except ProviderError as error:
                self._cleanup_error = str(error)
                attempt += 1
                await trio.sleep(_AGAIN.delay_s(attempt, 0.0))

    async def _remove(self) -> None:
        if (rrset := await self._read()) is None and self._is_outcome_unknown:
            # Wait before cleaning up, because an interrupted write may still take effect.
            await trio.sleep(max(SETTLE_S, self._provider.capabilities.write_s_max))
            rrset = await self._read()
        if rrset is None:
            self._record_may_exist = False
            return
        if self._publication.fence is not None:
            # Reread the ownership marker and use its token, because a daemon with our owner id may
            # have taken over the zone during the test.
            held = await self._publication.fence.read(self._zone)
            if held is not None and held.owner_id == self._config.owner_id:
                self._token = held
        await self._delete()

    async def _remove_text(self) -> None:
        probe = self._publication.condition_probe
        if probe is not None and self._txt_may_exist:
            await probe.clean(self._zone, self._name)
            self._txt_may_exist = False

    async def _remove_own_marker(self) -> None:
        fence = self._publication.fence
        if fence is None or self._created_marker is None:
            return
        try:
            await fence.reset(self._zone, only=self._created_marker)
        except ProviderConflict:
            # A daemon has claimed the marker in the meantime, so it must stay.
            self._report(
                "ok",
                f"the ownership marker of {self._zone} was not removed, because a running "
                "dnslb has claimed the zone during the test",
            )
        self._created_marker = None

    def _report_cleanup(self) -> None:
        if self._record_may_exist:
            self.measured["left"] = self._name
            self._report(
                "error",
                f"the test record could not be removed ({self._cleanup_error}), so {self._key} "
                f"{ADDRESS} may be left in {self._zone}; remove it manually",
            )
        if self._txt_may_exist:
            self.measured["left"] = self._name
            self._report(
                "error",
                f"the cleanup failed ({self._cleanup_error}), so a TXT record that starts with "
                f"'dnslb canary' may be left at {self._name}; remove it manually",
            )
        if self._created_marker is not None:
            self._report(
                "error",
                f"the canary's ownership marker (epoch {NOBODYS_EPOCH}) may be left in "
                f"{self._zone}. A running dnslb replaces it automatically. To remove it "
                f"yourself, run 'dnslb fence reset {self._zone} --config FILE'",
            )
        if not self._record_may_exist and not self._txt_may_exist and self._created_marker is None:
            self._report("ok", "the canary test left nothing behind")

    # -------------------------------------------------------------------------------- telling

    def _record_result(self, key: str, value: object, sentence: str, level: Level = "ok") -> None:
        self.measured[key] = value
        self._report(level, sentence)

    def _report(self, level: Level, sentence: str) -> None:
        self._report_finding(ProviderFinding(level, self._name, sentence))

    def _mono(self) -> float:
        return self._clock.now().mono


def _ms(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 10 else f"{seconds:.0f} s"
