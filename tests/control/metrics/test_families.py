"""The metric families: the Go program's, with the same names, types and labels, and our own."""

import math
import re
from dataclasses import replace

import pytest

from dnslb.control.metrics.endpoint_availability import AvailabilityTracker
from dnslb.control.metrics.exposition import Histogram
from dnslb.control.metrics.families import (
    SYNC_BUCKET_BOUNDS_MS,
    CheckCounters,
    Counters,
    collect_metrics,
    counter_total,
    counters_by_label,
)
from dnslb.model.dns.records import ServerLag
from dnslb.model.election.cluster import ClusterView
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.operator_commands import OperatorState, Pause
from dnslb.model.views.status import ControllerStatus, ZoneView
from tests.control.metrics.samples import BUILD_INFO, parse_samples
from tests.deploy.manual import documented_metrics
from tests.doubles.operations import (
    NOW,
    NOW_WALL,
    SINGLETON_CLUSTER,
    ep,
    make_alert,
    make_change,
    make_lb_view,
    make_status,
)
from tests.repository import ROOT

STATUS = make_status(
    make_lb_view("a.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down")),
    make_lb_view(
        "b.example.org", ep("tcp://192.0.2.3:80", "unknown"), state="unknown", published=None
    ),
    changes=(make_change(), make_change("h", state="held"), make_change("done", state="applied")),
    attention=(make_alert(), make_alert("info")),
    counters={
        "reports": 7.0,
        "living_changes": 6.0,
        "writes:example.org": 2.0,
        "writes:example.net": 1.0,
        "write_failures:example.org": 3.0,
        "read_failures": 1.0,
        "loop_stalls": 4.0,
        "commit_failures": 5.0,
    },
    health_counts={"up": 1, "down": 1, "unknown": 1},
)

# Name → type and label, as in the Go program's metrics.go.
LEGACY_METRICS = {
    "general_errors_total": ("counter", None),
    "dnscontroller_errors_dns": ("counter", None),
    "dnscontroller_lb_updates_total": ("counter", None),
    "dnscontroller_zone_updates_by_name": ("counter", "zone"),
    "etcdcontroller_errors_etcd": ("counter", None),
    "etcdcontroller_agents_total": ("gauge", None),
    "etcdcontroller_agents_up": ("gauge", None),
    "etcdcontroller_agents_down": ("gauge", None),
    "etcdcontroller_agents_status_age": ("gauge", "agent"),
    "etcdcontroller_agent_healthy_endpoints": ("gauge", "agent"),
    "etcdcontroller_lb_total_endpoints": ("gauge", "lb"),
    "etcdcontroller_lb_healthy_endpoints": ("gauge", "lb"),
    "etcdcontroller_lb_unhealthy_endpoints": ("gauge", "lb"),
    "dnscontroller_dns_sync_time": ("histogram", None),
    "etcdcontroller_etcd_sync_time": ("histogram", None),
    "etcdcontroller_etcd_monitor_sync_time": ("histogram", None),
    "process_cpu_seconds_total": ("counter", None),
    "process_open_fds": ("gauge", None),
    "process_max_fds": ("gauge", None),
    "process_virtual_memory_bytes": ("gauge", None),
    "process_virtual_memory_max_bytes": ("gauge", None),
    "process_resident_memory_bytes": ("gauge", None),
    "process_start_time_seconds": ("gauge", None),
}


def metrics_text(
    status: ControllerStatus = STATUS, cluster: ClusterView = SINGLETON_CLUSTER, **kwargs: object
) -> str:
    counters = Counters(**kwargs)  # type: ignore[arg-type]
    return "".join(f.text() for f in collect_metrics(status, cluster, counters, BUILD_INFO, NOW))


@pytest.mark.parametrize("name", LEGACY_METRICS)
def test_legacy_metrics_keep_name_type_and_label(name: str) -> None:
    metric_type, label = LEGACY_METRICS[name]
    lines = metrics_text().splitlines()
    assert f"# TYPE {name} {metric_type}" in lines
    suffix = "_bucket" if metric_type == "histogram" else ""
    sample_lines = [
        line for line in lines if line.startswith((f"{name}{suffix}{{", f"{name}{suffix} "))
    ]
    assert sample_lines
    if label is not None:
        assert all(line.startswith(f'{name}{{{label}="') for line in sample_lines)
    elif metric_type != "histogram":
        assert len(sample_lines) == 1


