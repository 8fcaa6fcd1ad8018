"""Defines every Prometheus metric: its name, type, help text, labels and value.

The first group keeps the names, types and labels of the Go program, so that existing dashboards and
alerts keep working; in those names, "etcdcontroller" stands for any source of health reports.
dnslb's own metrics start with ``dnslb_``. Few metrics have per-endpoint labels, and those are off
by default in large installations.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, ValuesView
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from dnslb.api.servers import shown_state
from dnslb.control.metrics import process
from dnslb.control.metrics.alerts import (
    INCIDENT_LABELS,
    UPDATE_LABELS,
    GetCurrentAlerts,
    incident_series,
    namespace_alert_series,
    root_cause_counts,
    unstable_series,
    update_series,
    worsened_series,
)
from dnslb.control.metrics.endpoint_availability import (
    AvailabilityTracker,
    EndpointTotals,
    series_labels,
)
from dnslb.control.metrics.exposition import Family, Histogram, MetricType
from dnslb.control.metrics.servers import (
    NO_SERVERS,
    SERVERS_MAX,
    ServerFigures,
    unavailable_servers,
)
from dnslb.control.served_records import served_dns_message
from dnslb.model.current_time import Now
from dnslb.model.election.cluster import ClusterView
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import (
    FAILOVER_BLOCKED,
    OUTAGE,
    SEVERITIES,
    AgentView,
    ChangeState,
    ControllerStatus,
    LoadBalancerState,
    LoadBalancerView,
    StatusAlert,
    ZoneView,
)
from dnslb.model.votes.health import VOTE_STATES
from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.system.log_queue import dropped_log_line_count

SYNC_BUCKET_BOUNDS_MS = tuple(20.0 * 2**k for k in range(10))
"""The bucket bounds of the Go program's histograms, in milliseconds."""
DURATION_BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)


def _histogram_field(name: str, text: str, bounds: tuple[float, ...]) -> Histogram:
    """Declare a dataclass field that starts as an empty histogram."""
    return field(default_factory=lambda: Histogram(name, text, bounds))


class CheckCounters(NamedTuple):
    """The counters of the built-in health checks."""

    started: int = 0
    missed: int = 0
    """The number of checks that were skipped because the prober was overloaded."""
    idle_connection_count: int = 0
    """The number of connections currently kept open between checks."""


@dataclass
class Counters:
    """The metrics that the daemon collects itself, in addition to those in the controller's status.

    Totals only increase. Label values are few, and are never taken from client input.
    """

    etcd_errors: int = 0
    """The number of failed etcd reads and writes."""
    kubernetes_errors: int = 0
    """The number of failed Kubernetes API reads and writes."""
    exception_count: int = 0
    """The number of unexpected exceptions."""
    longest_stall_s: float = 0.0
    """The duration of the longest event loop stall."""
    reload_count: int = 0
    refused_reload_count: int = 0
    checks: Callable[[], CheckCounters] = CheckCounters
    """Returns the current counters of the built-in health checks."""
    get_incidents: Callable[[], Iterable[tuple[str, Incident]]] = tuple
    """Returns the open incidents, each with its scope."""
    get_current_alerts: GetCurrentAlerts = lambda incident_id: None
    refused_client_counts: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The number of rejected clients, by listener and reason."""
    endpoint_tracker: AvailabilityTracker = field(default_factory=AvailabilityTracker)
    """The availability of each endpoint."""
    dns_sync_histogram_ms: Histogram = _histogram_field(
        "dnscontroller_dns_sync_time",
        "Duration of writes to the DNS provider, in ms.",
        SYNC_BUCKET_BOUNDS_MS,
    )
    etcd_sync_histogram_ms: Histogram = _histogram_field(
        "etcdcontroller_etcd_sync_time",
        "Time taken to read agent reports from etcd, in ms.",
        SYNC_BUCKET_BOUNDS_MS,
    )
    etcd_monitor_sync_ms: Histogram = _histogram_field(
        "etcdcontroller_etcd_monitor_sync_time",
        "Duration of writes of the health check list to etcd, in ms.",
        SYNC_BUCKET_BOUNDS_MS,
    )
    decided_to_applied_s: Histogram = _histogram_field(
        "dnslb_decision_to_applied_seconds",
        "Time from dnslb deciding on a DNS change until the provider accepts it.",
        DURATION_BUCKETS_S,
    )
    applied_to_published_s: Histogram = _histogram_field(
        "dnslb_applied_to_published_seconds",
        "Time from the provider accepting a change until all name servers serve it.",
        DURATION_BUCKETS_S,
    )

    def add_listener(self, name: str) -> None:
        """Start a listener's counters at 0, because ``rate()`` ignores a series' first value."""
        for reason in RejectionReason:
            self.refused_client_counts.setdefault((name, reason.value), 0)

    def count_etcd_error(self) -> None:
        """Count a failed etcd read or write."""
        self.etcd_errors += 1

    def record_stall(self, stalled_s: float) -> None:
        """Record the duration of an event loop stall.

        The controller counts the number of stalls.
        """
        self.longest_stall_s = max(self.longest_stall_s, stalled_s)


LB_STATES: tuple[LoadBalancerState, ...] = ("healthy", "degraded", "down", "unknown")
CHANGE_STATES: tuple[ChangeState, ...] = ("pending", "held", "applying")
DNS_ERROR_COUNTER_NAMES = ("read_failures", "write_failures")
ERROR_COUNTER_NAMES = ("commit_failures", "frozen")
"""The names of the error counters in `ControllerStatus.counters`.

