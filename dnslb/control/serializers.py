"""Converts model values into control API messages. No I/O.

Ages are computed only here, from readings of a single clock. Unknown values are null, never zero or
empty. Large responses are produced in chunks that take a few milliseconds each, so that other tasks
can run in between and no complete response is held in memory.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from operator import attrgetter
from typing import Final, Literal, NamedTuple, get_args

import msgspec

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.api.messages import AgentVote, Vote
from dnslb.control.alert_facts import alert_message_with_facts, incident_messages
from dnslb.control.client_impact import flapping_message
from dnslb.control.scheduled_drains import scheduled_drain_messages
from dnslb.control.served_records import served_dns_message
from dnslb.control.windows import current_or_next_maintenance, maintenance_summary, window_entries
from dnslb.model.address_endpoint_ids import to_endpoint_id
from dnslb.model.balancers.auto_checks.rates import is_infrequent_page_check
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.checks.exec_check import EXEC, NOT_RUN_BY_AGENTS_TEXT
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Approval, Cordon, Override, Pause
from dnslb.model.views.removed_addresses import removed_addresses
from dnslb.model.views.status import (
    AgentView,
    ChangeView,
    ControllerStatus,
    Decision,
    EndpointView,
    LoadBalancerView,
    LogEntry,
    SiteView,
    ZoneView,
)
from dnslb.model.votes.health import UNKNOWN, Report

UNHEALTHY_SHOWN_MAX = 20
_OmittedIfEmpty = Literal[
    "names_awaiting_evaluation",
    "names_awaiting_checks",
    "names_awaiting_up_after",
    "removed_addresses",
    "server_names",
    "server_groups",
    "scheduled_drains",
]
OVERRIDES_SHOWN_MAX = 20
ENDED_DISPLAY_S = 3600.0
STATE_ORDER = ("down", "unknown", "degraded", "healthy")
_OPEN_CHANGE_STATES = frozenset({"pending", "held", "applying", "failed"})


@dataclass(slots=True)
class InstanceInfo:
    """Facts about the running daemon that the control API reports.

    Only ``provider`` and ``is_fenced`` can change, when a reload adds a provider.
    """

    instance_id: str
    version: str
    election: str
    port: int
    start_time: Now
    """The start time of the process, on all three clocks."""
    socket: str = ""
    owner_id: str | None = None
    provider: str | None = None
    is_fenced: bool = False
    address: str = ""
    """The address at which other members and remote clients reach this instance, or ""."""


def time_or_none(wall_s: float | None) -> str | None:
    return None if wall_s is None else to_time(wall_s)


# -------------------------------------------------------------------------------------- status


def status_message(
    instance_info: InstanceInfo, status: ControllerStatus, cluster: ClusterView, now: Now
) -> messages.Status:
    lbs = list(status.loadbalancers.values())
    change_states = [change.state for change in status.changes]
    leader = cluster.leader
    seen_wall = status.leader_seen_wall
    unhealthy_lbs = sorted(
        (view for view in lbs if view.state != "healthy"),
        key=_trouble_order,
    )
    overrides = sorted(status.operator.all_overrides, key=attrgetter("created_wall"))
    message: messages.Status = {
        "instance_id": instance_info.instance_id,
        "owner_id": instance_info.owner_id,
        "version": instance_info.version,
        "election": instance_info.election,
        "role": cluster.role,
        "leader": None if leader is None else {"id": leader[0], "address": leader[1]},
        "term": cluster.term,
        "provider": instance_info.provider,
        "fenced": instance_info.is_fenced,
        "paused": status.is_paused,
        "dry_run": status.dry_run,
        "uptime_seconds": round(now.boot - instance_info.start_time.boot, 3),
        "port": instance_info.port,
        "loadbalancers": _count_by_state(lbs, status.unevaluated_count),
        "pending_changes": change_states.count("pending") + change_states.count("applying"),
        "held_changes": change_states.count("held"),
        "withdrawing": sum(map(_is_withdrawing, lbs)),
        "stale": leader is None,
        "leader_seen_at": None if leader or not seen_wall else to_time(seen_wall),
        "attention": [
            alert_message_with_facts(a, status.loadbalancers, status.server_by_address)
            for a in status.attention
        ],
        "at": to_time(now.wall),
        "revision": status.revision,
        "cluster_id": cluster.cluster_id,
        "socket": instance_info.socket,
        # Use the precomputed counts: iterating would build a view for each of thousands of
        # endpoints.
        "endpoints": {
            "total": sum(view.total for view in lbs),
            "living": sum(view.healthy_count for view in lbs),
        },
        "published_addresses": sum(len(view.published or ()) for view in lbs),
        "unread_names": sum(view.published is None for view in lbs) + status.unevaluated_count,
        "troubled": [lb_summary_message(view) for view in unhealthy_lbs[:UNHEALTHY_SHOWN_MAX]],
        "agents": [agent_message(agent, now) for agent in status.agents],
        "zones": [zone_message(zone) for zone in status.zones.values()],
        "pauses": [pause_message(pause) for pause in status.operator.pauses.values()],
        "gate": status.gate,
        "released": list(status.released_names),
        "sites": [site_message(site) for site in status.sites],
        **served_dns_message(status),
        "overrides": [override_list_entry(o, status) for o in overrides[:OVERRIDES_SHOWN_MAX]],
        "overrides_total": len(overrides),
        "flapping": flapping_message(status),
        "incidents": incident_messages(status, now.wall),
        "maintenance": maintenance_summary(status),
        "names_awaiting_evaluation": status.unevaluated_count,
        "names_awaiting_checks": sum(view.awaits_page_checks for view in lbs),
        "names_awaiting_up_after": sum(view.only_awaits_up_after for view in unhealthy_lbs),
        "removed_addresses": len(removed_addresses(status)),
        "server_names": dict(status.server_by_address),
        "server_groups": {group: list(names) for group, names in status.servers_by_group.items()},
        "scheduled_drains": scheduled_drain_messages(status),
    }
    optional_keys: tuple[_OmittedIfEmpty, ...] = get_args(_OmittedIfEmpty)
    for key in optional_keys:
        if not message[key]:
            del message[key]
    if not message["maintenance"]["windows_total"]:
        del message["maintenance"]
    return message


def _trouble_order(view: LoadBalancerView) -> tuple[object, ...]:
    """Put the worst first. Planned downtime must not push another name out of a short list."""
    return view.frozen is None, bool(view.maintenance), STATE_ORDER.index(view.state), view.name


def _count_by_state(
    lbs: list[LoadBalancerView], unevaluated_count: int
) -> messages.LoadBalancerCounts:
    states = [view.state for view in lbs]
    return {
        "total": len(lbs) + unevaluated_count,
        "healthy": states.count("healthy"),
        "degraded": states.count("degraded"),
        "down": states.count("down"),
        "unknown": states.count("unknown") + unevaluated_count,
    }


def _is_withdrawing(lb: LoadBalancerView) -> bool:
    return lb.published != lb.desired and not set(lb.published or ()).issubset(lb.desired)


def site_message(site: SiteView) -> messages.Site:
    return {
        "name": site.name,
        "names": site.names,
        "addresses": {"total": site.counts.total, "living": site.counts.healthy},
        "published_addresses": site.counts.published,
        "override": override_message(site.override),
    }


def lb_summary_message(view: LoadBalancerView) -> messages.LoadBalancerSummary:
    message: messages.LoadBalancerSummary = {
        "name": view.name,
        "zone": view.zone,
        "state": view.state,
        "published": None if view.published is None else list(view.published),
        "desired": list(view.desired),
        "endpoints": {"total": view.total, "living": view.healthy_count},
        "rule": view.rule,
        "sentence": view.sentence,
        "frozen": view.frozen,
    }
    if view.maintenance:
        message["in_maintenance"] = True
    return message


def agent_message(agent: AgentView, now: Now) -> messages.Agent:
    age_s = None if agent.seen_mono is None else max(now.mono - agent.seen_mono, 0.0)
    return {
        "name": agent.name,
        "fresh": agent.fresh,
        "suspect": agent.is_suspect,
        "age_seconds": None if age_s is None else round(age_s, 3),
        "seen_at": None if age_s is None else to_time(now.wall - age_s),
        "healthy": agent.healthy,
        "skew_seconds": agent.skew_s,
        "sentence": agent.sentence,
    }


def zone_message(zone: ZoneView) -> messages.Zone:
    return {
        "name": zone.name,
        "last_read_at": time_or_none(zone.last_read_wall),
        "last_success_at": time_or_none(zone.last_success_wall),
        "in_flight": zone.is_in_flight,
        "failures": zone.failure_count,
        "error": zone.error,
        "blocked": zone.blocked,
        "lagging": [
            {
                "server": lag.server,
                "silent": lag.silent,
                "sentence": lag.sentence,
                "names": list(lag.names),
                "count": lag.count,
                "since": to_time(lag.since_wall),
                "overdue": lag.overdue,
            }
            for lag in zone.lagging
        ],
        "unasked": list(zone.unqueried_servers),
        "unverified": zone.unverified,
        "provider": zone.provider,
        "not_serving": list(zone.lame_servers),
        "silent": zone.silent,
    }


def pause_message(pause: Pause) -> messages.Pause:
    return {
        "scope": pause.scope,
        "reason": pause.reason,
        "by": pause.by,
        "created_at": to_time(pause.created_wall),
        "expires_at": time_or_none(pause.expires_wall),
    }


def member_messages(cluster: ClusterView) -> list[messages.Member]:
    return [
        {
            "id": member.id,
            "address": member.address,
            "suffrage": member.suffrage,
            "role": member.role,
            "self": member.is_self,
            "last_contact_seconds": member.last_contact_s,
            "match_index": member.match_index,
            "lag": member.lag,
            "reached": member.reached,
            "version": member.version,
            "config_digest": member.config_digest,
        }
        for member in cluster.members
    ]


# ----------------------------------------------------------------------------------- endpoints


def detected_check_messages(status: ControllerStatus) -> Iterator[messages.DetectedCheck]:
    for name, stored in sorted(status.auto_checks.items()):
        check = stored.check
        if check.protocol in ("https", "http", "tcp"):  # Not while ``learn`` detects it again.
            yield {
                "lb": name,
                "protocol": check.protocol,
                "port": check.port,
                "status": check.status,
                "redirect": check.leads_to,
                "unverified": check.unverified,
                "down": _auto_check_failures(status, name),
            }


def _auto_check_failures(status: ControllerStatus, name: str) -> dict[str, str]:
    lb_view = status.loadbalancers.get(name)
    return {
        view.endpoint.address: str(view.down_reason or view.reason)
        for view in (lb_view.endpoints if lb_view else ())
        if view.request_url and view.verdict.state == "down"
    }


def endpoint_message(lb: str, view: EndpointView, vote_lookup: VoteLookup) -> messages.Endpoint:
    message: messages.Endpoint = {
        "lb": lb,
        "endpoint": view.endpoint.label,
        "address": view.endpoint.address,
        "state": view.verdict.state,
        "override": override_message(view.override),
        "published": view.published,
        "since": to_time(view.since_wall),
        "votes": vote_lookup.for_endpoint(view),
        "reason": view.reason,
        "counts_as": view.counts_as,
        "priority": view.endpoint.priority,
        "flaps": view.flap_count,
        "site": view.endpoint.site or None,
        "history": vote_lookup.recent_results.levels(vote_lookup.index_of(view)).combined_levels,
        "settles_at": time_or_none(view.settles_wall),
    }
    if view.request_url:
        message["asks"] = view.request_url
    if view.omission_reason:
        message["omission"] = view.omission_reason
    if view.server_name:
        message["server_name"] = view.server_name
    return message


def host_name(view: EndpointView) -> str | None:
    """Return the configured host name that resolved to the endpoint's address, if any."""
    return view.host_names[0].removesuffix(".") if view.host_names else None


