"""A simulated controller whose zone has a wildcard record."""

from dataclasses import replace

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure, ZoneReading
from dnslb.model.dns.wildcards import find_wildcards
from tests.decide.controller_sim import ControllerSim, settings

ZONE, SHOP = "example.org", "shop.example.org"
IPV4, IPV6 = "192.0.2.1", "2001:db8::1"


class WildcardSim(ControllerSim):
    wildcard_rtypes: tuple[str, ...] = ("A", "AAAA", "MX")

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        reading = super()._read(zone, names)
        assert isinstance(reading, ZoneReading)
        record_keys = [*self.records, *((f"*.{ZONE}", rtype) for rtype in self.wildcard_rtypes)]
        return replace(reading, wildcards=find_wildcards(zone, names, record_keys))


def start_sim(
    *balancers: LoadBalancer,
    rtypes: tuple[str, ...] = WildcardSim.wildcard_rtypes,
    adopt_existing: bool = True,
) -> ControllerSim:
    sim = WildcardSim(settings(*balancers, adopt_existing=adopt_existing))
    sim.wildcard_rtypes = rtypes
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim
