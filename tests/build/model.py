"""What tests use of `model`."""

from dnslb.model.availability import Availability
from dnslb.model.checkpoint import (
    EARLIER_MAX,
    Flaps,
    GuardMemory,
    Held,
    Member,
    Owned,
    Precedent,
    PutInForce,
    RecordDecisions,
    RecordFound,
    RecordIncidents,
    RecordWays,
    StateChange,
    StoredState,
    Window,
)
from dnslb.model.cluster import (
    ClusterCommand,
    ClusterReply,
    ClusterView,
    MemberAnswers,
    MemberView,
    Suffrage,
)
from dnslb.model.discovery import Found, Target, with_found
from dnslb.model.draining import rest_of
from dnslb.model.fingerprint import fingerprint
from dnslb.model.health import (
    DOWN,
    LONG_STALL_S,
    MESSAGE_LENGTH_MAX,
    STALL_S,
    UNKNOWN,
    UP,
    VOTE_WORDS,
    Report,
    Verdict,
    VerdictState,
    bounded_message,
)
from dnslb.model.http_options import HttpOptions, Method, Sourced
from dnslb.model.incident import Incident
from dnslb.model.instant import Now
from dnslb.model.lease import (
    EPOCH_MAX,
    NOBODYS_EPOCH,
    FencingToken,
    Lease,
    Takeover,
    is_earlier_run,
    next_epoch,
    next_run,
)
from dnslb.model.loadbalancer import (
    ANY_ADDRESS,
    Endpoint,
    EndpointSource,
    LoadBalancer,
    Monitor,
    MonitorList,
    Policy,
)
from dnslb.model.names import longest_zone, marker_name, to_name
from dnslb.model.naming import PLACE_OF_ALL
from dnslb.model.operator import (
    COMMAND_KINDS,
    Approval,
    Approve,
    ClearOverrides,
    ClearPauses,
    Command,
    CommandKind,
    CommandReply,
    Drop,
    OperatorState,
    Override,
    Pause,
    RequestDeletion,
    SetOverrides,
    SetPause,
    Settle,
)
from dnslb.model.rate_limit import CallLimits, Cost, RateLimit, RoutineBudget
from dnslb.model.readiness import Blocker
from dnslb.model.recent_votes import MINUTES, RecentVotes
from dnslb.model.records import (
    Capabilities,
    Change,
    Expected,
    Failure,
    FailureKind,
    Lag,
    Plan,
    ReadOutcome,
    Receipt,
    RRset,
    RRsetKey,
    Seen as RecordsSeen,
    Serials,
    ServerSerial,
    Sighting,
    TakeBack,
    WriteOutcome,
    ZoneReading,
    is_newer,
    steps,
)
from dnslb.model.settings import GuardSettings, ProviderSettings, Settings
from dnslb.model.status import (
    NO_PROVIDER,
    AgentView,
    Attention,
    ChangeView,
    Decision,
    EndpointView,
    LoadBalancerState,
    LoadBalancerView,
    LogEntry,
    Severity,
    SiteCounts,
    SiteView,
    Status,
    ZoneView,
    renewed,
)
from dnslb.model.visits import (
    HAS_SITE,
    LIVING,
    NO_SITE,
    PAGE,
    Known,
    Seen as VisitsSeen,
    Way,
    endpoints_of,
    is_common,
    is_weaker,
    learn,
    next_step,
    questions,
    seen_by,
    to_visit,
    told,
    unlearned,
    with_ways,
)
from dnslb.model.wildcards import Wildcard, find_wildcards