def add_service_field(message: messages.Endpoint, view: EndpointView) -> None:
    """Name the service that the endpoint's check speaks, which its ``tcp://`` URL omits."""
    if service := view.endpoint.monitor.service:
        message["service"] = service


def override_message(override: Override | None) -> messages.EndpointOverride | None:
    if override is None:
        return None
    message: messages.EndpointOverride = {
        "kind": override.kind,
        "reason": override.reason,
        "by": override.by,
        "expires_at": time_or_none(override.expires_wall),
        "site": override.site,
    }
    if isinstance(override, Cordon):
        message["node"] = override.node
    else:
        message["created_at"] = to_time(override.created_wall)
    if override.has_lost_check:
        message["subject"] = override.endpoint
    if override.is_over_drain:
        message["over_drain"] = True
    return message


# --------------------------------------------------------------------- changes, commands, events


def is_listed_by_default(change: ChangeView, now: Now) -> bool:
    """Return whether ``dnslbctl changes`` lists the change without ``--all``.

    It does if the change is unfinished, finished within the last hour, or replaced records that
    resolvers may still have cached.
    """
    if change.state in _OPEN_CHANGE_STATES:
        return True
    ended_wall = change.published_wall or change.applied_wall or change.created_wall
    is_cached = change.cached_until_wall is not None and now.wall < change.cached_until_wall
    return change.state != "superseded" and (now.wall - ended_wall <= ENDED_DISPLAY_S or is_cached)


