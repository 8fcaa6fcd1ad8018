"""Respects the minimum TTL of a deSEC domain, which also applies to the ownership marker."""

from __future__ import annotations

from dnslb.providers.octodns.adapters.adapter import Adapter
from dnslb.providers.octodns.http_trace import DENIED_STATUSES


class DesecAdapter(Adapter):
    def minimum_ttl(self, zone: str) -> int:
        domains = self.provider.desec_api.get_domains()
        return max((int(d["minimum_ttl"]) for d in domains if d["name"] == zone), default=0)

    def is_permanent_error(self, status: int, error: BaseException) -> bool:
        return status == 400 or status in DENIED_STATUSES
