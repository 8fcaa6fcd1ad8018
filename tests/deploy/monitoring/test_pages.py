"""Real daemons page through a real Prometheus and Alertmanager as they do through the webhook."""

import json
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from tests.deploy.monitoring.servers import (
    DASHBOARD_FILE,
    Alertmanager,
    Prometheus,
    WebhookReceiver,
)
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.harness import ZONE, DaemonHarness, Endpoint
from tests.system.ports import free_port
from tests.system.providers.bind_deployment import BindDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

RESOLUTION_DELAY_S = 120
"""An incident does not resolve for this long after a start or a leader change."""


class MonitoringStack:
    """Prometheus, Alertmanager, and one receiver for both it and dnslb's own webhook."""

    def __init__(self, directory: Path, exit_stack: ExitStack) -> None:
        self.directory, self.exit_stack = directory, exit_stack
        self.receiver = exit_stack.enter_context(closing(WebhookReceiver()))
        self.notify_toml = f'[notify]\nwebhook = "{self.receiver.url}/dnslb"\n'
        self._alertmanager = exit_stack.enter_context(
            closing(Alertmanager(directory / "alertmanager", self.receiver.url))
        )
        self.prometheus: Prometheus

    def start_prometheus(self, ports: Sequence[int]) -> None:
        prometheus = Prometheus(self.directory / "prometheus", ports, self._alertmanager)
        self.prometheus = self.exit_stack.enter_context(closing(prometheus))

    def paged_alerts(self, state: str = "firing") -> list[Any]:
        """Return the alert in each of Alertmanager's pages."""
        bodies = [
            body for body in self.receiver.bodies_for_path("/pager") if body["status"] == state
        ]
        assert all(len(body["alerts"]) == 1 for body in bodies)
        return [body["alerts"][0] for body in bodies]

    def critical_webhooks(self, state: str = "firing") -> list[Any]:
        bodies = self.receiver.bodies_for_path("/dnslb")
        return [body for body in bodies if (body["state"], body["severity"]) == (state, "critical")]

    def wait_until(self, condition: Callable[[], object]) -> None:
        for is_in_time in poll_attempts(RESOLUTION_DELAY_S + WAIT_TIMEOUT_S):
            if condition():
                return
            assert is_in_time, self.receiver.requests

    def wait_for_notification_counts(self, firing_count: int, resolved_count: int = 0) -> None:
        """Wait until both ways have sent this many pages and resolutions, and allow no more."""
        expected_counts = [firing_count, firing_count, resolved_count, resolved_count]

        def notification_counts() -> list[int]:
            notification_getters = (self.paged_alerts, self.critical_webhooks)
            return [
                len(get_notifications(state))
                for state in ("firing", "resolved")
                for get_notifications in notification_getters
            ]

        self.wait_until(
            lambda: all(
                count >= minimum
                for count, minimum in zip(notification_counts(), expected_counts, strict=True)
            )
        )
        assert notification_counts() == expected_counts, self.receiver.requests
        assert self.prometheus.fetch_rule_errors() == []

    def wait_until_evaluated(self, condition: str) -> None:
        """Wait until a PromQL condition holds, and the rules have been evaluated since."""
        self.wait_until(lambda: self.prometheus.query(condition))
        evaluation_times: set[str] = set()

        def has_run_twice() -> bool:
            evaluation_times.add(self.prometheus.call_api("rules")["groups"][0]["lastEvaluation"])
            return len(evaluation_times) > 2

        self.wait_until(has_run_twice)


@pytest.fixture
def monitoring_stack(tmp_path: Path) -> Iterator[MonitoringStack]:
    with ExitStack() as stack:
        yield MonitoringStack(tmp_path, stack)


def lb_table_toml(name: str, endpoint: Endpoint, address: str) -> str:
    monitor = f'{{ monitor = "http://127.0.0.1:{endpoint.port}", address = "{address}" }}'
    return f'[lb."{name}.example.org"]\nup-after = 0.2\nendpoints = [{monitor}]\n'


def start_instance(
    monitoring_stack: MonitoringStack, tables_toml: str = ""
) -> tuple[DaemonHarness, int]:
    harness, port = DaemonHarness(monitoring_stack.directory), free_port()
    monitoring_stack.exit_stack.callback(harness.close)
    harness.more = f"port = {port}\n{monitoring_stack.notify_toml}{tables_toml}"
    harness.configure()
    harness.start()
    harness.wait_octets("1", "2")
    return harness, port


