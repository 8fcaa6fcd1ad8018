"""Updates an RRset record by record, for classes that would delete it and then create it again."""

from abc import ABC, abstractmethod
from typing import Any, ClassVar, NamedTuple

from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject
from dnslb.providers.octodns.zone_conversion import normalized_value


class RecordFields(NamedTuple):
    """The keys of a record in a service's API."""

    id: str
    name: str
    rtype: str
    value: str
    ttl: str


class InPlaceAdapter(Adapter, ABC):
    """The base for services with one API object per record.

    Records are deleted last, so the name has addresses whichever call fails.
    """

    fields: ClassVar[RecordFields]

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self.client = octodns_provider._client
        self._recreate = self.patch_method(octodns_provider, "_apply_Update", self._update)

    @abstractmethod
    def edit_record(self, zone: str, record: ApiObject, new_fields: ApiObject) -> None:
        """Give ``record`` the value and TTL in ``new_fields``, and keep its other settings."""

    def _update(self, change: Any) -> None:
        new = change.new
        zone = new.zone.name.removesuffix(".")
        fields = self.fields
        missing_by_value = {
            normalized_value(new._type, params[fields.value]): params
            for params in getattr(self.provider, f"_params_for_{new._type}")(new)
        }
        edits: list[tuple[ApiObject, ApiObject]] = []
        stale_records: list[ApiObject] = []
        for record in self.provider.zone_records(new.zone):
            if (record[fields.name].lower(), record[fields.rtype]) != (new.name, new._type):
                continue
            params = missing_by_value.pop(normalized_value(new._type, record[fields.value]), None)
            if params is None:
                stale_records.append(record)
            elif record[fields.ttl] != new.ttl:
                edits.append((record, params))
        # Reuse stale records, because a name cannot have two CNAMEs even for a moment.
        while stale_records and missing_by_value:
            edits.append((stale_records.pop(), missing_by_value.popitem()[1]))
        if not self._try_edits(zone, edits):
            self._recreate(change)
            return
        for params in missing_by_value.values():
            self.client.record_create(zone, params)
        for record in stale_records:
            self.client.record_delete(zone, record[fields.id])

    def _try_edits(self, zone: str, edits: list[tuple[ApiObject, ApiObject]]) -> bool:
        """Edit the records. Returns False if that is forbidden, and the operator accepts a gap.

        The class itself never edits a record, so existing credentials may lack that permission.
        """
        for record, params in edits:
            new_fields = {key: params[key] for key in (self.fields.value, self.fields.ttl)}
            try:
                self.edit_record(zone, record, new_fields)
            except OSError as error:  # The base class of the errors of requests.
                status = getattr(getattr(error, "response", None), "status_code", None)
                if status == 403 and self.accepts_gap:
                    return False
                raise
        return True
