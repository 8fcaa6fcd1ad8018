"""Sample data for the console's tests: names in many different states, for each election mode.

The values are plausible, but were not computed by the controller.
"""

from dataclasses import replace

from dnslb.control.serializers import InstanceInfo
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.cluster import ClusterView, MemberView
from dnslb.model.operator_commands import Approval, OperatorState, Override, Pause
from dnslb.model.views.status import (
    AlertFacts,
    ControllerStatus,
    EndpointView,
    LogEntry,
    StatusAlert,
)
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.model.votes.recent_votes import RecentVotes
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW_WALL,
    SINGLETON_CLUSTER,
    ep,
    make_agent_view,
    make_change,
    make_lb_config,
    make_lb_view,
    make_status,
)

AGENT_NAMES = ("fra-1", "fra-2", "ams-3")


def endpoint_views(
    prefix: str, count: int, protocol: str = "https", port: int = 443
) -> list[EndpointView]:
    return [
        ep(f"{protocol}://{prefix}.{i}:{port}", since_wall=NOW_WALL - 86_400 * i)
        for i in range(10, 10 + count)
    ]


def _endpoint_published_as(url: str, address: str) -> EndpointView:
    """Build an endpoint whose checked address differs from its published address."""
    return ep(url, "up")._replace(
        endpoint=EndpointSpec(Monitor.from_url(url), address), since_wall=NOW_WALL - 7200
    )


api_endpoints = endpoint_views("192.0.2", 4)
api_endpoints[2] = ep(
    "https://192.0.2.12:443",
    "down",
    since_wall=NOW_WALL - 42,
    reason="3 of 3 agents say down: connect: timed out after 1 s",
    published=True,
)
shop_endpoints = [
    ep(
        f"https://198.51.100.{i}:443",
        "down",
        since_wall=NOW_WALL - 671,
        published=True,
        reason="3 of 3 agents say down: HTTP 502",
    )
    for i in (10, 11)
] + [ep("https://198.51.100.12:443", since_wall=NOW_WALL - 86_400)]
DRAIN_OVERRIDE = Override(
    "img.example.org",
    "http://203.0.113.13:80",
    "drain",
    "disk swap INC-4471",
    "kim",
    NOW_WALL - 5400,
    NOW_WALL + 1800,
)
img_endpoints = [
    ep("http://203.0.113.12:80", since_wall=NOW_WALL - 259_200),
    ep(
        "http://203.0.113.13:80",
        override=DRAIN_OVERRIDE,
        counts_as="drained",
        published=False,
        reason="drained by kim: disk swap INC-4471",
        since_wall=NOW_WALL - 172_800,
    ),
    _endpoint_published_as("http://10.1.0.14:8081/ready", "203.0.113.14"),
]


def round_trip_s(monitor: Monitor) -> float | None:
    """Return the local agent's round-trip time; there is none for a check that timed out."""
    if monitor.host == "192.0.2.12":
        return None
    return {"https": 0.0234, "http": 0.0042, "tcp": 0.0007}[monitor.protocol]


BUSY_STATUS: ControllerStatus = make_status(
    make_lb_view(
        "api.example.org",
        *api_endpoints,
        state="degraded",
        config=make_lb_config(min_published=2),
        sentence="3 of 4 endpoints are living",
        down_since={"192.0.2.12": NOW_WALL - 42},
    ),
    make_lb_view(
        "img.example.org", *img_endpoints, state="degraded", sentence="2 of 3 endpoints are living"
    ),
    make_lb_view("mail.example.org", *endpoint_views("203.0.113", 3, "tcp", 25)),
    make_lb_view(
        "shop.example.org",
        *shop_endpoints,
        state="degraded",
        config=make_lb_config(min_published=2),
        ttl=30,
        sentence="1 of 3 endpoints is living; 2 withdrawals are held by the guard",
        down_since=dict.fromkeys(("198.51.100.10", "198.51.100.11"), NOW_WALL - 671),
    ),
    make_lb_view(
        "www.example.org", *endpoint_views("192.0.2", 2, "http", 80), ep("http://[2001:db8::80]:80")
    ),
    changes=(
        make_change(
            "5f1c9a02",
            key=RRsetKey("shop.example.org", "A"),
            ttl=30,
            state="held",
            before=("198.51.100.10", "198.51.100.11", "198.51.100.12"),
            after=("198.51.100.12",),
            created_wall=NOW_WALL - 670,
            reason="2 of 3 addresses would be withdrawn within 60 s, and max-withdraw is 50%",
        ),
        make_change(
            "0b77d1e4",
            key=RRsetKey("api.example.org", "A"),
            state="pending",
            before=("192.0.2.10", "192.0.2.11", "192.0.2.12", "192.0.2.13"),
            after=("192.0.2.10", "192.0.2.11", "192.0.2.13"),
            created_wall=NOW_WALL - 3,
            not_before_wall=NOW_WALL + 18,
            reason="192.0.2.12 is down: 3 of 3 agents say so",
        ),
        make_change(
            "c0ffee01",
            state="published",
            created_wall=NOW_WALL - 1840,
            applied_wall=NOW_WALL - 1839.6,
            published_wall=NOW_WALL - 1838.2,
            failed_to_applied_s=0.4,
            before=("192.0.2.10", "192.0.2.11"),
            after=("192.0.2.10",),
            reason="192.0.2.11 is down: 3 of 3 agents say so",
            plan_id="5f1c.7",
        ),
    ),
    operator=OperatorState(overrides={DRAIN_OVERRIDE.key: DRAIN_OVERRIDE}),
    attention=(
        StatusAlert(
            "critical",
            "held-withdrawal",
            "5f1c9a02",
            NOW_WALL - 670,
            "shop.example.org A: 198.51.100.10 and 198.51.100.11 are dead, and taking them "
            "out would leave 1 of 3; max-withdraw is 50%",
            "dnslbctl approve 5f1c9a02, or dnslbctl drop 5f1c9a02 to leave it",
            facts=AlertFacts(held_ids=("5f1c9a02",)),
        ),
        StatusAlert(
            "warning",
            "agent-silent",
            "ams-3",
            NOW_WALL - 94,
            "ams-3 has been silent for 94 s, and its votes do not count",
            "look at the agent ams-3: its process, network, certificate and clock",
        ),
        StatusAlert(
            "warning",
            "released",
            "old.example.org",
            NOW_WALL - 7200,
            "old.example.org left the configuration; its records stay in DNS as they are",
            "dnslbctl release old.example.org to forget it, or with --delete to remove its records",
        ),
        StatusAlert(
            "info",
            "degraded",
            "api.example.org",
            NOW_WALL - 42,
            "api.example.org: 3 of 4 endpoints live",
            "dnslbctl why api.example.org",
        ),
    ),
    released_names=("old.example.org",),
)


def _with_agents(status: ControllerStatus) -> ControllerStatus:
    """Add three agents, of which one is not reporting and one disagrees on one endpoint."""
    agent_views = []
    votes = bytearray(status.agents[0].report.votes)  # type: ignore[union-attr]
    for name in AGENT_NAMES:
        agent_view = make_agent_view(name, status.monitors, bytes(votes))
        if name == "ams-3":
            agent_view = replace(
                agent_view, fresh=False, seen_mono=1000.0 - 94, sentence="silent for 94 s"
            )
        agent_views.append(agent_view)
    assert {*votes} <= {UP, DOWN, UNKNOWN}
    return replace(status, agents=tuple(agent_views), recent=_recent_votes(status))


def _recent_votes(status: ControllerStatus) -> RecentVotes:
    """Build the recent votes: failed endpoints were up until their failure, and one flapped."""
    down_since_by_index = {
        status.monitors.index_of[endpoint.endpoint.monitor]: endpoint.since_wall
        for lb_view in status.loadbalancers.values()
        for endpoint in lb_view.endpoints
        if endpoint.verdict.state == "down"
    }
    flapping_index = status.monitors.index_of[Monitor.from_url("https://192.0.2.13:443")]
    recent_votes = RecentVotes()
    for ago_s in range(1200, -1, -10):
        vote_wall = NOW_WALL - ago_s
        votes = bytearray([UP] * len(status.monitors))
        for monitor_index, down_wall in down_since_by_index.items():
            votes[monitor_index] = DOWN if vote_wall >= down_wall else UP
        votes[flapping_index] = DOWN if ago_s in (430, 440, 200) else UP
        votes_by_agent = {name: bytes(votes) for name in AGENT_NAMES[:2]}
        recent_votes = recent_votes.with_votes(
            {**votes_by_agent, AGENT_NAMES[2]: b""}, status.monitors, vote_wall
        )
    return recent_votes