def test_legacy_histogram_keeps_its_buckets() -> None:
    assert SYNC_BUCKET_BOUNDS_MS == (20, 40, 80, 160, 320, 640, 1280, 2560, 5120, 10240)


def test_names_are_unique_and_new_metrics_have_dnslb_prefix() -> None:
    names = [line.split()[2] for line in metrics_text().splitlines() if line.startswith("# TYPE")]
    assert len(names) == len(set(names))
    assert all(name.startswith("dnslb_") for name in set(names) - set(LEGACY_METRICS))


def test_legacy_metrics_have_expected_values() -> None:
    samples_by_name = parse_samples(metrics_text(etcd_errors=2, exception_count=1))
    assert samples_by_name["general_errors_total"] == {(): 3 + 1 + 5 + 2 + 1}
    assert samples_by_name["dnscontroller_errors_dns"] == {(): 4}
    assert samples_by_name["dnscontroller_lb_updates_total"] == {(): 6}
    assert samples_by_name["dnscontroller_zone_updates_by_name"] == {
        ("example.org",): 2,
        ("example.net",): 1,
    }
    assert samples_by_name["etcdcontroller_lb_total_endpoints"][("a.example.org",)] == 2
    assert samples_by_name["etcdcontroller_lb_healthy_endpoints"][("a.example.org",)] == 1
    assert samples_by_name["etcdcontroller_lb_unhealthy_endpoints"][("b.example.org",)] == 1
    assert samples_by_name["etcdcontroller_agents_status_age"][("a1",)] == 2
    assert samples_by_name["etcdcontroller_agent_healthy_endpoints"][("a1",)] == 1


def test_agents_that_stop_reporting_count_as_down() -> None:
    agent_1, agent_2, agent_3 = STATUS.agents
    stale_agent = replace(agent_1, fresh=False, seen_mono=NOW.mono - 100)
    unseen_agent = replace(agent_2, fresh=False, seen_mono=None, report=None)
    samples_by_name = parse_samples(
        metrics_text(replace(STATUS, agents=(stale_agent, unseen_agent, agent_3)))
    )
    assert samples_by_name["etcdcontroller_agents_total"] == {(): 3}
    assert samples_by_name["etcdcontroller_agents_up"] == {(): 1}
    assert samples_by_name["etcdcontroller_agents_down"] == {(): 2}
    assert samples_by_name["etcdcontroller_agents_status_age"] == {("a1",): 100, ("a3",): 2}
    assert samples_by_name["etcdcontroller_agent_healthy_endpoints"][("a1",)] == 0
    assert {agent for agent, _ in samples_by_name["dnslb_votes"]} == {"a3"}


def test_decision_metrics_reflect_status() -> None:
    samples_by_name = parse_samples(metrics_text())
    assert samples_by_name["dnslb_loadbalancers"] == {
        ("healthy",): 1,
        ("degraded",): 0,
        ("down",): 0,
        ("unknown",): 1,
    }
    assert samples_by_name["dnslb_published_addresses"] == {("a.example.org",): 1}
    assert samples_by_name["dnslb_votes"][("a1", "down")] == 1
    assert samples_by_name["dnslb_verdicts"] == {("up",): 1, ("down",): 1, ("unknown",): 1}
    assert samples_by_name["dnslb_changes"] == {("pending",): 1, ("held",): 1, ("applying",): 0}
    assert samples_by_name["dnslb_held_changes"] == {(): 1}
    assert samples_by_name["dnslb_attention"] == {("critical",): 1, ("warning",): 0, ("info",): 1}
    assert sum(samples_by_name["dnslb_attention_rows"].values()) == 2
    assert {severity for _, severity in samples_by_name["dnslb_attention_rows"]} == {
        "critical",
        "info",
    }
    assert samples_by_name["dnslb_zone_last_success_timestamp_seconds"] == {
        ("example.org",): NOW_WALL - 90
    }