def start_cluster(monitoring_stack: MonitoringStack, **endpoints_by_label: Endpoint) -> Cluster:
    zone_dir = monitoring_stack.directory / "zones"
    zone_dir.mkdir()
    (zone_dir / "example.org.zone").write_text(ZONE)
    tables = [
        lb_table_toml(label, endpoint, f"192.0.2.{i}")
        for i, (label, endpoint) in enumerate(endpoints_by_label.items(), 1)
    ]
    cluster = Cluster(
        monitoring_stack.directory,
        provider_toml=f'provider = "file"\nfile-dir = "{zone_dir}"\nfile-shared = true',
        lb_toml=monitoring_stack.notify_toml + "".join(tables),
    )
    monitoring_stack.exit_stack.callback(cluster.close)
    for endpoint in endpoints_by_label.values():
        monitoring_stack.exit_stack.callback(endpoint.down)
    cluster.bootstrap()
    monitoring_stack.start_prometheus(
        [member_host.metrics_port for member_host in cluster.hosts_by_name.values()]
    )
    cluster.wait(
        lambda: (
            f"192.0.2.{len(endpoints_by_label)}\n" in (zone_dir / "example.org.zone").read_text()
        )
    )
    monitoring_stack.wait_until_evaluated("count(dnslb_leader_known == 1) == 3")
    return cluster


def run_dashboard_queries(prometheus: Prometheus) -> dict[str, list[dict[str, str]]]:
    """Run every query as Grafana would, and return the series of each panel, in order."""
    variables = {"$job": "dnslb", "$lb": ".*", "$__rate_interval": "1m"}
    results_by_panel: dict[str, list[dict[str, str]]] = {}
    for panel in json.loads(DASHBOARD_FILE.read_text())["panels"]:
        for target in panel.get("targets", ()):
            expr = target["expr"]
            for name, value in variables.items():
                expr = expr.replace(name, value)
            run_query = prometheus.query if target.get("instant") else prometheus.query_range
            results_by_panel.setdefault(panel["title"], []).extend(run_query(expr))
    return results_by_panel


def test_outage_pages_with_its_cause_and_is_first_on_the_dashboard(
    monitoring_stack: MonitoringStack,
) -> None:
    harness, port = start_instance(monitoring_stack)
    assert harness.ctl("drain", "192.0.2.1", "--reason", "test").returncode == 0
    harness.endpoints[1].down()
    monitoring_stack.start_prometheus([port])
    monitoring_stack.wait_for_notification_counts(1)
    (page,), (webhook,) = monitoring_stack.paged_alerts(), monitoring_stack.critical_webhooks()
    assert page["labels"].keys() == {"alertname", "job", "severity", "incident", "kind", "subject"}
    assert page["labels"]["incident"] == webhook["id"]
    assert "www.example.org" in page["annotations"]["summary"]
    assert "192.0.2.2 failed (" in page["annotations"]["description"]

    monitoring_stack.wait_until(
        lambda: monitoring_stack.prometheus.query("rate(general_errors_total[1m])")
    )
    results_by_panel = run_dashboard_queries(monitoring_stack.prometheus)
    table_series, incident_series, name_series, server_series = list(results_by_panel.values())[:4]
    assert {(s["server"], s["state"]) for s in table_series if "state" in s} == {
        (server["address"], server["state"]) for server in harness.json("servers")
    }
    assert [(labels["id"], labels["subject"]) for labels in incident_series] == [
        (webhook["id"], "www.example.org")
    ]
    assert name_series == [{"lb": "www.example.org", "state": "down"}] * 3
    assert {(labels["server"], labels["state"]) for labels in server_series} == {
        ("192.0.2.1", "drain"),
        ("192.0.2.2", "down"),
        ("dnslb is not being scraped", "unknown"),  # Before Prometheus started.
    }
    assert [title for title, series in results_by_panel.items() if not series] == [
        "Name server lag"
    ]


@pytest.mark.long
def test_incident_pages_again_when_it_affects_clients_and_its_text_follows(
    monitoring_stack: MonitoringStack, start_named: StartNamed
) -> None:
    deployment = BindDeployment(monitoring_stack.directory, start_named)
    monitoring_stack.exit_stack.callback(deployment.close)
    harness = deployment.instance
    port = free_port()
    harness.more = f"port = {port}\n{monitoring_stack.notify_toml}"
    harness.configure()
    harness.start()
    deployment.wait_octets("1", "2")
    monitoring_stack.start_prometheus([port])
    deployment.named.rndc("freeze", "example.org")
    harness.ctl("sync")
    monitoring_stack.wait_for_notification_counts(1)
    harness.endpoints[0].down()
    monitoring_stack.wait_for_notification_counts(2)
    first_page, second_page = monitoring_stack.paged_alerts()
    assert second_page["labels"]["alertname"] == "DnslbClientsAffected"
    assert second_page["labels"]["incident"] == first_page["labels"]["incident"]
    assert "192.0.2.1" in second_page["annotations"]["description"]
    deployment.named.rndc("thaw", "example.org")
    harness.ctl("sync")
    monitoring_stack.wait_until(lambda: len(monitoring_stack.paged_alerts("resolved")) == 2)
    for resolution in monitoring_stack.paged_alerts("resolved"):
        assert "Recovered: " in resolution["annotations"]["summary"]
        assert "Its alerts ended at " in resolution["annotations"]["description"]
    assert len(monitoring_stack.paged_alerts()) == 2


