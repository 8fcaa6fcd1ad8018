"""A fake source of the records that the verifier expects."""

from collections.abc import Mapping

from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import WithdrawnAddress
from tests.verify.harness import NEW_IPS, ZONE


class FakePublishedRecords:
    """The expected records. ``mismatched_zones`` are the zones that may have changed."""

    def __init__(self, *names: str) -> None:
        self.rrsets_by_name: dict[str, Mapping[RRsetKey, tuple[str, ...]]] = {
            name: {RRsetKey(name, "A"): NEW_IPS} for name in names
        }
        self.withdrawn_by_name: dict[str, set[str]] = {}
        self.ttl = 60
        # The names whose records are unknown for now.
        self.changing_names: set[str] = set()
        self.mismatched_zones: list[str] = []

    def names(self) -> list[str]:
        return [*self.rrsets_by_name]

    def zone_of(self, name: str) -> str | None:
        return ZONE if name in self.rrsets_by_name else None

    def records(self, name: str) -> tuple[str, Mapping[RRsetKey, tuple[str, ...]]] | None:
        if name in self.changing_names:
            return None
        return (ZONE, self.rrsets_by_name[name]) if name in self.rrsets_by_name else None

    def watched_names(self) -> list[str]:
        return [*self.withdrawn_by_name]

    def withdrawals(self) -> list[WithdrawnAddress]:
        return [
            WithdrawnAddress(ZONE, name, address, self.ttl)
            for name, addresses in self.withdrawn_by_name.items()
            for address in addresses
        ]

    def report_mismatch(self, zone: str) -> None:
        self.mismatched_zones.append(zone)