def test_per_endpoint_series_appear_only_below_limit_or_if_enabled() -> None:
    status = make_status(
        make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down"))
    )
    endpoint_series = {
        ("www.example.org", "tcp://192.0.2.1:80", "192.0.2.1"): 1,
        ("www.example.org", "tcp://192.0.2.2:80", "192.0.2.2"): 0,
    }
    large_lbs_by_name = {
        name: replace(view, total=1001) for name, view in status.loadbalancers.items()
    }
    text_above_limit = metrics_text(replace(status, loadbalancers=large_lbs_by_name))
    assert "192.0.2.1" not in text_above_limit
    for is_enabled, lbs_by_name, expected_series in (
        (None, status.loadbalancers, endpoint_series),
        (False, status.loadbalancers, None),
        (None, large_lbs_by_name, None),
        (True, large_lbs_by_name, endpoint_series),
    ):
        counters = Counters(endpoint_tracker=AvailabilityTracker(is_enabled))
        metrics = collect_metrics(
            replace(status, loadbalancers=lbs_by_name),
            SINGLETON_CLUSTER,
            counters,
            BUILD_INFO,
            NOW,
        )
        samples_by_name = parse_samples("".join(family.text() for family in metrics))
        assert samples_by_name.get("dnslb_endpoint_up") == expected_series


def test_what_is_not_known_is_absent_and_not_zero() -> None:
    zone = ZoneView("example.org", None, None, False, 3, "refused", "waiting")
    status = replace(STATUS, health_counts=None, zones={"example.org": zone}, lease=None)
    samples_by_name = parse_samples(metrics_text(status, ClusterView("follower", None, None, ())))
    for name in (
        *("dnslb_verdicts", "dnslb_zone_last_success_timestamp_seconds", "dnslb_term"),
        *("dnslb_lease_remaining_seconds", "dnslb_zone_last_read_timestamp_seconds"),
    ):
        assert name not in samples_by_name
    assert samples_by_name["dnslb_zone_failures"] == {("example.org",): 3}


def test_only_lagging_servers_have_series() -> None:
    lag = ServerLag(
        "ns2 (192.0.2.53)", False, "answers 192.0.2.1", ("x A",), 7, NOW_WALL - 12, True
    )
    zone = ZoneView("example.org", NOW_WALL, NOW_WALL, False, 0, None, None, lagging=(lag,))
    unverified_zone = replace(zone, name="example.net", lagging=(), unverified="nobody is known")
    status = replace(STATUS, zones={zone.name: zone, unverified_zone.name: unverified_zone})
    samples_by_name = parse_samples(metrics_text(status))
    assert samples_by_name["dnslb_zone_server_lagging"] == {("example.org", "ns2 (192.0.2.53)"): 7}
    assert samples_by_name["dnslb_zone_server_lag_seconds"] == {
        ("example.org", "ns2 (192.0.2.53)"): 12
    }
    assert samples_by_name["dnslb_zone_unverified"] == {("example.net",): 1}
    # An operator who switched it off does not want an alert.
    unverified_zone = replace(unverified_zone, is_verified=False)
    samples_by_name = parse_samples(
        metrics_text(replace(status, zones={unverified_zone.name: unverified_zone}))
    )
    assert "dnslb_zone_unverified" not in samples_by_name


def test_a_zone_is_down_when_all_of_its_names_fail() -> None:
    zone = ZoneView("example.org", NOW_WALL, NOW_WALL, False, 3, "no answer", None)
    degraded_zone = replace(zone, name="example.net", refused=("www.example.net",))
    healthy_zone = replace(zone, name="example.com", failure_count=0, error=None)
    zones_by_name = {view.name: view for view in (zone, degraded_zone, healthy_zone)}
    samples_by_name = parse_samples(metrics_text(replace(STATUS, zones=zones_by_name)))
    assert samples_by_name["dnslb_zone_down"] == {
        ("example.org",): 1,
        ("example.net",): 0,
        ("example.com",): 0,
    }


def test_rejected_change_is_not_counted_as_held() -> None:
    held_change = make_change("h", state="held")
    older_change = replace(held_change, id="older", created_wall=held_change.created_wall - 60)
    rejected_change = replace(
        held_change, id="left", created_wall=held_change.created_wall - 90, dropped=True
    )
    samples_by_name = parse_samples(
        metrics_text(replace(STATUS, changes=(held_change, older_change, rejected_change)))
    )
    assert samples_by_name["dnslb_held_changes"] == {(): 2}
    assert samples_by_name["dnslb_change_oldest_timestamp_seconds"] == {
        ("held",): older_change.created_wall
    }


def test_leader_lease_and_term_metrics_reflect_role() -> None:
    samples_by_name = parse_samples(metrics_text())
    assert samples_by_name["dnslb_leader"] == samples_by_name["dnslb_leader_known"] == {(): 1}
    assert samples_by_name["dnslb_lease_held"] == {(): 1}
    assert samples_by_name["dnslb_lease_remaining_seconds"] == {(): math.inf}
    expired_lease = Lease("here", FencingToken("o", 1, 1, "n"), good_until_boot=NOW.boot - 1)
    samples_by_name = parse_samples(
        metrics_text(
            replace(STATUS, lease=expired_lease), ClusterView("follower", 3, ("b", "x"), ())
        )
    )
    assert samples_by_name["dnslb_leader"] == samples_by_name["dnslb_lease_held"] == {(): 0}
    assert samples_by_name["dnslb_lease_remaining_seconds"] == {(): 0}
    assert samples_by_name["dnslb_term"] == {(): 3}


def test_pause_and_closed_gate_are_exported() -> None:
    operator_state = OperatorState(pauses={"": Pause("", "r", "kim", NOW_WALL)})
    samples_by_name = parse_samples(
        metrics_text(replace(STATUS, operator=operator_state, gate="cold start"))
    )
    assert samples_by_name["dnslb_paused"] == samples_by_name["dnslb_gate_closed"] == {(): 1}


def test_daemon_counters_are_exported() -> None:
    counters = Counters()
    counters.record_stall(0.5)
    counters.record_stall(0.2)
    counters.refused_client_counts[("control", "body_size")] += 2
    counters.dns_sync_histogram_ms.observe(30)
    counters.decided_to_applied_s.observe(0.004)
    counters.checks = lambda: CheckCounters(started=90, missed=8, idle_connection_count=7)
    text = "".join(
        family.text()
        for family in collect_metrics(STATUS, SINGLETON_CLUSTER, counters, BUILD_INFO, NOW)
    )
    samples_by_name = parse_samples(text)
    assert samples_by_name["dnslb_loop_stalls_total"] == {(): 4}
    assert samples_by_name["dnslb_loop_stall_seconds_max"] == {(): 0.5}
    assert samples_by_name["dnslb_held_connections"] == {(): 7}
    assert samples_by_name["dnslb_checks_total"] == {(): 90}
    assert samples_by_name["dnslb_checks_missed_total"] == {(): 8}
    assert samples_by_name["dnslb_refused_total"] == {("control", "body_size"): 2}
    assert samples_by_name["dnscontroller_dns_sync_time_bucket"][("40",)] == 1
    assert samples_by_name["dnslb_decision_to_applied_seconds_count"] == {(): 1}
    assert samples_by_name["dnslb_build_info"] == {("0.1.0", "singleton", "file", "here"): 1}


def test_counters_with_known_labels_start_at_zero() -> None:
    samples_by_name = parse_samples(metrics_text(replace(STATUS, counters={})))
    assert samples_by_name["dnscontroller_zone_updates_by_name"] == {("example.org",): 0}
    source = "".join(path.read_text() for path in (ROOT / "dnslb/decide").rglob("*.py"))
    names = re.findall(r'\.increment\("(\w+)"', source)
    assert samples_by_name["dnslb_controller_total"] == {(name,): 0 for name in names}


def test_controller_counters_are_grouped_and_summed_by_label() -> None:
    counters = {"writes:a": 1.0, "writes:b": 2.0, "writes": 4.0, "writes_lost:a": 8.0}
    assert counters_by_label(counters, "writes") == {"a": 1.0, "b": 2.0}
    assert counter_total(counters, "writes") == 7.0
    assert counter_total(counters, "writes", "writes_lost") == 15.0


def test_the_reference_lists_every_metric_with_its_type_and_labels() -> None:
    exported_metrics = {}
    for family in collect_metrics(STATUS, SINGLETON_CLUSTER, Counters(), BUILD_INFO, NOW):
        metric_type = "histogram" if isinstance(family, Histogram) else family.kind
        labels = () if isinstance(family, Histogram) else family.label_names
        exported_metrics[family.name] = (metric_type, list(labels))
    assert documented_metrics() == exported_metrics
