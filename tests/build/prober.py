"""What tests use of `prober`."""

from dnslb.sources.prober import farewells, held
from dnslb.sources.prober.checker import Checker
from dnslb.sources.prober.checks import exec as exec_check, http, http_diagnosis, tcp
from dnslb.sources.prober.checks.http import Trust, first_target, server_name
from dnslb.sources.prober.checks.http_codec import NOT_HTTP
from dnslb.sources.prober.checks.registry import CHECK_TYPES, CheckContext, check_once
from dnslb.sources.prober.held import (
    CLOSINGS_MAX,
    DROPPED_MAX,
    PATIENCE_S,
    REST_S,
    SPARE,
    TRIAL_S,
    HeldConnections,
)
from dnslb.sources.prober.pace import AT_ONCE_MIN, Pace, Place
from dnslb.sources.prober.probe import (
    APART_S,
    EARLY_S,
    FOLLOW_UP_S,
    GRID_S,
    NEVER,
    NO_ANSWER_YET,
    NOT_CHECKED_LATELY,
    NOT_CHECKED_YET,
    RELOADS,
    RELOADS_S_MAX,
    Cadence,
    Probe,
    Streak,
    phase,
)
from dnslb.sources.prober.prober import KEEP_ALIVE_S, NEWS_RATE, Prober, default_concurrency
from dnslb.sources.prober.result import (
    AGAIN,
    NOTHING_ASKED,
    SUCCESS,
    CheckFailed,
    CheckResult,
    RunningCheck,
    failed_at_once,
    failed_later,
    not_checked,
    timed_out,
)
from dnslb.sources.prober.schedule import (
    BATCH_MAX,
    COSTLY_MAX,
    DOUBTED_VOTES_RATE,
    DOUBTS_AT_ONCE,
    RECHECK_RATE,
    RECHECKS_AT_ONCE,
    ROUND_RATE,
    Lateness,
    ProberCounts,
    Schedule,
)