def change_message(change: ChangeView) -> messages.Change:
    message: messages.Change = {
        "id": change.id,
        "zone": change.zone,
        "name": change.key.name,
        "type": change.key.rtype,
        "before": list(change.before),
        "after": list(change.after),
        "ttl": change.ttl,
        "reason": change.reason,
        "state": change.state,
        "created_at": to_time(change.created_wall),
        "not_before": time_or_none(change.not_before_wall),
        "attempts": change.attempts,
        "error": change.error,
        "applied_at": time_or_none(change.applied_wall),
        "published_at": time_or_none(change.published_wall),
        "cause": change.cause,
        "plan_id": change.plan_id,
        "failover_seconds": None if change.failover_s is None else round(change.failover_s, 3),
        "cached_until": time_or_none(change.cached_until_wall),
    }
    if change.replica_cache_s:
        message["replica_cache_seconds"] = change.replica_cache_s
    if change.is_serial_increment:
        message["serial_only"] = True
    if change.state == "held" and change.hold:
        message["hold"] = change.hold
    if change.state == "held" and change.dropped:
        message["rejected"] = True
    return message


def override_list_entry(override: Override, status: ControllerStatus) -> messages.StandingOrder:
    entry: messages.StandingOrder = {
        "kind": override.kind,
        "subject": override.endpoint,
        "label": status.get_display_name(override.lb, override.endpoint),
        "lb": override.lb or None,
        "endpoint": None if override.site else to_endpoint_id(override.endpoint),
        "reason": override.reason,
        "by": override.by,
        "created_at": to_time(override.created_wall),
        "expires_at": time_or_none(override.expires_wall),
    }
    if override.match == "nothing":
        entry["unmatched"] = True
    if status.operator.is_suspended(override):
        entry["suspended"] = True
    if server_name := status.server_by_address.get(override.target):
        entry["server_name"] = server_name
        entry["address"] = override.target
    return entry