A counter can be split by label; each part then has the key ``name:LABEL``.
"""
CONTROLLER_COUNTER_NAMES = (
    *DNS_ERROR_COUNTER_NAMES,
    *ERROR_COUNTER_NAMES,
    *("living_changes", "reports", "reports_ignored", "writes", "published"),
    *("write_notices", "fence_failures", "loop_stalls"),
)


@dataclass(frozen=True, slots=True)
class BuildInfo:
    """Facts about the process that do not change while it runs."""

    version: str
    election: str
    provider: str
    instance_id: str
    start_time: Now


@dataclass(frozen=True)
class _ProcessScrape:
    """The inputs for the metrics that both a daemon and a standalone agent export."""

    counters: Counters
    started_wall: float


@dataclass(frozen=True)
class _Scrape(_ProcessScrape):
    """The inputs for one scrape of a daemon's metrics."""

    status: ControllerStatus
    cluster: ClusterView
    build: BuildInfo
    now: Now
    servers: ServerFigures

    @property
    def lbs(self) -> ValuesView[LoadBalancerView]:
        return self.status.loadbalancers.values()

    @property
    def agents(self) -> Sequence[AgentView]:
        return self.status.agents

    @property
    def zones(self) -> ValuesView[ZoneView]:
        return self.status.zones.values()

    @cached_property
    def totals(self) -> Mapping[tuple[str, str, str], EndpointTotals] | None:
        """The totals of each endpoint, or None if per-endpoint metrics are off."""
        tracker = self.counters.endpoint_tracker
        is_enabled = tracker.is_enabled_for(self.status.loadbalancers)
        return dict(tracker.totals(self.now.mono)) if is_enabled else None

    @cached_property
    def impact(self) -> str:
        return served_dns_message(self.status)["impact"]["sentence"]

    def sum_counters(self, *names: str) -> float:
        return counter_total(self.status.counters, *names)


type _MetricValue = float | Mapping[Any, float] | None


@dataclass(frozen=True)
class _MetricDef[S: _ProcessScrape]:
    """The definition of a counter or gauge."""

    name: str
    kind: MetricType
    label_names: tuple[str, ...]
    help: str
    read_value: Callable[[S], _MetricValue]
    """Returns the value, a mapping from label values to values, or None to omit the metric."""

    def collect_family(self, scrape: S) -> Family | None:
        value = self.read_value(scrape)
        if value is None:
            return None
        if not isinstance(value, Mapping):
            return Family(self.name, self.kind, self.help, (), {(): float(value)})
        values_by_labels = {(key,) if isinstance(key, str) else key: v for key, v in value.items()}
        return Family(self.name, self.kind, self.help, self.label_names, values_by_labels)


def _gauge[S: _ProcessScrape](
    name: str, text: str, getter: Callable[[S], _MetricValue], labels: tuple[str, ...] = ()
) -> _MetricDef[S]:
    return _MetricDef(name, "gauge", labels, text, getter)


