"""Tests on a real account whether a hosted DNS service rejects writes from a former leader.

The test uses the canary, a temporary name that dnslb creates for testing. A TXT record at that name
stands in for the ownership marker, so the real marker is never involved. The batches under test
change only the TTL of the canary's A record.
"""

from dnslb.errors import ProviderConflict, ProviderRefusal
from dnslb.model.dns.readiness import ConditionalWriteResult
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.common.http_api import is_denied
from dnslb.providers.common.service_zone import RRsetEdit, ZoneContents
from dnslb.providers.hosted.api import Batch, HostedApi
from dnslb.providers.hosted.generic_provider_adapter import txt_records_at

CANARY_TEXTS = ("dnslb canary: former leader", "dnslb canary: new leader")
TTL_S = 300
_FALLBACK_NOTE = (
    "dnslb still reads the marker before each write, so a stalled former leader can write at most "
    "once"
)


class BatchConditionProbe:
    """Implements `dnslb.ports.ConditionalWriteProbe` for any `HostedApi`."""

    def __init__(self, api: HostedApi) -> None:
        self._api = api

    async def run(self, zone: str, name: str) -> ConditionalWriteResult:
        service = self._api.name
        contents = await self._read(zone, name)
        if txt_records_at(contents, name):
            raise ProviderRefusal(f"{name} already has a TXT record; choose an unused name")
        old_contents = await self._write_txt(zone, name, contents, CANARY_TEXTS[0])
        try:
            await self._api.send(_ttl_bump_batch(zone, name, old_contents, old_contents))
        except (ProviderConflict, ProviderRefusal) as error:
            if is_denied(error):
                raise
            return ConditionalWriteResult(
                "unsupported",
                f"{service} does not support conditional updates, so dnslb sends unconditional "
                f"ones. {_FALLBACK_NOTE}. The valid test update was rejected: {error}",
            )
        snapshot = await self._write_txt(zone, name, await self._read(zone, name), CANARY_TEXTS[1])
        try:
            await self._api.send(_ttl_bump_batch(zone, name, snapshot, old_contents))
        except (ProviderConflict, ProviderRefusal) as error:
            if is_denied(error):
                raise
            if _ttl_bump_edit(name, await self._read(zone, name)) == _ttl_bump_edit(name, snapshot):
                return ConditionalWriteResult(
                    "holds",
                    f"{service} itself also refused a stale write; this protection is best effort, "
                    "so dnslb still reports the provider as unfenced",
                )
        return ConditionalWriteResult(
            "ignored",
            f"{service} does not enforce conditional updates: it applied a test update based on an "
            f"outdated ownership marker, so it does not stop a former leader. {_FALLBACK_NOTE}",
        )

    async def clean(self, zone: str, name: str) -> None:
        contents = await self._read(zone, name)
        txt_records = txt_records_at(contents, name)
        if txt_records and all(record.value.strip('"') in CANARY_TEXTS for record in txt_records):
            edit = RRsetEdit(RRsetKey(name, "TXT"), txt_records, TTL_S, ())
            await self._api.send(Batch(zone, contents, (edit,)))

    async def _read(self, zone: str, name: str) -> ZoneContents:
        records = (await self._api.read_name(zone, name)).records
        return ZoneContents([record for record in records if record.name == name], len(records))

    async def _write_txt(
        self, zone: str, name: str, old_contents: ZoneContents, text: str
    ) -> ZoneContents:
        """Write the TXT record that stands in for the ownership marker, as a new leader would.

        Returns the records of ``name`` as read back afterwards.
        """
        edit = RRsetEdit(RRsetKey(name, "TXT"), txt_records_at(old_contents, name), TTL_S, (text,))
        await self._api.send(Batch(zone, old_contents, (edit,)))
        new_contents = await self._read(zone, name)
        if [record.value.strip('"') for record in txt_records_at(new_contents, name)] != [text]:
            raise ProviderConflict(
                f"the test TXT record at {name} differs from what dnslb just wrote; another writer "
                "may have changed it"
            )
        return new_contents


def _ttl_bump_edit(name: str, contents: ZoneContents) -> RRsetEdit:
    """Return the edit that adds a second to the TTL of the A record at ``name``."""
    a_records = tuple(record for record in contents.records if record.rtype == "A")
    if not a_records:
        raise ProviderConflict(f"another writer removed the A record of {name} during the test")
    values = tuple(record.value for record in a_records)
    return RRsetEdit(RRsetKey(name, "A"), a_records, a_records[0].ttl + 1, values)


def _ttl_bump_batch(zone: str, name: str, contents: ZoneContents, condition: ZoneContents) -> Batch:
    """Return a batch that raises the A record's TTL, provided that the TXT record is still as in
    ``condition``.
    """
    return Batch(zone, contents, (_ttl_bump_edit(name, contents),), txt_records_at(condition, name))
