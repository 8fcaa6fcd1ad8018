"""What tests use of `kubernetes`."""

from dnslb.election.kubernetes import client, threads
from dnslb.election.kubernetes.advice import captured_root_log, next_step
from dnslb.election.kubernetes.api_server import Connection
from dnslb.election.kubernetes.client import CALLS_MAX, WATCHES_MAX, KubernetesClient, connector
from dnslb.election.kubernetes.cluster import KubernetesCluster, name_of
from dnslb.election.kubernetes.codec import (
    Answer,
    Call,
    Changes,
    JsonValue,
    Kind,
    KubernetesObject,
    KubernetesObjects,
    Payload,
    Verb,
    from_answer,
    to_new,
    to_replacement,
)
from dnslb.election.kubernetes.configmap import (
    ADDITIONS,
    CLAIM,
    PACKED,
    STATE,
    STATE_BYTES_MAX,
    ClaimedState,
    from_object,
    to_data,
)
from dnslb.election.kubernetes.elector import ElectorContext, KubernetesElector, LeaseIdentity
from dnslb.election.kubernetes.lease import (
    Holding,
    Jitter,
    LeaseContest,
    LeaseRecord,
    ReadLease,
    Timing,
    Wait,
    WriteLease,
    from_spec,
    micro_time,
    to_spec,
)
from dnslb.election.kubernetes.state import NOTICE, KubernetesStateStore
from dnslb.election.kubernetes.threads import CancellableCall