def _counter[S: _ProcessScrape](
    name: str, text: str, getter: Callable[[S], _MetricValue], labels: tuple[str, ...] = ()
) -> _MetricDef[S]:
    return _MetricDef(name, "counter", labels, text, getter)


def collect_metrics(
    status: ControllerStatus,
    cluster: ClusterView,
    counters: Counters,
    build: BuildInfo,
    now: Now,
    servers: ServerFigures = NO_SERVERS,
) -> Iterator[Family | Histogram]:
    """Yield the current values of all daemon metrics, in the order in which they are defined."""
    scrape = _Scrape(
        counters=counters,
        started_wall=build.start_time.wall,
        status=status,
        cluster=cluster,
        build=build,
        now=now,
        servers=servers,
    )
    for metric in _METRICS:
        family = metric.collect_family(scrape) if isinstance(metric, _MetricDef) else metric(scrape)
        if family is not None:
            yield family


def agent_metrics(counters: Counters, started_wall: float) -> Iterator[Family]:
    """Yield the current values of a standalone agent's metrics."""
    scrape = _ProcessScrape(counters, started_wall)
    for metric in (*_PROCESS_METRICS, *_CHECK_METRICS):
        if (family := metric.collect_family(scrape)) is not None:
            yield family


def counters_by_label(counts_by_key: Mapping[str, float], name: str) -> dict[str, float]:
    """Return the controller's counters named ``name:LABEL``, keyed by label."""
    prefix = f"{name}:"
    return {k.removeprefix(prefix): v for k, v in counts_by_key.items() if k.startswith(prefix)}


def counter_total(counts_by_key: Mapping[str, float], *names: str) -> float:
    """Return the sum of the named controller counters across all labels."""
    return sum(value for key, value in counts_by_key.items() if key.partition(":")[0] in names)


def _total_errors(s: _Scrape) -> float:
    own_errors = s.counters.etcd_errors + s.counters.kubernetes_errors + s.counters.exception_count
    return s.sum_counters(*DNS_ERROR_COUNTER_NAMES, *ERROR_COUNTER_NAMES) + own_errors


def _write_counts(scrape: _Scrape) -> dict[str, float]:
    zeros = dict.fromkeys(scrape.status.zones, 0.0)
    return zeros | counters_by_label(scrape.status.counters, "writes")


def _vote_counts(scrape: _Scrape) -> dict[tuple[str, ...], float]:
    return {
        (agent.name, vote): agent.report.votes.count(vote_code)
        for agent in scrape.agents
        if agent.fresh and agent.report is not None
        for vote_code, vote in enumerate(VOTE_STATES)
    }


def _endpoints_up(scrape: _Scrape) -> dict[tuple[str, ...], float] | None:
    if scrape.totals is None:
        return None
    up_by_labels: dict[tuple[str, ...], float] = {}
    for lb in scrape.lbs:
        states = {(v.endpoint.label, v.endpoint.address): v.verdict.state for v in lb.endpoints}
        for labels, state in zip(series_labels(lb.name, states), states.values(), strict=True):
            if state != "unknown":
                up_by_labels[labels] = state == "up"
    return up_by_labels


def _make_per_endpoint_getter(
    getter: Callable[[EndpointTotals], float],
) -> Callable[[_Scrape], Mapping[tuple[str, ...], float] | None]:
    def get_values_by_endpoint(s: _Scrape) -> dict[tuple[str, ...], float] | None:
        return None if s.totals is None else {k: getter(totals) for k, totals in s.totals.items()}

    return get_values_by_endpoint


def _lb_state_counts(scrape: _Scrape) -> dict[str, float]:
    counts = _count_by((lb.state for lb in scrape.lbs), LB_STATES)
    counts["unknown"] += scrape.status.unevaluated_count
    return counts


def _health_state_counts(scrape: _Scrape) -> dict[str, float] | None:
    counts = scrape.status.health_counts
    return None if counts is None else {state: counts.get(state, 0) for state in VOTE_STATES}


def _alerts_without_outages(status: ControllerStatus) -> Iterator[StatusAlert]:
    """Return all alerts except those of the kind "outage", which only summarize other alerts."""
    return (alert for alert in status.attention if alert.kind != OUTAGE)


