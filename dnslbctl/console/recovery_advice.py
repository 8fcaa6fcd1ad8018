"""Suggests shell commands for problems that the console cannot fix itself. No I/O.

Service names and the Kubernetes namespace are those used in docs/deploy.
"""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.api import messages
from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.host_port import split_host_port
from dnslb.api.legacy_text import step_without_command
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.quorum import is_reachability_unknown, is_unreachable
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import sanitize

_LISTED_AGENTS_MAX = 5
_ENDPOINTS_MAX = 3
_CONFIG = "/etc/dnslb/dnslb.toml"


class RecoveryStep(NamedTuple):
    """One suggested shell command. `purpose` says where to run it and why."""

    purpose: str
    command: str
    probed_key: RowKey | None = None
    """The endpoint whose checks the command repeats, if the console can do that instead."""


def _step(purpose: str, *argv: str) -> RecoveryStep:
    """Build a step with shell-quoted arguments, since names and URLs are untrusted input."""
    return RecoveryStep(sanitize(purpose), shlex.join(map(sanitize, argv)))


@dataclass(frozen=True)
class RecoveryAdvisor:
    """Builds troubleshooting steps for alerts from the current cluster state."""

    model: ViewModel
    in_k8s: bool = False
    """Whether dnslb runs in Kubernetes; otherwise systemd is assumed."""

    def steps_for(self, alert: messages.Attention) -> Sequence[RecoveryStep]:
        """Return the troubleshooting steps for an alert, the most promising first."""
        return self._specific_steps(alert) or self._diagnostic_steps(alert)

    def _specific_steps(self, alert: messages.Attention) -> Sequence[RecoveryStep]:
        match entry_of(alert["kind"]).steps:
            case _ if alert["kind"] == Kind.RAFT_REFUSED and alert["severity"] != "info":
                # Suggest no restart: the member is running, and the alert already says what to fix.
                return ()
            case "restart-member":
                return self._member_restart_steps(alert["subject"])
            case "restart-agent" if entry_of(alert["kind"]).scope == "host":
                return self._agent_restart_steps([alert["subject"]])
            case "restart-agent":
                stale_agents = [agent["name"] for agent in self.model.agents if not agent["fresh"]]
                return self._agent_restart_steps(stale_agents[:_LISTED_AGENTS_MAX])
            case "diagnose-agent":
                return self._agent_diagnosis_steps(alert["subject"])
            case "start-dns-server":
                return self._dns_server_start_steps(alert["about"].get("server"))
            case "renew-certificate":
                member = alert["subject"]
                ca_location = "in the directory where the cluster's certificates were created"
                location = self._name_with_host(member)
                on_member = f"on {location}, with the file from the previous step"
                return [
                    _step(ca_location, "dnslb", "cluster", "renew", member),
                    _step(on_member, "dnslb", "cluster", "join", f"{member}.dnslb"),
                ]
            case "compare-configuration" if not self.in_k8s:
                return self._config_comparison_steps(alert["subject"])
            case "diagnose-name-server":
                return self._name_server_diagnosis_steps(AlertKey(alert["kind"], alert["subject"]))
            case _ if command := alert["about"].get("command"):
                purpose = step_without_command(alert["next"], command)
                return [RecoveryStep(sanitize(purpose) or "here", sanitize(command))]
            case _:
                return ()

    def _diagnostic_steps(self, alert: messages.Attention) -> list[RecoveryStep]:
        """Return general diagnostic steps for an alert that has no specific remedy."""
        key = AlertKey(alert["kind"], alert["subject"])
        status = self.model.status
        endpoints = [
            (name, endpoint)
            for name, balancer in self.model.lbs.items()
            for endpoint in balancer.rows
            if key.subject in (name, endpoint.site) or key.name == endpoint.address
        ]
        instance = status["leader"]["id"] if status["leader"] else status["instance_id"]
        # A server usually has the same check in all its names, so one of them is enough.
        failed = {row.id: name for name, row in reversed(endpoints) if row.state == "down"}
        test_purpose = f"on {self._name_with_host(instance)}: repeat a failed check"
        steps = [
            _step(test_purpose, *_probe_command(name, endpoint_id))._replace(
                probed_key=(name, endpoint_id)
            )
            for endpoint_id, name in sorted(failed.items())[:_ENDPOINTS_MAX]
        ]
        if endpoints:
            # The server may work for its other names.
            name = next((name for name, row in endpoints if row.state == "down"), endpoints[0][0])
            steps.append(_step("show each agent's vote", "dnslbctl", "why", name))
        return [*steps, self._logs_step(instance, "check the logs")]

    def daemon_restart_steps(self, host: str) -> Sequence[RecoveryStep]:
        """Return the steps to restart the daemon that the console cannot reach.

        `host` is where it runs, or "" for this machine.
        """
        name = self.model.status["instance_id"] if self.model.has_data else "dnslb"
        label = f"on {host}" if host else "here"
        logs_purpose = "check the logs for why it stopped"
        if self._is_pod(name):
            steps = [self._start_step(name), self._logs_step(name, logs_purpose)]
        else:
            steps = [
                _step(f"{label}: start it", "systemctl", "start", "dnslb"),
                _step(f"{label}: {logs_purpose}", *_journalctl_command("dnslb")),
            ]
        for member in self.model.members:
            if member["id"] != name and not is_unreachable(member):
                steps.append(self._host_step(member["id"], "open a console", "dnslbctl"))
        return steps

    def _member_restart_steps(self, subject: str) -> list[RecoveryStep]:
        leader = self.model.status["leader"]
        if leader is not None and self._member_address(subject) is not None:
            down_ids = [subject]
        else:
            members = self.model.members
            down_ids = [m["id"] for m in members if is_unreachable(m) or is_reachability_unknown(m)]
        if not down_ids:
            own_id = self.model.status["instance_id"]
            return [self._logs_step(own_id, "check the logs for connection errors between members")]
        logs_purpose = "check the logs for a crash or connection errors"
        steps = [*map(self._start_step, down_ids), self._logs_step(down_ids[0], logs_purpose)]
        if leader is not None:
            condition = f"only if {down_ids[0]} is permanently lost"
            removal_purpose = f"{condition}: remove it from the cluster (press 3, then r)"
            steps.append(_step(removal_purpose, "dnslbctl", "raft", "remove-server", down_ids[0]))
        elif not self.in_k8s:
            steps += self._quorum_recovery_steps(down_ids)
        return steps

    def _quorum_recovery_steps(self, down_ids: Sequence[str]) -> list[RecoveryStep]:
        """Return the step that recovers from a lost quorum, or nothing if a quorum remains."""
        voters = [m["id"] for m in self.model.voters()]
        if self.model.failure_tolerance(sum(voter not in down_ids for voter in voters)) >= 0:
            return []
        own_id = self.model.status["instance_id"]
        dead_flags = [arg for voter in voters if voter != own_id for arg in ("--dead", voter)]
        purpose = (
            "only if the other members are permanently lost: recover the cluster from this "
            "member (see docs/operations/disaster-recovery.md)"
        )
        return [_step(purpose, "dnslb", "raft", "recover", "--config", _CONFIG, *dead_flags)]

    def _config_comparison_steps(self, member: str) -> list[RecoveryStep]:
        """Return the steps to compare a member's configuration file with the leader's, and reload
        it.
        """
        leader = self.model.status["leader"]
        host, _ = split_host_port(self._member_address(member) or "")
        if leader is None or not host:
            return []
        on_leader = f"on {self._name_with_host(leader['id'])}: compare the configuration files"
        command = f"ssh {shlex.quote(sanitize(host))} cat {_CONFIG} | diff {_CONFIG} -"
        on_member = f"on {self._name_with_host(member)}, after fixing its file: reload it"
        return [RecoveryStep(sanitize(on_leader), command), _step(on_member, "dnslbctl", "reload")]

    def _agent_restart_steps(self, names: Sequence[str]) -> list[RecoveryStep]:
        steps = [self._start_step(name) for name in names]
        if names:
            steps.append(self._logs_step(names[0], "check the logs for why it is not reporting"))
        return steps

    def _agent_diagnosis_steps(self, name: str) -> list[RecoveryStep]:
        """Return the steps to diagnose an agent that disagrees, probably because of its own
        network.
        """
        steps = [self._host_step(name, "check its routes", "ip", "route")]
        key = self._disputed_endpoint(name)
        if key and self._member_address(name) is not None:
            purpose = "test an endpoint that other agents report as up"
            step = self._host_step(name, purpose, *_probe_command(*key))
            # A check from any other member would not test this one's network.
            is_connected = name == self.model.status["instance_id"]
            steps.insert(0, step._replace(probed_key=key if is_connected else None))
        elif key:  # A standalone agent has no control socket, so it cannot repeat a check.
            steps.insert(0, _step(f"show why {name} reports a failure", "dnslbctl", "why", key[0]))
        return [*steps, self._logs_step(name, "check the agent's logs")]

    def _disputed_endpoint(self, name: str) -> RowKey | None:
        """Return an endpoint that this agent reports as down and another agent as up."""
        index = next((i for i, a in enumerate(self.model.agents) if a["name"] == name), None)
        for lb in self.model.lbs.values():
            for row in lb.rows:
                if index is not None and "u" in row.votes and row.votes[index] == "d":
                    return lb.name, row.id
        return None

    def _dns_server_start_steps(self, server: str | None) -> list[RecoveryStep]:
        if server is None:
            return _bind_start_steps("the DNS server")
        host, port = split_host_port(server)
        steps = _bind_start_steps(host)
        zones = self.model.status["zones"]
        return steps + self._dig_step(host, port, zones[0]["name"], "SOA") if zones else steps

    def _name_server_diagnosis_steps(self, key: AlertKey) -> list[RecoveryStep]:
        """Return the steps to diagnose a name server that returns outdated records or does not
        respond.
        """
        zones = self.model.status["zones"]
        lags = (lag for z in zones if z["name"] == key.zone for lag in z["lagging"])
        lag = next((lag for lag in lags if lag["server"] == key.server), None)
        host, port = split_host_port(key.server_address)
        missing_record = lag["names"][0].split() if lag and lag["names"] else [key.zone, "SOA"]
        steps = self._dig_step(host, port, *missing_record)
        if lag is None or lag["silent"]:
            return [*_bind_start_steps(host, "start the name server (for BIND)"), *steps]
        purpose = f"on {host}: check the logs for zone transfer errors"
        return [*steps, _step(purpose, *_journalctl_command("named"))]

    def _dig_step(self, host: str, port: str | None, name: str, rtype: str) -> list[RecoveryStep]:
        """Return a step that queries a name server from the leader, which is the member that
        verifies DNS.
        """
        if (leader := self.model.status["leader"]) is None:
            return []
        argv = ("dig", "+tcp", "+norecurse", f"@{host}", "-p", port or "53", name, rtype)
        return [self._host_step(leader["id"], "query the name server", *argv)]

    # ------------------------------------------------------------------------- members and agents

    def _host_step(self, name: str, purpose: str, *argv: str) -> RecoveryStep:
        """Build a step to run on the host of a member or agent."""
        return _step(f"on {self._name_with_host(name)}: {purpose}", *argv)

    def _start_step(self, name: str) -> RecoveryStep:
        if self._is_pod(name):
            return _step(f"restart {name}", "kubectl", "-n", "dns", "delete", "pod", name)
        return self._host_step(name, "start it", "systemctl", "start", self._systemd_unit(name))

    def _logs_step(self, name: str, purpose: str) -> RecoveryStep:
        if self._is_pod(name):
            return _step(purpose, "kubectl", "-n", "dns", "logs", "--tail", "50", name)
        return self._host_step(name, purpose, *_journalctl_command(self._systemd_unit(name)))

    def _is_pod(self, name: str) -> bool:
        return self.in_k8s and self._member_address(name) is not None

    def _systemd_unit(self, name: str) -> str:
        """Return the systemd unit that runs an agent; a member has its agent built in."""
        return "dnslb-agent" if self._member_address(name) is None else "dnslb"

    def _name_with_host(self, name: str) -> str:
        host, _ = split_host_port(self._member_address(name) or "")
        return f"{name} ({host})" if host else name

    def _member_address(self, name: str) -> str | None:
        """Return a member's Raft address, or None if `name` is not a member."""
        return next((m["address"] for m in self.model.members if m["id"] == name), None)


def _bind_start_steps(host: str, purpose: str = "start BIND") -> list[RecoveryStep]:
    return [
        _step(f"on {host}: {purpose}", "systemctl", "start", "named"),
        _step(f"on {host}: check the logs for why it stopped", *_journalctl_command("named")),
    ]


def _journalctl_command(unit: str) -> tuple[str, ...]:
    return "journalctl", "-u", unit, "-n", "50", "--no-pager"


def _probe_command(lb: str, endpoint_id: str) -> tuple[str, ...]:
    """Return the command that makes the local daemon repeat an endpoint's check.

    No curl or nc command can reproduce the check's headers, expected content and credentials.
    """
    return "dnslbctl", "probe", endpoint_id, "--lb", lb
