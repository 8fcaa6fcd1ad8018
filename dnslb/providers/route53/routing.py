"""Recognizes Route 53 record sets that are more than plain records, which dnslb never changes."""

from collections.abc import Collection

from dnslb.model.dns.readiness import Blocker
from dnslb.providers.common.steering import UNDO_ADVICE

ROUTING_FEATURES = {
    "TrafficPolicyInstanceId": "a traffic policy",
    "Weight": "weighted routing",
    "MultiValueAnswer": "multivalue answer routing",
    "Failover": "failover routing",
    "Region": "latency routing",
    "GeoLocation": "geolocation routing",
    "GeoProximityLocation": "geoproximity routing",
    "CidrRoutingConfig": "IP-based routing",
    "AliasTarget": "an alias target",
    "HealthCheckId": "a Route 53 health check",
}


def routing_blocker(name: str, rtype: str, fields: Collection[str]) -> Blocker | None:
    """Return why dnslb cannot manage a name with this record set, or None if it can.

    ``fields`` are the record set's API fields other than its name, type, TTL and records.
    """
    if not fields or rtype not in ("A", "AAAA", "CNAME"):
        return None
    features = (feature for field, feature in ROUTING_FEATURES.items() if field in fields)
    fix = "replace its record sets with a simple one, or remove the name from dnslb"
    if "AliasTarget" in fields and "SetIdentifier" in fields:
        fix = f"{UNDO_ADVICE}; otherwise {fix}"
    return Blocker(
        f"{name} {rtype} uses {next(features, ', '.join(sorted(fields)))}, and dnslb manages only "
        "Route 53 record sets with simple routing",
        fix,
    )