def _count_by(values: Iterator[str], labels: Sequence[str]) -> dict[str, float]:
    """Count how often each of ``labels`` occurs in ``values``, including zero counts."""
    counts = Counter(values)
    return {label: counts[label] for label in labels}


def _is_lease_held(scrape: _Scrape) -> bool:
    return scrape.status.lease is not None and scrape.status.lease.is_valid_at(scrape.now.boot)


def _lease_remaining_s(scrape: _Scrape) -> float | None:
    lease = scrape.status.lease
    return None if lease is None else max(lease.good_until_boot - scrape.now.boot, 0.0)


def _oldest_change_timestamps(scrape: _Scrape) -> dict[str, float]:
    by_state: dict[str, float] = {}
    for change in scrape.status.changes:
        if change.state in CHANGE_STATES and not change.dropped:
            by_state[change.state] = min(change.created_wall, by_state.get(change.state, math.inf))
    return by_state


def _site_address_counts(scrape: _Scrape) -> dict[tuple[str, str], float]:
    counts_by_labels: dict[tuple[str, str], float] = {}
    for site in scrape.status.sites:
        counts_by_labels[site.name, "all"] = site.counts.total
        counts_by_labels[site.name, "living"] = site.counts.healthy
        counts_by_labels[site.name, "dead"] = site.counts.down
    return counts_by_labels


def _blocked_failover_counts(scrape: _Scrape) -> dict[str, float]:
    alerts = (alert for alert in scrape.status.attention if alert.kind == FAILOVER_BLOCKED)
    return _count_by(("true" if alert.part_of else "false" for alert in alerts), ("true", "false"))


def _build_info_series(scrape: _Scrape) -> dict[tuple[str, ...], float]:
    build = scrape.build
    return {(build.version, build.election, build.provider, build.instance_id): 1.0}


