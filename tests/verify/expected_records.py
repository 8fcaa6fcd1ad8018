"""A fake source of the records that the verifier expects."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.model.dns.records import RRsetKey
from tests.verify.harness import NEW, ZONE


class FakeRecords:
    """The expected records. ``mismatched_zones`` are the zones that may have changed."""

    def __init__(self, *names: str) -> None:
        self.rrsets: dict[str, Mapping[RRsetKey, tuple[str, ...]]] = {
            name: {RRsetKey(name, "A"): NEW} for name in names
        }
        self.withdrawn_by_name: dict[str, set[str]] = {}
        self.mismatched_zones: list[str] = []

    def names(self) -> list[str]:
        return [*self.rrsets]

    def records(self, name: str) -> tuple[str, Mapping[RRsetKey, tuple[str, ...]]] | None:
        return (ZONE, self.rrsets[name]) if name in self.rrsets else None

    def watched_names(self) -> list[str]:
        return [*self.withdrawn_by_name]

    def report_mismatch(self, zone: str) -> None:
        self.mismatched_zones.append(zone)
