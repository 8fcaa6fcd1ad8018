"""Reads what is down and what is open from each view of the reference installation."""

import json
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from dnslbctl.client import Client
from tests.deploy.monitoring.servers import DASHBOARD_FILE, Prometheus
from tests.patience import poll_attempts
from tests.system.raft.harness import MemberHost
from tests.system.reference.installation import ReferenceInstallation
from tests.system.reference.web_server import WebServer

SETTLE_TIMEOUT_S = 240
"""After a restart, an incident resolves no sooner than two minutes later."""
LISTED_NAMES_MAX = 20
"""The status lists no more unhealthy names, so from this number on, their counts are compared."""
DOWN_EVENT_PREFIXES = ("down", "health check failed", "presumed down")
SEVERITIES = ("critical", "warning")
type Answer = tuple[str, object]
"""A question, and one view's answer."""


class Views:
    """The members' status, servers and JSON logs, the dashboard, and the receiver."""

    def __init__(self, site: ReferenceInstallation, prometheus: Prometheus) -> None:
        self._site = site
        self._prometheus = prometheus
        panels = json.loads(DASHBOARD_FILE.read_text())["panels"]
        self._panel_by_title = {panel["title"]: panel for panel in panels}

    def assert_agreement(
        self, *down: WebServer | str, severity: str | None = None, kind: str | None = None
    ) -> None:
        """Wait until the receiver is up to date; the views must then agree, and keep agreeing.

        ``down`` are the failed servers or addresses. ``severity`` is that of the worst open
        incident, and ``kind`` that of an alert which must be firing.
        """
        addresses = {a for s in down for a in ((s,) if isinstance(s, str) else s.addresses)}
        expected = [("addresses down", addresses), ("worst severity", severity)]
        for _ in poll_attempts(SETTLE_TIMEOUT_S):
            if dict(self._read_receiver())["worst severity"] == severity:
                break
            time.sleep(1)
        for _ in poll_attempts():
            if not self._find_disagreements(expected):
                break
            time.sleep(1)
        for _ in range(5):
            disagreements = self._find_disagreements(expected)
            assert not disagreements, "\n".join(disagreements)
            time.sleep(1)
        if kind is not None:
            for member in self._site.members:
                alerts = self._site.status(member)["attention"]
                assert (kind, severity) in _kinds_and_severities(alerts), member.name

    def _find_disagreements(self, expected: list[Answer]) -> list[str]:
        answers_by_view = {
            "expected": expected,
            "name server": self._read_zone(),
            "dashboard": self._read_dashboard(),
            "receiver": self._read_receiver(),
            "all logs": self._read_logged_incidents(),
        }
        for member in self._site.members:
            answers_by_view[f"status of {member.name}"] = self._read_status(member)
            answers_by_view[f"servers of {member.name}"] = self._read_servers(member)
            answers_by_view[f"log of {member.name}"] = self._read_log(member)
        by_question = defaultdict(dict)
        for view, answers in answers_by_view.items():
            for question, answer in answers:
                by_question[question][view] = answer
        disagreements = []
        for question, answer_by_view in by_question.items():
            first, *others = answer_by_view.values()
            assert others, f"only one view answers {question!r}"
            if any(other != first for other in others):
                disagreements += [f"{question}, {v}: {a}" for v, a in answer_by_view.items()]
        return disagreements

    def _read_zone(self) -> Iterator[Answer]:
        records = self._site.dns.addresses_by_name().values()
        addresses = [address for server in self._site.servers for address in server.addresses]
        yield "names in DNS", {a: sum(a in values for values in records) for a in addresses}

    def _read_status(self, member: MemberHost) -> Iterator[Answer]:
        status = self._site.status(member)
        assert status is not None, f"{member.name} does not respond"
        if len(status["troubled"]) < LISTED_NAMES_MAX:
            yield "unhealthy names", {lb["name"]: lb["state"] for lb in status["troubled"]}
        else:
            counts = {s: status["loadbalancers"][s] for s in ("degraded", "down", "unknown")}
            yield "unhealthy names", Counter(counts)
        yield f"alerts of {member.name}", _kinds_and_severities(status["attention"])
        if len(self._site.members) > 1:
            # The leader does not relay the consequences of another alert.
            causes = [alert for alert in status["attention"] if not alert["part_of"]]
            yield "causes", _kinds_and_severities(causes)
        # The printed page hides the consequences of other alerts.
        lines = self._site.ctl("status", member=member).splitlines()
        labels = {word.lower() for line in lines for word in line.split()[:2] if word.isupper()}
        yield "worst severity", _worst(labels)

    def _read_servers(self, member: MemberHost) -> Iterator[Answer]:
        rows = Client(str(member.socket), 30.0).get("/servers").value
        yield "addresses down", {row["address"] for row in rows if row["state"] == "down"}
        yield "server states", {row["address"]: row["state"] for row in rows}
        yield "names in DNS", {row["address"]: row["published_names"] for row in rows}

    def _read_log(self, member: MemberHost) -> Iterator[Answer]:
        alert_by_key = {}
        is_down_by_address = {}
        for record in _log_records(member):
            fields = record.get("fields", {})
            if record["msg"].endswith(" starting"):
                alert_by_key.clear()
                is_down_by_address.clear()
            elif record["logger"] == "dnslb.alerts" and "subject" in fields:
                alert_by_key[fields["kind"], fields["subject"]] = fields
            elif fields.get("event") == "verdict":
                label, _, text = record["msg"].partition(": ")
                address = label.split()[-1].strip("()")  # It follows the server's name, if any.
                is_down_by_address[address] = text.startswith(DOWN_EVENT_PREFIXES)
        firing = [alert for alert in alert_by_key.values() if alert["state"] == "firing"]
        yield f"alerts of {member.name}", _kinds_and_severities(firing)
        # An address that was removed while it was down never gets another health event.
        addresses = [address for server in self._site.servers for address in server.addresses]
        yield "addresses down", {a for a in addresses if is_down_by_address.get(a)}

    def _read_logged_incidents(self) -> Iterator[Answer]:
        """Any member may log a phase of an incident, because the leader changes."""
        records = [record for member in self._site.members for record in _log_records(member)]
        phase_by_id = {
            record["fields"]["incident"]: record["fields"]["phase"]
            for record in sorted(records, key=lambda record: record["time"])
            if record.get("fields", {}).get("event") == "incident"
        }
        yield "open incidents", {key for key, phase in phase_by_id.items() if phase != "resolved"}

    def _read_receiver(self) -> Iterator[Answer]:
        messages = self._site.everything.open_incidents
        yield "open incidents", {message["id"] for message in messages}
        yield "worst severity", _worst({message["severity"] for message in messages})

    def _read_dashboard(self) -> Iterator[Answer]:
        yield "server states", {row["server"]: row["state"] for row in self._query("Servers")}
        yield "names in DNS", {row["server"]: row["value"] for row in self._query("Servers", "B")}
        names = self._query("Names that are not healthy")
        state_by_name = {row["lb"]: row["state"] for row in names}
        if len(state_by_name) < LISTED_NAMES_MAX:
            yield "unhealthy names", state_by_name
        else:
            yield "unhealthy names", Counter(state_by_name.values())
        incidents = [row for row in self._query("Open incidents") if row["severity"] != "none"]
        yield "open incidents", {row.get("id") for row in incidents}
        yield "worst severity", _worst({row["severity"] for row in incidents})

    def _query(self, title: str, ref_id: str = "A") -> list[dict[str, Any]]:
        (target,) = (t for t in self._panel_by_title[title]["targets"] if t["refId"] == ref_id)
        query = target["expr"].replace("$job", "dnslb").replace("$lb", ".*")
        with self._site.netns.inside():
            result = self._prometheus.call_api("query", query=query)["result"]
        return [series["metric"] | {"value": float(series["value"][1])} for series in result]


def _log_records(member: MemberHost) -> list[dict[str, Any]]:
    *complete_lines, _ = member.log.split("\n")
    return [json.loads(line) for line in complete_lines]


def _kinds_and_severities(alerts: list[dict[str, Any]]) -> set[tuple[str, str]]:
    return {(a["kind"], a["severity"]) for a in alerts if a["severity"] in SEVERITIES}


def _worst(severities: set[str]) -> str | None:
    return next((severity for severity in SEVERITIES if severity in severities), None)


@contextmanager
def running_views(site: ReferenceInstallation) -> Iterator[Views]:
    """Run a Prometheus that scrapes every member. The members must log JSON."""
    ports = [member.metrics_port for member in site.members]
    settings = {"global": {"scrape_interval": "5s"}}  # Each comparison waits for a scrape.
    with site.netns.inside():
        prometheus = Prometheus(site.directory / "prometheus", ports, None, **settings)
    with closing(prometheus):
        yield Views(site, prometheus)