_PROCESS_METRICS: tuple[_MetricDef[_ProcessScrape], ...] = (
    _counter("process_cpu_seconds_total", "CPU time of this process.", lambda s: process.cpu_s()),
    _gauge("process_open_fds", "Open file descriptors.", lambda s: process.open_file_count()),
    _gauge(
        "process_max_fds", "Maximum number of open file descriptors.", lambda s: process.files_max()
    ),
    _gauge(
        "process_virtual_memory_bytes",
        "Virtual memory size of this process, in bytes.",
        lambda s: process.memory_bytes(resident_only=False),
    ),
    _gauge(
        "process_virtual_memory_max_bytes",
        "Virtual memory limit in bytes.",
        lambda s: process.memory_bytes_max(),
    ),
    _gauge(
        "process_resident_memory_bytes",
        "Resident memory size of this process, in bytes.",
        lambda s: process.memory_bytes(resident_only=True),
    ),
    _gauge("process_start_time_seconds", "When this process started.", lambda s: s.started_wall),
    _counter(
        "dnslb_log_lines_dropped_total",
        "Log lines dropped because standard error was not writable.",
        lambda s: dropped_log_line_count(),
    ),
)
_CHECK_METRICS: tuple[_MetricDef[_ProcessScrape], ...] = (
    _gauge(
        "dnslb_held_connections",
        "Idle connections that the built-in agent keeps open to endpoints, to detect failures "
        "sooner.",
        lambda s: s.counters.checks().idle_connection_count,
    ),
    _counter(
        "dnslb_checks_total",
        "Health checks that this instance has made.",
        lambda s: s.counters.checks().started,
    ),
    _counter(
        "dnslb_checks_missed_total",
        "Health checks skipped because this instance was overloaded.",
        lambda s: s.counters.checks().missed,
    ),
)
_ENDPOINT = ("lb", "endpoint", "address")
_METRICS: tuple[_MetricDef[_Scrape] | Callable[[_Scrape], Histogram], ...] = (
    _counter("general_errors_total", "Errors of any kind.", _total_errors),
    _counter(
        "dnscontroller_errors_dns",
        "Failed reads and writes at the provider.",
        lambda s: s.sum_counters(*DNS_ERROR_COUNTER_NAMES),
    ),
    _counter(
        "dnscontroller_lb_updates_total",
        "Number of times that a load balancer's set of healthy endpoints changed.",
        lambda s: s.sum_counters("living_changes"),
    ),
    _counter(
        "dnscontroller_zone_updates_by_name",
        "DNS updates written to the provider, by zone.",
        _write_counts,
        labels=("zone",),
    ),
    lambda s: s.counters.dns_sync_histogram_ms,
    _counter(
        "etcdcontroller_errors_etcd",
        "Failed etcd reads and writes.",
        lambda s: s.counters.etcd_errors,
    ),
    lambda s: s.counters.etcd_sync_histogram_ms,
    lambda s: s.counters.etcd_monitor_sync_ms,
    _gauge("etcdcontroller_agents_total", "Configured agents.", lambda s: len(s.agents)),
    _gauge(
        "etcdcontroller_agents_up",
        "Agents whose last report is recent enough for their votes to count.",
        lambda s: sum(agent.fresh for agent in s.agents),
    ),
    _gauge(
        "etcdcontroller_agents_down",
        "Agents that have no recent report, so their votes do not count.",
        lambda s: sum(not agent.fresh for agent in s.agents),
    ),
    _gauge(
        "etcdcontroller_agents_status_age",
        "Seconds since the agent's last report; absent if there was none.",
        lambda s: {
            a.name: max(s.now.mono - a.seen_mono, 0.0) for a in s.agents if a.seen_mono is not None
        },
        labels=("agent",),
    ),
    _gauge(
        "etcdcontroller_agent_healthy_endpoints",
        "Health checks that pass in the agent's latest report; 0 if that report has expired.",
        lambda s: {a.name: a.healthy if a.fresh else 0 for a in s.agents},
        labels=("agent",),
    ),
    _gauge(
        "etcdcontroller_lb_total_endpoints",
        "Configured endpoints.",
        lambda s: {lb.name: lb.total for lb in s.lbs},
        labels=("lb",),
    ),
    _gauge(
        "etcdcontroller_lb_healthy_endpoints",
        "Endpoints that count as healthy, after overrides.",
        lambda s: {lb.name: lb.healthy_count for lb in s.lbs},
        labels=("lb",),
    ),
    _gauge(
        "etcdcontroller_lb_unhealthy_endpoints",
        "Endpoints that count as unhealthy, drained or unknown.",
        lambda s: {lb.name: lb.total - lb.healthy_count for lb in s.lbs},
        labels=("lb",),
    ),
    *_PROCESS_METRICS,
    _gauge(
        "dnslb_loadbalancers",
        "Load balancers by state.",
        _lb_state_counts,
        labels=("state",),
    ),
    _gauge(
        "dnslb_lb_state",
        "1 for the load balancer's current state: healthy, degraded, down or unknown.",
        lambda s: {(lb.name, lb.state): 1 for lb in s.lbs},
        labels=("lb", "state"),
    ),
    _gauge(
        "dnslb_endpoints",
        "Endpoints that are up, down (or forced down), unknown, drained or spare.",
        lambda s: s.servers.endpoint_counts,
        labels=("state",),
    ),
    _gauge(
        "dnslb_lb_dead_endpoints",
        "Endpoints that the agents report as down, not counting those drained or forced down.",
        lambda s: {lb.name: lb.down_count for lb in s.lbs},
        labels=("lb",),
    ),
    _gauge(
        "dnslb_lb_maintenance_end_timestamp_seconds",
        "When the maintenance of a load balancer ends; absent unless it is in maintenance.",
        lambda s: {lb.name: lb.maintenance.end_wall for lb in s.lbs if lb.maintenance},
        labels=("lb",),
    ),
    _gauge(
        "dnslb_server_state",
        f"1 for the state that `dnslbctl servers` shows, for up to {SERVERS_MAX} servers.",
        lambda s: {(label, shown_state(server)): 1 for label, server in s.servers.by_label.items()},
        labels=("server", "state"),
    ),
    _gauge(
        "dnslb_server_info",
        "1 for each address of a named server, with that name.",
        lambda s: {
            (label, server["server_name"]): 1
            for label, server in s.servers.by_label.items()
            if "server_name" in server
        },
        labels=("server", "server_name"),
    ),
    _gauge(
        "dnslb_server_names",
        "Number of names that use the server.",
        lambda s: {label: server["names"] for label, server in s.servers.by_label.items()},
        labels=("server",),
    ),
    _gauge(
        "dnslb_server_published_names",
        "Number of names that are known to have the server in DNS; absent if none has been read.",
        lambda s: {
            label: server["published_names"]
            for label, server in s.servers.by_label.items()
            if server["unread_names"] < server["names"]
        },
        labels=("server",),
    ),
    _gauge(
        "dnslb_server_unread_names",
        "Number of the server's names whose DNS records dnslb has not read.",
        lambda s: {label: server["unread_names"] for label, server in s.servers.by_label.items()},
        labels=("server",),
    ),
    _gauge(
        "dnslb_server_unavailable",
        f"1 for each of up to {SERVERS_MAX} servers whose state is down, drain or force-down.",
        lambda s: unavailable_servers(s.status),
        labels=("server", "state"),
    ),
    _gauge(
        "dnslb_endpoint_up",
        "1 if a majority of agents reports the endpoint as up, 0 if a majority reports it as down.",
        _endpoints_up,
        labels=_ENDPOINT,
    ),
    _counter(
        "dnslb_endpoint_down_seconds_total",
        "Total time for which the endpoint was down.",
        _make_per_endpoint_getter(lambda totals: totals.stats.down_s),
        labels=_ENDPOINT,
    ),
    _counter(
        "dnslb_endpoint_outages_total",
        "Number of times the endpoint went down.",
        _make_per_endpoint_getter(lambda totals: totals.stats.outages),
        labels=_ENDPOINT,
    ),
    _gauge(
        "dnslb_endpoint_outage_seconds_max",
        "The endpoint's longest outage since startup.",
        _make_per_endpoint_getter(lambda totals: totals.stats.longest_outage_s),
        labels=_ENDPOINT,
    ),
    _counter(
        "dnslb_endpoint_withdrawals_total",
        "Times that this instance withdrew the endpoint from DNS while it was down.",
        _make_per_endpoint_getter(lambda totals: totals.withdrawal_count),
        labels=_ENDPOINT,
    ),
    _counter(
        "dnslb_endpoint_withdrawal_seconds_total",
        "Total time from the endpoint going down until the provider accepted its withdrawal, "
        "summed over all outages.",
        _make_per_endpoint_getter(lambda totals: totals.withdrawal_delay_sum_s),
        labels=_ENDPOINT,
    ),
    _gauge(
        "dnslb_published_addresses",
        "Number of addresses in the load balancer's DNS records; absent until dnslb has read them.",
        lambda s: {lb.name: len(lb.published) for lb in s.lbs if lb.published is not None},
        labels=("lb",),
    ),
    _gauge(
        "dnslb_site_addresses",
        "Addresses per site. The state label is all, living (healthy) or dead (unhealthy).",
        _site_address_counts,
        labels=("site", "state"),
    ),
    _gauge(
        "dnslb_frozen",
        "1 if dnslb has stopped updating this load balancer because of a configuration or "
        "internal error.",
        lambda s: {lb.name: 1 for lb in s.lbs if lb.frozen is not None},
        labels=("lb",),
    ),
    _gauge(
        "dnslb_verdicts",
        "Number of health checks that are up, down or unknown, by majority vote of the agents.",
        _health_state_counts,
        labels=("verdict",),
    ),
    _gauge(
        "dnslb_votes",
        "Number of up, down and unknown votes in each agent's report; absent if the report has "
        "expired.",
        _vote_counts,
        labels=("agent", "vote"),
    ),
    _gauge(
        "dnslb_agent_suspect",
        "1 for an agent that reports all or most endpoints as down while the others do not.",
        lambda s: {agent.name: agent.is_suspect for agent in s.agents},
        labels=("agent",),
    ),
    _gauge(
        "dnslb_changes",
        "DNS changes that are not yet applied, by state (pending, held or applying).",
        lambda s: _count_by((change.state for change in s.status.changes), CHANGE_STATES),
        labels=("state",),
    ),
    _gauge(
        "dnslb_held_changes",
        "Changes that wait for approval.",
        lambda s: sum(c.state == "held" and not c.dropped for c in s.status.changes),
    ),
    _gauge(
        "dnslb_change_oldest_timestamp_seconds",
        "Unix time at which the oldest DNS change was created, by state; absent if no change "
        "has that state.",
        _oldest_change_timestamps,
        labels=("state",),
    ),
    _gauge(
        "dnslb_paused",
        "Number of operator pauses that currently stop DNS updates.",
        lambda s: len(s.status.operator.pauses),
    ),
    _gauge(
        "dnslb_overrides",
        "Number of active drain, force-up and force-down overrides.",
        lambda s: len(s.status.operator.overrides),
    ),
    _gauge(
        "dnslb_attention",
        "Firing alerts, by severity.",
        lambda s: _count_by((a.severity for a in _alerts_without_outages(s.status)), SEVERITIES),
        labels=("severity",),
    ),
    _gauge(
        "dnslb_attention_rows",
        "Firing alerts, by kind (as in `dnslbctl --json status`) and severity; absent if none.",
        lambda s: Counter((a.kind, a.severity) for a in _alerts_without_outages(s.status)),
        labels=("kind", "severity"),
    ),
    _gauge(
        "dnslb_alerts",
        "Critical alerts and warnings that are not a consequence of another; absent if none.",
        lambda s: root_cause_counts(s.status.attention),
        labels=("kind", "severity", "title", "subject"),
    ),
    _gauge(
        "dnslb_namespace_alerts",
        "Critical alerts and warnings about the names that one namespace declares; absent if none.",
        lambda s: namespace_alert_series(s.status.attention),
        labels=("namespace", "kind", "severity", "subject"),
    ),
    _gauge(
        "dnslb_unstable",
        "1 for each server that keeps failing (warning), and for each name that keeps going down "
        "(critical); absent if none.",
        lambda s: unstable_series(s.status.attention),
        labels=("severity", "subject"),
    ),
    _gauge(
        "dnslb_incident",
        "One series per open incident (up to 100 per scope), with the number of its alerts. The "
        "labels change only if a warning becomes critical, or a first name goes down.",
        lambda s: incident_series(s.counters.get_incidents()),
        labels=INCIDENT_LABELS,
    ),
    _gauge(
        "dnslb_incident_update",
        "1 for each open incident that this instance tracks. The labels describe it as it is now.",
        lambda s: update_series(
            s.counters.get_incidents(),
            s.counters.get_current_alerts,
            lambda: s.impact,
            s.status.loadbalancers,
        ),
        labels=UPDATE_LABELS,
    ),
    _gauge(
        "dnslb_incident_worsened",
        "1 for each open incident that began to affect clients, or first included a name that "
        "is down, after it had opened.",
        lambda s: worsened_series(s.counters.get_incidents()),
        labels=("id",),
    ),
    _gauge(
        "dnslb_incidents",
        "Open incidents.",
        lambda s: _count_by(
            (incident.severity for _, incident in s.counters.get_incidents()), SEVERITIES[:2]
        ),
        labels=("severity",),
    ),
    _gauge(
        "dnslb_outages",
        "Current outages (groups of endpoints that failed together). The individual alerts of "
        "an outage are counted in `dnslb_attention`.",
        lambda s: _count_by(
            (alert.severity for alert in s.status.attention if alert.kind == OUTAGE), SEVERITIES
        ),
        labels=("severity",),
    ),
    _gauge(
        "dnslb_failover_blocked",
        "Names whose failover is overdue or whose health is unknown (up to 101), by whether "
        "another critical alert explains why.",
        _blocked_failover_counts,
        labels=("explained",),
    ),
    _gauge(
        "dnslb_gate_closed",
        "1 while DNS updates are blocked until startup completes or the previous leader's "
        "writes finish.",
        lambda s: s.status.gate is not None,
    ),
    _gauge(
        "dnslb_zone_last_success_timestamp_seconds",
        "Unix time of the last successful write to the zone; absent if there has been none.",
        lambda s: {z.name: z.last_success_wall for z in s.zones if z.last_success_wall is not None},
        labels=("zone",),
    ),
    _gauge(
        "dnslb_zone_last_read_timestamp_seconds",
        "Unix time of the last successful read of the zone; absent if there has been none.",
        lambda s: {z.name: z.last_read_wall for z in s.zones if z.last_read_wall is not None},
        labels=("zone",),
    ),
    _gauge(
        "dnslb_zone_failures",
        "Consecutive failed provider calls for the zone.",
        lambda s: {zone.name: zone.failure_count for zone in s.zones},
        labels=("zone",),
    ),
    _gauge(
        "dnslb_zone_down",
        "1 while provider calls fail for the whole zone, so it has no failover; 0 otherwise, "
        "even if calls fail for individual names.",
        lambda s: {z.name: z.failure_count > 0 and not z.refused for z in s.zones},
        labels=("zone",),
    ),
    _gauge(
        "dnslb_zone_server_lagging",
        "Record sets that dnslb has updated but this name server does not serve yet; absent "
        "if none.",
        lambda s: {
            (z.name, lag.server): lag.count for z in s.zones for lag in z.lagging if lag.is_fault
        },
        labels=("zone", "server"),
    ),
    _gauge(
        "dnslb_zone_server_lag_seconds",
        "Age of the oldest DNS update that this name server does not serve yet.",
        lambda s: {
            (zone.name, lag.server): max(s.now.wall - lag.since_wall, 0.0)
            for zone in s.zones
            for lag in zone.lagging
            if lag.is_fault
        },
        labels=("zone", "server"),
    ),
    _gauge(
        "dnslb_zone_unverified",
        "1 if dnslb cannot verify that updates are published, because it can query none of "
        "the zone's name servers.",
        lambda s: {z.name: 1 for z in s.zones if z.is_verified and z.unverified is not None},
        labels=("zone",),
    ),
    _gauge(
        "dnslb_leader", "1 if this instance is the leader.", lambda s: s.cluster.role == "leader"
    ),
    _gauge(
        "dnslb_leader_known",
        "1 if this instance knows which instance is the leader.",
        lambda s: s.cluster.leader is not None,
    ),
    _gauge(
        "dnslb_lease_held",
        "1 while this instance holds the lease (the right to update DNS).",
        _is_lease_held,
    ),
    _gauge(
        "dnslb_lease_remaining_seconds", "How long the lease is still valid.", _lease_remaining_s
    ),
    _gauge(
        "dnslb_term",
        "The current election term, which increases with each new leader.",
        lambda s: s.cluster.term,
    ),
    _gauge("dnslb_members", "Members of the cluster.", lambda s: len(s.cluster.members)),
    lambda s: s.counters.decided_to_applied_s,
    lambda s: s.counters.applied_to_published_s,
    _counter(
        "dnslb_controller_total",
        "Internal controller events, for debugging; the name label is the type of event.",
        lambda s: {name: s.sum_counters(name) for name in CONTROLLER_COUNTER_NAMES},
        labels=("name",),
    ),
    _counter(
        "dnslb_kubernetes_errors_total",
        "Failed reads and writes of the leader election Lease at the Kubernetes API server.",
        lambda s: s.counters.kubernetes_errors,
    ),
    _counter(
        "dnslb_loop_stalls_total",
        "Number of times that dnslb's event loop was blocked for more than 100 ms.",
        lambda s: s.sum_counters("loop_stalls"),
    ),
    _gauge(
        "dnslb_loop_stall_seconds_max",
        "The longest event loop stall since startup.",
        lambda s: s.counters.longest_stall_s,
    ),
    *_CHECK_METRICS,
    _counter(
        "dnslb_refused_total",
        "Incoming connections and requests that dnslb rejected or closed, by listener and reason.",
        lambda s: s.counters.refused_client_counts,
        labels=("listener", "reason"),
    ),
    _counter(
        "dnslb_reloads_total",
        "Successful reloads of the configuration.",
        lambda s: s.counters.reload_count,
    ),
    _counter(
        "dnslb_reloads_refused_total",
        "Reloads rejected because of configuration errors.",
        lambda s: s.counters.refused_reload_count,
    ),
    _gauge("dnslb_dry_run", "1 if running with `--dry-run`.", lambda s: s.status.dry_run),
    _gauge(
        "dnslb_start_time_seconds", "When this process started.", lambda s: s.build.start_time.wall
    ),
    _gauge(
        "dnslb_build_info",
        "Always 1; the labels describe this instance.",
        _build_info_series,
        labels=("version", "election", "provider", "instance"),
    ),
)
