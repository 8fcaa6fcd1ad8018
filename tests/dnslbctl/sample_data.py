"""Sample daemon states for the golden pages, covering everything that a page can show.

The values are plausible, but were not computed by the controller.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from dnslb.api import messages
from dnslb.control.serializers import (
    HttpStatusLookup,
    InstanceInfo,
    RoundTripLookup,
    no_http_status,
    no_round_trip,
)
from dnslb.model.dns.records import RRsetKey, ServerLag
from dnslb.model.election.cluster import ClusterView, MemberView
from dnslb.model.operator_commands import OperatorState, Override, Pause
from dnslb.model.views.status import (
    ControllerStatus,
    Decision,
    EndpointView,
    LogEntry,
    SiteCounts,
    SiteView,
    ZoneView,
)
from tests.dnslbctl.console import sample_data
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW,
    NOW_WALL,
    SINGLETON_CLUSTER,
    VERIFIED_ZONE,
    ep,
    make_alert,
    make_change,
    make_lb_view,
    make_log_entry,
    make_status,
)


@dataclass(frozen=True)
class DaemonSample:
    """A daemon state. ``availability`` comes from the journal, and is None without one."""

    status: ControllerStatus
    info: InstanceInfo = field(default_factory=lambda: INSTANCE_INFO)
    cluster: ClusterView = SINGLETON_CLUSTER
    log_entries: tuple[LogEntry, ...] = ()
    get_round_trip_s: RoundTripLookup = no_round_trip
    get_http_status: HttpStatusLookup = no_http_status
    availability: Sequence[messages.Availability] | None = None


def with_site(site: str, endpoint_view: EndpointView) -> EndpointView:
    return endpoint_view._replace(endpoint=replace(endpoint_view.endpoint, site=site))


# ------------------------------------------------------------------------------- something is wrong

DRAIN_OVERRIDE = Override(
    "www.example.org",
    "tcp://192.0.2.3:80",
    "drain",
    "kernel",
    "kim",
    NOW_WALL - 60,
    NOW_WALL + 3600,
)
TROUBLED_STATUS = make_status(
    make_lb_view(
        "www.example.org",
        ep("tcp://192.0.2.1:80"),
        ep("tcp://192.0.2.2:80", "down", reason="3 of 3 agents say down (connection refused)"),
        ep(
            "tcp://192.0.2.3:80",
            counts_as="drained",
            published=False,
            override=DRAIN_OVERRIDE,
            reason="drained by kim: kernel; 3 of 3 agents say up",
        ),
        state="degraded",
        sentence="1 of 3 addresses live",
        history=(
            Decision(NOW_WALL - 600, ("192.0.2.1", "192.0.2.2"), "verdict", "2 addresses live"),
        ),
    ),
    make_lb_view(
        "shop.example.org",
        ep("http://[2001:db8::1]:80/ready", "down", published=True, reason="3 of 3 say down"),
        state="down",
        sentence="none of 1 addresses lives, so the published set stays (when-all-down keep)",
        published=("2001:db8::1",),
    ),
    changes=(
        make_change("held1", state="held", reason="more than may leave within one window"),
        make_change("wait1", not_before_wall=NOW_WALL + 5),
        make_change("fail1", state="failed", attempts=2, error="the provider refuses the key"),
        make_change(
            "done1", state="applied", applied_wall=NOW_WALL - 60, before=(), after=("192.0.2.1",)
        ),
    ),
    attention=(
        make_alert(subject="shop.example.org"),
        make_alert("warning", "released", "old.example.org"),
        make_alert("info", "disagreement", "www.example.org"),
        make_alert("info", "degraded", "www.example.org"),
    ),
    zones={
        "example.org": ZoneView(
            "example.org",
            NOW_WALL - 30,
            None,
            False,
            2,
            "the provider answers 503",
            "next try in 8 s",
        )
    },
    operator=OperatorState(
        overrides={DRAIN_OVERRIDE.key: DRAIN_OVERRIDE},
        pauses={
            "example.org": Pause("example.org", "provider moves", "lee", NOW_WALL, NOW_WALL + 600)
        },
    ),
)

# ------------------------------------------------------------------------------------ an outage

_OUTAGE_ALERT = make_alert(kind="outage", subject="192.0.2.1")._replace(
    sentence="26 of 40 endpoints died at once: 20 withdrawn, 6 held", next="approve 1 2"
)
_PAST_OUTAGE_ALERT = make_alert("info", "outage", "192.0.2.9")._replace(
    sentence="192.0.2.9 of api died", next=""
)
OUTAGE_STATUS = make_status(
    attention=(
        _OUTAGE_ALERT,
        make_alert(kind="held-withdrawal", subject="held1")._replace(part_of="192.0.2.1"),
        make_alert("info", "disagreement")._replace(part_of="192.0.2.1"),
        _PAST_OUTAGE_ALERT,
        *(make_alert("info", "not-verified", f"z{i}.example") for i in range(12)),
    )
)

# ------------------------------------------------------ sites, lagging servers, failed addresses

_SITE_DRAIN = Override("", "site:fra", "drain", "power", "kim", NOW_WALL - 90_000, None)
_FORCE_UP_OVERRIDE = Override(
    "", "tcp://192.0.2.7:80", "force-up", "it lies", "lee", NOW_WALL - 60, NOW_WALL + 60
)
_AUTO_DETECTED_ENDPOINT = ep("tcp://192.0.2.8:80", request_url="https://www.example.org/")
_LBS_WITH_SITES = tuple(
    make_lb_view(
        f"{name}.example.org",
        with_site("fra", ep("tcp://192.0.2.1:80", override=_SITE_DRAIN, counts_as="drained")),
        with_site(
            "ham", ep("tcp://192.0.2.2:80", "down", published=True, settles_wall=NOW_WALL + 9)
        ),
        with_site(
            "ham",
            ep("tcp://192.0.2.7:80", "unknown", override=_FORCE_UP_OVERRIDE, counts_as="living"),
        ),
        _AUTO_DETECTED_ENDPOINT if name == "www" else ep("tcp://192.0.2.6:80"),
        down_since={"192.0.2.2": NOW_WALL - 90},
        published=("192.0.2.2", "192.0.2.6"),
        desired=("192.0.2.6", "192.0.2.9"),
        state="degraded",
        sources=("pods.example.org",),
    )
    for name in ("www", "api", "img", "mail", "shop")
)
_SERVER_LAG = ServerLag(
    "ns2.example.org (192.0.2.53)",
    silent=False,
    sentence="answers 192.0.2.1 (TTL 60) for www.example.org A",
    names=("www.example.org A",),
    count=1,
    since_wall=NOW_WALL - 12,
    overdue=False,
)
_UNREACHABLE_SERVER_LAG = replace(
    _SERVER_LAG,
    server="ns3",
    silent=True,
    sentence="does not answer within 2 s",
    count=1001,
    overdue=True,
)
SITES_STATUS = make_status(
    *_LBS_WITH_SITES,
    zones={
        "example.org": replace(
            VERIFIED_ZONE,
            provider="hidden",
            is_in_flight=True,
            lagging=(_SERVER_LAG, _UNREACHABLE_SERVER_LAG),
            unqueried_servers=("ns4 has no address", "ns5 answers REFUSED"),
            lame_servers=("ns5 answers REFUSED",),
            served_ips={RRsetKey("www.example.org", "A"): ("192.0.2.1", "192.0.2.2")},
        ),
        "example.net": replace(
            VERIFIED_ZONE, name="example.net", unverified="-verify-servers is off"
        ),
        "example.com": ZoneView("example.com", None, None, False, 0, None, None, unverified="off"),
    },
    changes=(
        make_change("done1", state="applied", applied_wall=NOW_WALL - 6, plan_id="5f1c.7"),
        make_change(
            "done2",
            state="published",
            created_wall=NOW_WALL - 70,
            applied_wall=NOW_WALL - 69.5,
            published_wall=NOW_WALL - 67,
            failed_to_applied_s=0.5,
            ttl_before=300,
        ),
        make_change("done3", zone="example.com", state="published", published_wall=NOW_WALL - 5),
        make_change("blind", zone="example.net", state="applied", applied_wall=NOW_WALL - 6),
        make_change("same1", state="superseded", after=("192.0.2.1", "192.0.2.2")),
        make_change("many1", state="applying", before=tuple("abcdef"), after=("g",)),
    ),
    operator=OperatorState(
        overrides={
            override.key: override
            for override in (
                _SITE_DRAIN,
                _FORCE_UP_OVERRIDE,
                *(
                    replace(DRAIN_OVERRIDE, endpoint=f"tcp://192.0.2.{i}:80")
                    for i in range(100, 125)
                ),
            )
        }
    ),
    sites=(
        SiteView("fra", 5, SiteCounts(5, 5, 0, 0), _SITE_DRAIN),
        SiteView("ham", 5, SiteCounts(10, 5, 5, 5), None),
        SiteView("ber", 1, SiteCounts(1, 1, 0, 1), None),
    ),
)

# ------------------------------------------------------------------ a follower of a raft cluster


def _follower_sample() -> DaemonSample:
    status = sample_data.BUSY_STATUS
    first_agent, second_agent, third_agent = status.agents
    agents = (
        replace(first_agent, is_suspect=True),
        replace(second_agent, fresh=False, seen_mono=None, report=None),
        third_agent,
    )
    members = tuple(
        replace(
            member,
            role="leader" if member.id == "fra-2" else "follower",
            is_self=member.id == "fra-1",
        )
        for member in sample_data.RAFT_VIEW.members
    )
    unobserved_member = MemberView("ber-5", "10.20.5.5:3648", "voter", "follower", False, "0.1.0")
    cluster = replace(
        sample_data.RAFT_VIEW,
        role="follower",
        leader=("fra-2", "10.20.2.5:3648"),
        members=(
            *members,
            unobserved_member,
            replace(unobserved_member, id="gone-6", reached=False),
        ),
    )
    follower_status = replace(status, agents=agents, lease=None, gate="no full round yet")
    return DaemonSample(follower_status, sample_data.instance_info("raft"), cluster)


# ------------------------------------------------------------------------------ a name alone

_FROZEN_STATUS = make_status(
    make_lb_view(
        "www.example.org",
        ep("tcp://192.0.2.1:80"),
        zone=None,
        desired=("192.0.2.1", "192.0.2.9"),
        published=("192.0.2.1", "192.0.2.2"),
        frozen="its evaluation failed",
        sentence="its evaluation failed",
    ),
    make_lb_view(
        "new.example.org", ep("tcp://192.0.2.3:80", "unknown"), published=None, state="unknown"
    ),
    gate="waiting for a full round",
)


def availability_row(
    lb: str, endpoint: str | None, available: float | None, **fields: object
) -> dict[str, object]:
    """Return the row of a name with one address family, or of an endpoint without drains."""
    row = {
        "lb": lb,
        "endpoint": endpoint,
        "address": endpoint and "192.0.2.1",
        "available": available,
        "up_seconds": 86_400.0,
        "down_seconds": 0.0,
        "unknown_seconds": 0.0,
        "outages": 0,
        "longest_outage_seconds": 0.0,
        "withdrawal_seconds": None,
        "covers_since": "2025-12-30T00:00:00Z",
        "withdrawal_seconds_max": None,
        **fields,
    }
    keys = ("available", "down_seconds", "unknown_seconds", "outages", "longest_outage_seconds")
    return {
        **row,
        "maintenance_seconds": 0.0,
        **{f"in_service_{key}": row[key] for key in keys},
        **{f"ipv4_{key}": None for key in keys},
    }


_AVAILABILITY_ROWS = [
    availability_row("www.example.org", None, 1),
    availability_row(
        *("www.example.org", "tcp://192.0.2.1:80", 0.999537),
        down_seconds=40.0,
        outages=2,
        longest_outage_seconds=31.5,
        withdrawal_seconds=1.25,
    ),
    availability_row("api.example.org", None, None, unknown_seconds=86_400.0),
]

_UNREAD_STATUS = make_status(
    *(
        make_lb_view(
            f"n{i:02}.example.org", ep("tcp://192.0.2.1:80"), state="unknown", published=None
        )
        for i in range(25)
    )
)
_HEALTHY_STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
_EMPTY_STATUS = make_status(agents=(), zones={}, gate="no full round from a quorum of agents yet")

DAEMON_SAMPLES = {
    "crowd": DaemonSample(
        sample_data.BUSY_STATUS,
        sample_data.instance_info("raft"),
        sample_data.RAFT_VIEW,
        sample_data.LOG_ENTRIES,
        sample_data.round_trip_s,
        lambda monitor: 200 if monitor.protocol == "http" else 0,
    ),
    "trouble": DaemonSample(TROUBLED_STATUS),
    "outage": DaemonSample(OUTAGE_STATUS),
    "sites": DaemonSample(SITES_STATUS),
    "follower": _follower_sample(),
    "frozen": DaemonSample(_FROZEN_STATUS),
    "well": DaemonSample(
        _HEALTHY_STATUS,
        replace(INSTANCE_INFO, is_fenced=True),
        log_entries=(
            make_log_entry("www.example.org \x1b[2J is down"),
            make_log_entry("two", member="fra-2"),
        ),
        availability=_AVAILABILITY_ROWS,  # type: ignore[arg-type]
    ),
    "unread": DaemonSample(_UNREAD_STATUS),
    "unpublished": DaemonSample(_UNREAD_STATUS, replace(INSTANCE_INFO, provider=None)),
    "nothing": DaemonSample(_EMPTY_STATUS, replace(INSTANCE_INFO, provider=None, owner_id=None)),
    "removed": DaemonSample(
        _HEALTHY_STATUS,
        replace(INSTANCE_INFO, election="raft"),
        ClusterView("removed", 3, None, ()),
    ),
    "dry-run": DaemonSample(
        replace(_HEALTHY_STATUS, dry_run=True, lease=None, gate=None),
        cluster=replace(SINGLETON_CLUSTER, leader=None),
        availability=(),
    ),
}
assert NOW.wall == NOW_WALL
