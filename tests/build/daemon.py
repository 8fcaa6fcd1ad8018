"""What tests use of `daemon`."""

from dnslb.daemon import delivery, process, registry, reload
from dnslb.daemon.alerts import ActiveAlerts, Observations
from dnslb.daemon.certificates import ExpiringCertificates
from dnslb.daemon.command_outcome import is_settled, sentences
from dnslb.daemon.coordinator import Coordinator
from dnslb.daemon.delivery import Delivery, Refused, WebReceiver, signature, to_content
from dnslb.daemon.discovery import Discovery, TargetFile
from dnslb.daemon.event_loop import FOLLOWER_REST_S, CommitQueue, Mailbox, MailboxFull, Reconciler
from dnslb.daemon.handover.context import HandoverContext
from dnslb.daemon.handover.leader import Handover
from dnslb.daemon.heartbeat import EVERY_S, LOOK_S, Call, Heartbeat
from dnslb.daemon.incidents import (
    BURST_S_MAX,
    CALM_S,
    GONE_S,
    PAUSE_S,
    RESOLVED_TRIES_MAX,
    START_S,
    WARNING_S,
    IncidentLog,
    Message,
    problems_in,
)
from dnslb.daemon.instance import Instance
from dnslb.daemon.kubernetes_coordinator import KubernetesCoordinator
from dnslb.daemon.listeners import RaftListener
from dnslb.daemon.logs import LINE_LENGTH_MAX, EventLog, file_of, set_up_logging
from dnslb.daemon.markers import SURVEY_S_MAX, KnownMarkers, newest_epoch
from dnslb.daemon.monitor_list import (
    CONTESTED,
    FAILED as MONITOR_LIST_FAILED,
    SEND_S_MAX as MONITOR_LIST_SEND_S_MAX,
    MonitorListWorker,
)
from dnslb.daemon.notifier import FAILED as NOTIFIER_FAILED, Deliver, Notifier
from dnslb.daemon.operations import CHECK_S_MAX, DaemonOperations
from dnslb.daemon.process import EXIT_S_MAX
from dnslb.daemon.publication import Publication
from dnslb.daemon.raft_coordinator import VotingAgents
from dnslb.daemon.registry import make_publication
from dnslb.daemon.reload import (
    change_of_providers,
    differences_needing_restart,
    sentence,
)
from dnslb.daemon.sources import DOUBTS_MAX, Doubts, Sources
from dnslb.daemon.standing import StandingRecords
from dnslb.daemon.views import SeparateZones, with_views
from dnslb.daemon.waiting import since_wall, why_in_vain, why_too_late
from dnslb.daemon.zone_worker import (
    CUT_OFF_S_MAX,
    MARGIN_S,
    PREPARE_S_MAX,
    READ_S_MAX,
    SEND_S_MAX as ZONE_WORKER_SEND_S_MAX,
    WRITE_S_MAX,
    StatusZoneNews,
    Turns,
    WorkerContext,
    WriteDrain,
    WriteGate,
    ZoneWorker,
    finish_writes,
)