def active_command_messages(status: ControllerStatus) -> list[messages.StandingOrder]:
    """Return all active overrides, then pauses, approvals, rejections, deletions and windows."""
    operator_state = status.operator
    rows = [override_list_entry(override, status) for override in operator_state.all_overrides]
    for pause in operator_state.pauses.values():
        row = _command_entry("pause", pause.scope or "all DNS changes", pause)
        rows.append({**row, "reason": pause.reason, "expires_at": time_or_none(pause.expires_wall)})
    rows += [_command_entry("approve", id_, a) for id_, a in operator_state.approvals.items()]
    rows += [_command_entry("drop", held_id, a) for held_id, a in operator_state.rejections.items()]
    rows += [_command_entry("delete", name, a) for name, a in operator_state.deletions.items()]
    return [*rows, *window_entries(status)]


def _command_entry(kind: str, subject: str, command: Approval | Pause) -> messages.StandingOrder:
    return {
        "kind": kind,  # type: ignore[typeddict-item]
        "subject": subject,
        "lb": None,
        "endpoint": None,
        "reason": "",
        "by": command.by,
        "created_at": to_time(command.created_wall),
        "expires_at": None,
    }


EVENT_NAMES_MAX = 3000
"""An event with more names is sent without them, because clients read lines of at most 1 MiB."""


