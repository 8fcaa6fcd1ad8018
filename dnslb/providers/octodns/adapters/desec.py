"""Respects the minimum TTL of a deSEC domain, which also applies to the ownership marker."""

from dnslb.providers.octodns.adapters.common.adapter import Adapter


class DesecAdapter(Adapter):
    def minimum_ttl(self, zone: str) -> int:
        domains = self.provider.desec_api.get_domains()
        return max((int(d["minimum_ttl"]) for d in domains if d["name"] == zone), default=0)