BUSY_STATUS = _with_agents(BUSY_STATUS)
PAUSE = Pause("", "INC-4471 move of the data centre", "kim", NOW_WALL - 300, NOW_WALL + 1500)
PAUSED_STATUS = replace(
    BUSY_STATUS,
    operator=OperatorState(overrides={DRAIN_OVERRIDE.key: DRAIN_OVERRIDE}, pauses={"": PAUSE}),
)
APPROVAL = Approval("5f1c9a02", "kim", NOW_WALL)

RAFT_VIEW = ClusterView(
    cluster_id="c1",
    role="leader",
    term=42,
    leader=("fra-1", "10.20.1.5:3648"),
    members=(
        MemberView(
            "fra-1",
            "10.20.1.5:3648",
            "voter",
            "leader",
            True,
            "0.1.0",
            "abcdef0123",
            None,
            184_207,
            0,
            True,
        ),
        MemberView(
            "fra-2",
            "10.20.2.5:3648",
            "voter",
            "follower",
            False,
            "0.1.0",
            "abcdef0123",
            0.1,
            184_207,
            0,
            True,
        ),
        MemberView(
            "ams-3",
            "10.20.3.5:3648",
            "voter",
            "follower",
            False,
            "0.1.0",
            "abcdef0123",
            312.0,
            182_166,
            2041,
            False,
        ),
        MemberView(
            "waw-4",
            "10.20.4.5:3648",
            "nonvoter",
            "follower",
            False,
            "0.2.0",
            "fedcba9876",
            0.2,
            184_089,
            118,
            True,
        ),
    ),
)
LONG_MEMBER_IDS = ("identifier_1", "identifier_2", "identifier_3")
LONG_IDS_VIEW = replace(
    RAFT_VIEW,
    leader=(LONG_MEMBER_IDS[0], "10.20.1.5:3648"),
    members=tuple(
        replace(m, id=i) for m, i in zip(RAFT_VIEW.members, LONG_MEMBER_IDS, strict=False)
    ),
)
"""Members whose IDs share a prefix and fill their column; the third voter is down."""
K8S_VIEW = ClusterView(
    role="standby",
    term=12,
    leader=("dnslb-7d9f-x2x1", ""),
    members=(
        MemberView(
            "dnslb-7d9f-x2x1",
            "",
            "voter",
            "leader",
            False,
            "0.1.0",
            "abcdef0123",
            1.2,
            reached=True,
        ),
        MemberView("fra-1", "", "voter", "standby", True, "0.1.0", "abcdef0123"),
    ),
)
SINGLETON_VIEW = replace(
    SINGLETON_CLUSTER,
    leader=("fra-1", ""),
    members=(replace(SINGLETON_CLUSTER.members[0], id="fra-1"),),
)
CLUSTER_VIEWS = {
    "raft": RAFT_VIEW,
    "long": LONG_IDS_VIEW,
    "k8s": K8S_VIEW,
    "singleton": SINGLETON_VIEW,
}


def instance_info(election_mode: str = "singleton") -> InstanceInfo:
    """Describe the watched instance. With ``long``, it uses Raft and has the widest header."""
    if election_mode == "long":
        return replace(instance_info("raft"), instance_id=LONG_MEMBER_IDS[0], is_fenced=False)
    return replace(
        INSTANCE_INFO,
        instance_id="fra-1",
        owner_id="example-eu",
        election=election_mode,
        provider="bind",
        is_fenced=election_mode != "k8s",
    )


def make_log_entry(kind: str, message: str, ago_s: float, **fields: object) -> LogEntry:
    return LogEntry(NOW_WALL - ago_s, kind, message, fields)


LOG_ENTRIES = (
    make_log_entry("role", "fra-1 leads, term 42", 3590),
    make_log_entry("command", "kim drained http://203.0.113.13:80 in img.example.org", 5400 - 1800),
    make_log_entry(
        "verdict",
        "https://198.51.100.10:443: health check failed",
        671,
        lb="shop.example.org",
    ),
    make_log_entry(
        "held", "5f1c9a02 is held: shop.example.org A would lose 2 of 3", 670, lb="shop.example.org"
    ),
    make_log_entry("agent", "ams-3 is silent: its votes do not count", 94),
    make_log_entry(
        "verdict", "https://192.0.2.12:443: health check failed", 42, lb="api.example.org"
    ),
)