def event_message(seq: int, entry: LogEntry) -> dict[str, object]:
    """Return a log entry as an API event: its own fields plus seq, at, kind and message."""
    fields = dict(entry.fields)
    if isinstance(names := fields.get("names"), list) and len(names) > EVENT_NAMES_MAX:
        del fields["names"]
    return {
        **fields,
        "seq": seq,
        "at": to_time(entry.at_wall),
        "kind": entry.kind,
        "message": entry.message,
    }


def decision_message(decision: Decision) -> messages.PastDecision:
    return {
        "at": to_time(decision.at_wall),
        "desired": list(decision.desired),
        "rule": decision.rule,
        "sentence": decision.sentence,
    }


VOTE_NAMES: Final[tuple[Vote, Vote, Vote]] = ("unknown", "up", "down")
VOTE_LETTERS: Final = "?ud"
_VOTE_LETTER_TABLE: Final = VOTE_LETTERS.encode().ljust(256, b"?")

type RoundTripLookup = Callable[[Monitor], float | None]
"""Returns the round-trip time of a monitor's last check in seconds, or None if it is unknown."""


def no_round_trip(monitor: Monitor) -> None:
    """Return None; the `RoundTripLookup` implementation for an instance that runs no
    health checks.
    """


type HttpStatusLookup = Callable[[Monitor], int]
"""Returns the HTTP status code of a monitor's last check if the check passed, otherwise 0."""


def no_http_status(monitor: Monitor) -> int:
    """Return 0; the `HttpStatusLookup` implementation for an instance that runs no
    health checks.
    """
    return 0


def _no_vote_reason(report: Report, index: int) -> str:
    """Explain why an agent cast no vote, when its report gives no reason."""
    monitor = report.monitors.monitors[index]
    if monitor.protocol == EXEC:
        return NOT_RUN_BY_AGENTS_TEXT
    if not report.complete or is_infrequent_page_check(monitor):
        return "not checked yet"
    if monitor.is_go_compatible:
        return "no vote; a problem on the agent's host or network prevents the check"
    return "no vote; the agent has a host or network problem, or is too old for this check"


class BuiltInAgent(NamedTuple):
    """This instance's built-in agent, the only one whose round-trip times are known here."""

    name: str
    round_trip_s_of: RoundTripLookup
    http_status_of: HttpStatusLookup = no_http_status


