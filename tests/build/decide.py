"""What tests use of `decide`."""

from dnslb.decide import events, plan as planner, write as writer
from dnslb.decide.compare import earlier_than
from dnslb.decide.controller import Controller
from dnslb.decide.damping import FLAP_WINDOW_S, STEADY_S, UP_AFTER_S_MAX, FlapDamper
from dnslb.decide.desired import Candidate, Desired, decide
from dnslb.decide.endpoint import Balancer
from dnslb.decide.events import (
    Action,
    Answer,
    Apply,
    CommandGiven,
    Commit,
    CommitFailed,
    Committed,
    EndpointsFound,
    Event,
    FenceTaken,
    FindZones,
    KeepMonitorList,
    LeaseChanged,
    Log,
    LoopStalled,
    MarkerRead,
    MembersCompared,
    PublicationChecked,
    PublishStatus,
    ReadMarker,
    ReadZone,
    Recall,
    ReportArrived,
    Resign,
    SettingsChanged,
    StateLoaded,
    TakeFence,
    Verify,
    Woke,
    WriteEnded,
    ZoneAnswer,
    ZoneFound,
    ZoneRead,
    ZonesAnswered,
    ZonesTouched,
)
from dnslb.decide.guard import Guard, Withdrawal
from dnslb.decide.people import messages
from dnslb.decide.people.causes import with_causes
from dnslb.decide.people.history import DONE_MAX
from dnslb.decide.people.messages import of_lag, way_to_the_newest
from dnslb.decide.people.outages import LASTS_S_MAX, TOGETHER_S
from dnslb.decide.state.precedent import prints_of
from dnslb.decide.state.store import Store
from dnslb.decide.votes import count_votes, fresh_until
from dnslb.decide.write import WRITTEN_SOON
from dnslb.decide.zones.quarantine import BACKOFF_S_MAX, REFUSED_S_MAX, backoff_s
from dnslb.decide.zones.zone import Zone
