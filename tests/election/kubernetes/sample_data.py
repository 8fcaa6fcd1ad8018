"""A sample Lease spec."""

from dnslb.election.kubernetes.api_codec import Payload

LEASE_SPEC: Payload = {
    "holderIdentity": "a_1",
    "leaseDurationSeconds": 15,
    "acquireTime": "2026-11-25T19:00:00.000000Z",
    "renewTime": "2026-11-25T19:00:00.120000Z",
    "leaseTransitions": 3,
}