@pytest.mark.long
def test_summary_drops_a_recovered_name_and_admits_that_dnslb_is_down(
    monitoring_stack: MonitoringStack,
) -> None:
    api_endpoint = Endpoint()
    api_toml = lb_table_toml("api", api_endpoint, "192.0.2.9")
    harness, port = start_instance(monitoring_stack, api_toml)
    monitoring_stack.start_prometheus([port])

    def annotations() -> Any:
        alerts = monitoring_stack.prometheus.call_api("alerts")["alerts"]
        (alert,) = (alert for alert in alerts if "incident" in alert["labels"])
        return alert["annotations"]

    for endpoint in (api_endpoint, *harness.endpoints):
        endpoint.down()
    monitoring_stack.wait_for_notification_counts(1)
    assert "www.example.org" in annotations()["description"]
    for endpoint in harness.endpoints:
        endpoint.up()
    monitoring_stack.wait_until(lambda: "www" not in str(annotations()))
    assert "api.example.org" in annotations()["summary"]
    harness.stop(signal.SIGKILL)
    monitoring_stack.wait_until(lambda: annotations()["summary"].startswith("State unknown: "))
    monitoring_stack.wait_for_notification_counts(1)


@pytest.mark.long
def test_overlapping_outages_page_and_resolve_separately_across_a_restart(
    monitoring_stack: MonitoringStack,
) -> None:
    staging_endpoint = Endpoint()
    harness, port = start_instance(
        monitoring_stack, lb_table_toml("staging", staging_endpoint, "192.0.2.9")
    )
    monitoring_stack.start_prometheus([port])
    staging_endpoint.down()
    monitoring_stack.wait_for_notification_counts(1)
    for endpoint in harness.endpoints:
        endpoint.down()
    monitoring_stack.wait_for_notification_counts(2)
    subjects = [page["labels"]["subject"] for page in monitoring_stack.paged_alerts()]
    assert subjects == ["staging.example.org", "www.example.org"]
    harness.stop(signal.SIGKILL)
    monitoring_stack.wait_until_evaluated("up == 0")
    harness.start()
    monitoring_stack.wait_until_evaluated("up == 1")
    harness.endpoints[0].up()
    monitoring_stack.wait_for_notification_counts(2, resolved_count=1)
    assert monitoring_stack.paged_alerts("resolved")[0]["labels"]["subject"] == "www.example.org"


@pytest.mark.long
def test_page_survives_leader_changes_and_followers_add_no_warning(
    monitoring_stack: MonitoringStack,
) -> None:
    www_endpoint = Endpoint()
    cluster = start_cluster(monitoring_stack, www=www_endpoint)
    www_endpoint.down()
    monitoring_stack.wait_for_notification_counts(1)
    first_leader = cluster.leader()
    cluster.raft(first_leader, "leadership-transfer")
    second_leader = cluster.leader(exclude=first_leader)
    leader_query = (
        f'dnslb_lease_held{{instance="127.0.0.1:{cluster[second_leader].metrics_port}"}} == 1'
    )
    monitoring_stack.wait_until_evaluated(leader_query)
    cluster.stop(second_leader, signal.SIGKILL)
    monitoring_stack.wait_until_evaluated("up == 0")
    cluster.start(second_leader)
    monitoring_stack.wait_until_evaluated(
        "min_over_time(dnslb_alerts[70s]) and dnslb_alerts offset 70s"
    )
    monitoring_stack.wait_for_notification_counts(1)
    www_endpoint.up()
    monitoring_stack.wait_for_notification_counts(1, resolved_count=1)
    assert monitoring_stack.prometheus.query_range('ALERTS{alertname="DnslbStandbyWarns"}') == []


@pytest.mark.long
def test_lost_quorum_is_one_page_and_one_resolution(monitoring_stack: MonitoringStack) -> None:
    cluster = start_cluster(monitoring_stack, www=Endpoint())
    leader = cluster.leader()
    stopped_members = [leader, next(name for name in cluster.hosts_by_name if name != leader)]
    for name in stopped_members:
        cluster.stop(name, signal.SIGKILL)
    monitoring_stack.wait_for_notification_counts(1)
    (page,) = monitoring_stack.paged_alerts()
    assert page["labels"]["alertname"] == "DnslbNobodyMayWrite"
    assert "Cause: " in page["annotations"]["description"]
    for name in stopped_members:
        cluster.start(name)
    monitoring_stack.wait_for_notification_counts(1, resolved_count=1)
    assert monitoring_stack.prometheus.query_range('ALERTS{alertname="DnslbStandbyWarns"}') == []
