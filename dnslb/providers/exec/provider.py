"""A provider that reads and writes records by running the operator's own command.

``COMMAND get ZONE NAME...`` prints the records at those names, and
``COMMAND set ZONE NAME TYPE TTL [VALUE...]`` replaces one RRset. `docs/providers/exec.md` is the
contract.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import batched

import trio

from dnslb.errors import (
    InvalidValue,
    OutcomeUnknown,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Capabilities, PartlyWritten, RRsetKey
from dnslb.model.dns.wildcards import find_wildcards, wildcards_above
from dnslb.model.names import marker_name
from dnslb.net.clock import Clock
from dnslb.net.system.subprocesses import CapturedOutput
from dnslb.providers.common.call_order import CURRENT_TURN
from dnslb.providers.common.generic_provider import AsyncCache, ServiceProvider
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents, ZoneSnapshot
from dnslb.providers.exec.command import CALL_S_MAX, OUTPUT_BYTES_MAX, DnsCommand
from dnslb.providers.exec.output import non_record_lines, parse_records

BATCH_SIZE_MAX = 10
"""The maximum number of changes per write. Each is one call, and all share the write timeout."""
NAMES_PER_CALL_MAX = 500
CONCURRENT_COMMANDS_MAX = 8
"""The maximum number of concurrent commands."""
_NO_TXT_ADVICE = 'if the server cannot store TXT records, set exec-ownership = "off"'


class ExecProvider(ServiceProvider):
    """The DNS provider that writes ``zones`` through a command."""

    def __init__(
        self,
        command: DnsCommand,
        zones: Collection[str],
        owner_id: str,
        *,
        uses_marker: bool = True,
        clock: Clock | None = None,
    ) -> None:
        capabilities = Capabilities(
            batch_max=BATCH_SIZE_MAX,
            zones_at_once=CONCURRENT_COMMANDS_MAX,
            write_s_max=CALL_S_MAX,
            may_refuse_ttl=True,
        )
        service = ExecService(command, zones, uses_marker=uses_marker)
        super().__init__(service, owner_id, capabilities, uses_marker=uses_marker, clock=clock)


class ExecService:
    """Implements `dnslb.providers.common.generic_provider.DnsService` with a command."""

    name = "exec-command"
    compares = False
    keeps_ttls = False

    def __init__(self, command: DnsCommand, zones: Collection[str], *, uses_marker: bool) -> None:
        async def configured_zones() -> Collection[str]:
            await trio.lowlevel.checkpoint()
            return zones

        self.zones = AsyncCache(configured_zones)
        command_slots = trio.Semaphore(CONCURRENT_COMMANDS_MAX)
        self._make_session = partial(ExecSession, command, zones, uses_marker, command_slots)

    def session(self, purpose: str = "") -> ExecSession:
        return self._make_session()


@dataclass(frozen=True, slots=True)
class ExecSession:
    """Implements `generic_provider.ServiceSession` and `generic_provider.ApplyCheckingSession`."""

    command: DnsCommand
    zones: Collection[str]
    uses_marker: bool
    command_slots: trio.Semaphore
    accepted_edits: list[tuple[RRsetEdit, str]] = field(default_factory=list)
    """Each edit whose ``set`` exited with 0, and the quote of its output."""

    async def read(self, zone: str, names: Collection[str]) -> ZoneContents:
        if zone not in self.zones:
            raise ProviderRefusal(f"{zone} is not listed in exec-zones")
        hosts = set(names) - {marker_name(zone)}
        query_names = hosts.union(*(wildcards_above(name, zone) for name in hosts))
        if self.uses_marker:
            query_names.add(marker_name(zone))
        sorted_names = sorted(query_names)
        records: list[ServiceRecord] = []
        for batch in batched(sorted_names, NAMES_PER_CALL_MAX, strict=False):
            records += await self._run_get(zone, batch)
        wildcards = find_wildcards(zone, hosts, ((record.name, record.rtype) for record in records))
        # The rest of the zone was not read, so it never counts as empty.
        n_records = len(records) + 1
        return ZoneContents([r for r in records if r.name in names], n_records, wildcards=wildcards)

    async def _run_get(self, zone: str, names: Sequence[str]) -> list[ServiceRecord]:
        await CURRENT_TURN.get().yield_to_failovers()
        async with self.command_slots:
            output = await self.command.run(["get", zone, *names])
        if output.exit_code != 0:
            if len(output.stdout) <= OUTPUT_BYTES_MAX:
                output = output._replace(stdout=non_record_lines(output.stdout, zone))
            raise self.command.failure(ProviderTemporary, f"get {zone}", output)
        try:
            records = parse_records(output.stdout, zone, self.command.scrub)
        except InvalidValue as error:
            raise ProviderRefusal(f"invalid output of exec-command 'get {zone}': {error}") from None
        requested_names = frozenset(names)
        return [record for record in records if record.name in requested_names]

    async def prepare_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> None:
        await trio.lowlevel.checkpoint()

    async def change(self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]) -> None:
        """Apply ``edits`` one by one. A name that the command rejects does not hold up others."""
        key_errors: dict[RRsetKey, ProviderError | None] = {edit.key: None for edit in edits}
        turn = CURRENT_TURN.get()
        # Delete last: deleting first would briefly empty a name that moves between IPv4 and IPv6.
        for edit in sorted(edits, key=lambda edit: not edit.values):
            name, rtype = edit.key
            if not edit.values and any(key_errors[key] for key in key_errors if key.name == name):
                continue
            await turn.yield_to_failovers()
            if turn.is_displaced:
                break
            output = await self._set(zone, edit, edit.ttl if edit.values else 0)
            error_type: type[ProviderError] = OutcomeUnknown
            if output.exit_code and await self._accepts_old_ttl(zone, edit):
                output = await self._set(zone, edit, edit.ttl)
                if output.exit_code:
                    error_type = ProviderRefusal
            if output.exit_code == 0:
                del key_errors[edit.key]
                self.accepted_edits.append((edit, self.command.quote_output(output)))
            else:
                call_text = f"set {zone} {name} {rtype}"
                failure = self.command.failure(error_type, call_text, output)
                key_errors[edit.key] = error_type(f"{failure}{_marker_advice(zone, edit)}")
            if output.exit_code is None:
                break
        if key_errors:
            raise PartlyWritten(key_errors)

    async def _set(self, zone: str, edit: RRsetEdit, ttl: int) -> CapturedOutput:
        async with self.command_slots:
            return await self.command.run(["set", zone, *edit.key, str(ttl), *edit.values])

    async def _accepts_old_ttl(self, zone: str, edit: RRsetEdit) -> bool:
        """Return whether ``edit`` only lowers a TTL, and its RRset can be rewritten unchanged.

        An exit code does not tell a refused TTL from an outage. A write that fails both before and
        after this one does.
        """
        if {record.value for record in edit.old_rrs} != set(edit.values):
            return False
        old_ttl = min((record.ttl for record in edit.old_rrs), default=0)
        if old_ttl <= edit.ttl:
            return False
        return (await self._set(zone, edit, old_ttl)).exit_code == 0

    def check_applied(self, after: ZoneSnapshot) -> None:
        """Raise if a ``set`` that exited with 0 failed; otherwise another writer would be blamed.

        If it printed nothing, a value that is neither old nor new does point to another writer.
        """
        for edit, output_text in self.accepted_edits:
            stored_values = {record.value for record in after.make_edit(edit.key, 0, ()).old_rrs}
            known_values = {*edit.values, *(record.value for record in edit.old_rrs)}
            if stored_values != set(edit.values) and (output_text or stored_values <= known_values):
                raise OutcomeUnknown(
                    f"exec-command 'set {after.zone} {edit.key.name} {edit.key.rtype}' exited "
                    f"with 0, but 'get' does not return the change{output_text}"
                    f"{_marker_advice(after.zone, edit)}"
                )

    async def aclose(self) -> None:
        await trio.lowlevel.checkpoint()


def _marker_advice(zone: str, edit: RRsetEdit) -> str:
    """Return the advice for a failed ``edit`` if it was to create the ownership marker, else ""."""
    return f"; {_NO_TXT_ADVICE}" if edit.key.name == marker_name(zone) and not edit.old_rrs else ""
