"""Steers a name at PowerDNS, with a Lua record."""

from collections.abc import Sequence

from dnslb.errors import ProviderRefusal
from dnslb.model.cname import ADDRESS_RTYPES, CNAME, MANAGED_RTYPES
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.grouping import group_by
from dnslb.model.names import is_ip_address
from dnslb.model.steering import SteeredName
from dnslb.providers.common.generic_provider import ServiceSession
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord
from dnslb.providers.common.steering import (
    BuiltRecords,
    NameContents,
    NameRecord,
    PublishedRtypes,
    SteeringRequest,
)
from dnslb.providers.powerdns import lua
from dnslb.providers.powerdns.api import ApiZone, PowerDnsApi
from dnslb.providers.powerdns.lua_settings import check_lua_settings

_REPLACED_RTYPES = frozenset((*MANAGED_RTYPES, "ALIAS", "LUA"))


class PowerDnsSteering:
    """Implements `dnslb.providers.common.steering.SteeringZone`."""

    needs_trial = True

    def __init__(self, service: ServiceSession, api: PowerDnsApi, zone: str) -> None:
        self._service = service
        self._api = api
        self._zone = zone

    async def read(self, name: str) -> NameContents:
        contents = await self._service.read(self._zone, [name])
        if (blocker := contents.refused.get(name)) is not None:
            raise ProviderRefusal(str(blocker))
        records = [record for record in contents.records if record.name == name]
        for record in records:
            lua_rtype = record.value.partition(" ")[0]
            if record.rtype == "LUA" and lua_rtype not in MANAGED_RTYPES:
                raise ProviderRefusal(
                    f"{name} has a Lua record of type {lua_rtype}, which would share its RRset "
                    "with the steering record; move that record to another name"
                )
        return NameContents(
            [_to_name_record(record) for record in records if record.rtype in _REPLACED_RTYPES],
            frozenset(record.rtype for record in records) - _REPLACED_RTYPES,
        )

    async def build_steering(self, request: SteeringRequest) -> BuiltRecords:
        steered = request.steered
        api_zone = (await self._service.read(self._zone, ())).service_data
        assert isinstance(api_zone, ApiZone)
        findings = await check_lua_settings(self._api, api_zone, steered)
        notes = list(findings.notes)
        if other_rtypes := request.current.other_rtypes:
            contents = [lua.address_content(steered, rtype) for rtype in sorted(request.rtypes)]
            notes.append(
                f"a CNAME would hide the name's {min(other_rtypes)} records, so this record "
                "returns addresses, which needs PowerDNS 4.9 or later"
            )
        else:
            contents = [lua.cname_content(steered)]
        records = (ServiceRecord(steered.name, "LUA", request.ttl, text) for text in contents)
        return BuiltRecords(
            [_to_name_record(record) for record in records],
            notes=notes,
            warnings=findings.warnings,
            blocker=findings.blocker,
        )

    async def is_applied(
        self, steered: SteeredName, current: NameContents, rtypes_by_pool: PublishedRtypes
    ) -> bool:
        rrsets = _group_by_rrset(current.records).values()
        contents = {record.value for rrset in rrsets for record in rrset}
        if contents == {lua.cname_content(steered)}:
            return not current.other_rtypes  # The CNAME would hide those.
        published_rtypes = {rtype for rtypes in rtypes_by_pool.values() for rtype in rtypes}
        required = {lua.address_content(steered, rtype) for rtype in published_rtypes}
        allowed = {lua.address_content(steered, rtype) for rtype in ADDRESS_RTYPES}
        return bool(contents) and required <= contents <= allowed

    def build_plain(self, rrset: RRset) -> Sequence[NameRecord]:
        return [_to_name_record(ServiceRecord(*rrset.key, rrset.ttl, v)) for v in rrset.values]

    async def replace(self, old: Sequence[NameRecord], new: Sequence[NameRecord]) -> None:
        old_rrsets = _group_by_rrset(old)
        new_rrsets = _group_by_rrset(new)
        # Delete first, because a CNAME must not meet other records at its name.
        edits = [RRsetEdit(key, (), 0, ()) for key in old_rrsets if key not in new_rrsets]
        for key, records in new_rrsets.items():
            edits.append(RRsetEdit(key, (), records[0].ttl, tuple(r.value for r in records)))
        # The service needs a reading to preserve the disabled records.
        contents = await self._service.read(self._zone, {edit.key.name for edit in edits})
        await self._service.change(self._zone, contents, edits)


def _to_name_record(record: ServiceRecord) -> NameRecord:
    texts = lua.quoted_strings(record.value) if record.rtype == "LUA" else [record.value]
    values = (text if is_ip_address(text) else f"{text.lower().rstrip('.')}." for text in texts)
    line = f"{record.name}. {record.ttl} IN {record.rtype} {record.value}"
    answer_rtype = record.rtype
    features: tuple[str, ...] = ()
    if record.rtype == "LUA":
        answer_rtype = record.value.partition(" ")[0]
        features = lua.features(record.value)
    elif record.rtype in ("ALIAS", CNAME):
        features = (f"the {record.rtype} to {record.value.removesuffix('.')}",)
    return NameRecord(
        line,
        tuple(values),
        record,
        ttl=record.ttl,
        returns_cname=answer_rtype == CNAME,
        features=features,
    )


def _group_by_rrset(records: Sequence[NameRecord]) -> dict[RRsetKey, list[ServiceRecord]]:
    raw_records = (record.raw for record in records if isinstance(record.raw, ServiceRecord))
    return group_by(raw_records, lambda record: RRsetKey(record.name, record.rtype))
