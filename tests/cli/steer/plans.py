"""Builds the plan of a steered name without a provider."""

from dnslb.cli.steer.plan import SteeringPlan
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.steering import Pool, SteeredName
from dnslb.providers.common.steering import BuiltRecords, NameContents, NameRecord, SteeringRequest

ZONE = "example.org"
WWW, FRA, NEW = (f"{label}.{ZONE}" for label in ("www", "fra", "new"))
FRA_IP, NEW_IP, STANDBY_IP = "192.0.2.1", "192.0.2.9", "198.51.100.1"
CANARY = SteeredName(WWW, (Pool(FRA, 90), Pool(NEW, 10)))


def plain_record(address: str) -> NameRecord:
    return NameRecord(f"A {address}", (address,), None)


def steering_record(*pools: str) -> NameRecord:
    return NameRecord(f"LUA {' '.join(pools)}", tuple(f"{pool}." for pool in pools), None)


def canary_plan(
    *current: NameRecord, steered: SteeredName = CANARY, new_ip: str = NEW_IP
) -> SteeringPlan:
    """Return the plan that replaces ``current``. Without ``new_ip``, that pool is unpublished."""
    rrsets_by_pool = {
        pool: [RRset(RRsetKey(pool, rtype_of(address)), 60, (address,))] if address else []
        for pool, address in ((FRA, FRA_IP), (NEW, new_ip))
    }
    request = SteeringRequest(
        steered, NameContents(current, frozenset()), rrsets_by_pool, {"A"}, 60
    )
    record = steering_record(*(pool.name for pool in steered.used_pools))
    return SteeringPlan(ZONE, request, BuiltRecords([record]))