class VoteLookup:
    """Looks up the agents' votes on an endpoint in one `ControllerStatus`, as of ``now``.

    An agent without a fresh report votes unknown. Right after a reload, a report may refer to the
    previous monitor list; its votes are then looked up by monitor instead of by index.

    ``built_in`` supplies the built-in agent's round-trip times. They are not part of the status,
    which would otherwise change with every check and wake all watchers.
    """

    def __init__(
        self, status: ControllerStatus, now: Now, built_in: BuiltInAgent | None = None
    ) -> None:
        # The vote history of the last few minutes.
        self.recent_results = status.recent.advanced_to(now.wall)
        self._built_in_agent = built_in
        self._monitors = status.monitors
        self._agents = status.agents
        self._report_ages_s = [
            None if agent.seen_mono is None else round(max(now.mono - agent.seen_mono, 0.0), 3)
            for agent in status.agents
        ]

    @cached_property
    def _vote_letters_per_agent(self) -> list[str]:
        """The votes of each agent, as a string with one letter per monitor.

        The string is empty if the agent's report is based on a different list of monitors.
        """
        vote_strings = []
        for agent in self._agents:
            report = agent.report
            if report is None or not agent.fresh:
                vote_strings.append("?" * len(self._monitors))
            elif report.monitors is self._monitors:
                vote_strings.append(report.votes.translate(_VOTE_LETTER_TABLE).decode("ascii"))
            else:
                vote_strings.append("")
        return vote_strings

    def index_of(self, view: EndpointView) -> int | None:
        """Return the index of an endpoint's monitor; None if it is not in the list."""
        return self._monitors.index_of.get(view.monitors[0]) if view.monitors else None

    def _latest_vote(self, agent: AgentView, monitor_index: int | None) -> tuple[int | None, str]:
        """Return an agent's latest vote on a monitor (None if it has none) and its message."""
        report = agent.report
        if report is None:
            return None, "no report yet"
        report_index = monitor_index
        if report_index is not None and report.monitors is not self._monitors:
            monitor = self._monitors.monitors[report_index]
            report_index = self._monitors.find_in(report.monitors, monitor)
        if report_index is None:
            return None, "not checked yet"
        vote = report.votes[report_index]
        message = str(report.reasons.get(report_index, ""))
        if vote == UNKNOWN and not message:
            message = _no_vote_reason(report, report_index)
        return vote, message

    def for_endpoint(self, view: EndpointView) -> dict[str, AgentVote]:
        """Return each agent's vote on the endpoint, with the vote's age and message."""
        votes: dict[str, AgentVote] = {}
        index = self.index_of(view)
        levels_by_agent = self.recent_results.levels(index).by_agent
        for agent, age_s in zip(self._agents, self._report_ages_s, strict=True):
            vote, message = self._latest_vote(agent, index)
            vote_name = VOTE_NAMES[vote or 0]
            if vote is not None and not agent.fresh:
                reason = "not reporting"
                if agent.is_disregarded:
                    reason = agent.sentence.removeprefix(f"{agent.name} ")
                message = f"{reason}; its last vote was {vote_name}"
                vote_name = "unknown"
            votes[agent.name] = {"vote": vote_name, "age_seconds": age_s, "message": message}
            if agent.name in levels_by_agent:
                votes[agent.name]["history"] = levels_by_agent[agent.name]
        built_in_agent = self._built_in_agent
        if built_in_agent is not None and built_in_agent.name in votes:
            rtt_s = built_in_agent.round_trip_s_of(view.endpoint.monitor)
            if rtt_s is not None:
                votes[built_in_agent.name]["round_trip_seconds"] = round(rtt_s, 6)
            if http_status := built_in_agent.http_status_of(view.endpoint.monitor):
                votes[built_in_agent.name]["status"] = http_status
        return votes

    def vote_letters(self, view: EndpointView) -> str:
        """Return the votes on the endpoint as one letter per agent: u (up), d (down) or ?
        (unknown).
        """
        index = self.index_of(view)
        if index is None:
            return "?" * len(self._agents)
        return "".join(
            [
                letters[index] if letters else VOTE_LETTERS[self._latest_vote(agent, index)[0] or 0]
                for letters, agent in zip(self._vote_letters_per_agent, self._agents, strict=True)
            ]
        )


VOTES_PER_CHUNK = 600

_encoder = msgspec.json.Encoder(enc_hook=str)
_lenient_encoder = json.JSONEncoder(default=str, ensure_ascii=False, separators=(",", ":"))


def to_json(value: object) -> bytes:
    """Encode ``value`` as compact JSON. Values of unsupported types are converted to strings."""
    try:
        return _encoder.encode(value)
    # The text contains a lone surrogate, which only the slower encoder accepts.
    except UnicodeEncodeError:
        return _lenient_encoder.encode(value).encode("utf-8", "replace")


def endpoints_per_chunk(status: ControllerStatus) -> int:
    """Return the number of endpoints in one chunk of a streamed response."""
    return max(VOTES_PER_CHUNK // (len(status.agents) + 1), 1)


def endpoint_chunks(
    status: ControllerStatus,
    now: Now,
    built_in_agent: BuiltInAgent | None = None,
    *,
    lb: str | None = None,
    selector: str | None = None,
    with_services: bool = False,
) -> Iterator[bytes]:
    """Yield a JSON list of `messages.Endpoint` in chunks.

    ``lb`` restricts the list to one load balancer, at every provider that the name refers to.
    ``selector`` restricts it to the matching endpoints. With ``with_services``, each
    endpoint names its service; see `add_service_field`.
    """
    lb_names = None if lb is None else status.matching_names(lb, status.loadbalancers)
    vote_lookup = VoteLookup(status, now, built_in_agent)
    selector = None if selector is None else status.current_selector(normalize_selector(selector))
    chunk_size = endpoints_per_chunk(status)
    separator = b"["
    json_items: list[bytes] = []
    for view in status.loadbalancers.values():
        if lb_names is not None and view.name not in lb_names:
            continue
        for endpoint in view.endpoints:
            if selector is None or endpoint.matches_selector(selector):
                message = endpoint_message(view.name, endpoint, vote_lookup)
                if view.published is None:
                    message["unread"] = True
                if with_services:
                    add_service_field(message, endpoint)
                json_items.append(to_json(message))
            if len(json_items) >= chunk_size:
                yield separator + b",\n".join(json_items)
                separator = b",\n"
                json_items = []
        if not json_items and selector is not None:
            # No endpoint has matched yet, so yield an empty chunk to let other tasks run.
            yield b""
    yield (separator if json_items or separator == b"[" else b"") + b",\n".join(json_items) + b"]\n"


def json_list_chunks(items: Iterable[object], chunk_size: int = 200) -> Iterator[bytes]:
    """Yield a JSON list of small objects in chunks of ``chunk_size`` items."""
    separator = b"["
    json_items: list[bytes] = []
    for item in items:
        json_items.append(to_json(item))
        if len(json_items) >= chunk_size:
            yield separator + b",\n".join(json_items)
            separator = b",\n"
            json_items = []
    yield (separator if json_items or separator == b"[" else b"") + b",\n".join(json_items) + b"]\n"


# ------------------------------------------------------------------------------ the watch stream


def watch_row(view: EndpointView, vote_lookup: VoteLookup) -> messages.WatchRow:
    """Return an endpoint as a list of values in the order of `messages.WATCH_ROW`."""
    return [
        view.endpoint.label,
        view.endpoint.address,
        view.verdict.state,
        view.counts_as,
        view.published,
        to_time(view.since_wall),
        vote_lookup.vote_letters(view),
        override_message(view.override),
        view.endpoint.priority,
        view.flap_count,
        view.reason,
        view.endpoint.site or None,
        *vote_lookup.recent_results.levels(vote_lookup.index_of(view)).run,
        time_or_none(view.settles_wall),
        view.omission_reason,
        host_name(view),
    ]


def watch_lb_fields(view: LoadBalancerView) -> messages.WatchLoadBalancer:
    """Return a load balancer's fields for the watch stream, without its endpoints."""
    fields: messages.WatchLoadBalancer = {
        "zone": view.zone,
        "state": view.state,
        "published": None if view.published is None else list(view.published),
        "desired": list(view.desired),
        "rule": view.rule,
        "sentence": view.sentence,
        "frozen": view.frozen,
        "ttl": view.ttl,
        "min_published": view.config.min_published_count,
    }
    if view.sources:
        fields["sources"] = list(view.sources)
    if view.declared_by:
        fields["declared_by"] = declared_by_message(view)
    if view.config.labels:
        fields["labels"] = dict(view.config.labels)
    if maintenance := current_or_next_maintenance(view):
        fields["maintenance"] = maintenance
    if view.down_from_start:
        fields["down_from_start"] = sorted(view.down_from_start)
    return fields


def declared_by_message(view: LoadBalancerView) -> list[messages.DeclaredBy]:
    return [{"object": label, "source": source} for label, source in view.declared_by]


def watch_lb_chunks(status: ControllerStatus, vote_lookup: VoteLookup) -> Iterator[bytes]:
    """Yield all load balancers as JSON, ``{"name":{...,"rows":[...]},...}``, in chunks."""
    chunk_size = endpoints_per_chunk(status)
    parts: list[bytes] = [b"{"]
    row_count = 0
    for lb_index, view in enumerate(status.loadbalancers.values()):
        header = to_json(watch_lb_fields(view))[:-1] + b',"rows":['
        parts.append((b"," if lb_index else b"") + to_json(view.name) + b":" + header)
        for index, endpoint in enumerate(view.endpoints):
            parts.append((b"," if index else b"") + to_json(watch_row(endpoint, vote_lookup)))
            row_count += 1
            if row_count >= chunk_size:
                yield b"".join(parts)
                parts = []
                row_count = 0
        parts.append(b"]}")
    parts.append(b"}")
    yield b"".join(parts)
