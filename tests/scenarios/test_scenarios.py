"""Recorded scenarios: commands and the controller's output, readable by an operator.

A file is a list of blocks: command lines, ``----``, the recorded output, a blank line. After an
intended change, record them again with ``DNSLB_RECORD=1 pytest tests/scenarios``, then explain the
diff. The commands are the methods named ``do_*`` of `ScenarioRunner`.
"""

import os
from collections import defaultdict, deque
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.control.serializers import change_message, status_message, to_json
from dnslb.decide.events_and_actions import (
    LoopStalled,
    MemberConfigsCompared,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.journal.codec.line_format import AlertLine, AlertListLine, DnsChangeLine, to_bytes
from dnslb.journal.codec.output_codec import UNFINISHED_CHANGE_STATES
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.state.decision_settings import Settings
from tests.decide.auto_check_servers import REFUSED_MESSAGE, auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.doubles.operations import INSTANCE_INFO, SINGLETON_CLUSTER

SCENARIO_DIR = Path(__file__).parent
SCENARIO_PATHS = sorted(SCENARIO_DIR.glob("*.txt"))
START_TIME = Now(1000.0, 1000.0, 1_700_000_000.0)


CHECK_RESPONSES = {
    "refused": REFUSED_MESSAGE,
    "strange": "certificate: it comes from an unknown CA",
    "login": "status code is `302`: it leads to https://login.example.com, which is not here",
}


class ScenarioRunner:
    """One scenario's simulation; each command returns the lines that it shows."""

    def __init__(self) -> None:
        self.loadbalancers: list[LoadBalancer] = []
        self.overrides: dict[str, object] = {}
        self.sim = ControllerSim(settings(), now=START_TIME)
        self.log_offset = 0
        self.last_values_by_key: dict[str, str] = {}
        self.responses_by_address: dict[str, tuple[str, str]] = defaultdict(
            lambda: (REFUSED_MESSAGE, REFUSED_MESSAGE)
        )

    def run(self, line: str) -> list[str]:
        command, *args = line.split()
        output = getattr(self, "do_" + command.replace("-", "_"))(*args) or []
        log = self.sim.log
        events = [f"{kind}: {text}" for kind, text in log[self.log_offset :] if kind != "agent"]
        self.log_offset = len(log)
        return [*events, *output, *self._collect_dns_changes()]

    def _collect_dns_changes(self) -> list[str]:
        """Return the names whose records changed."""
        values_by_key = {str(k): " ".join(v) for k, (_, v) in sorted(self.sim.records.items())}
        lines = [
            f"DNS {k}  {v}" for k, v in values_by_key.items() if self.last_values_by_key.get(k) != v
        ]
        lines += [f"DNS {k}  (gone)" for k in self.last_values_by_key if k not in values_by_key]
        self.last_values_by_key = values_by_key
        return lines

    def _build_settings(self) -> Settings:
        return replace(settings(*self.loadbalancers), **self.overrides)  # type: ignore[arg-type]

    def do_lb(self, name: str, *args: str) -> None:
        """``lb NAME ADDRESS[@PRIORITY]|URL[=ADDRESS]... [key=value]``"""
        endpoints = []
        policy: dict[str, object] = {}
        for arg in args:
            key, _, value = arg.partition("=")
            if key in ("when_all_down", "fallback", "failback"):
                policy[key] = (value,) if key == "fallback" else value
            elif key in ("ttl", "min_published", "up_after_s", "down_after_s", "max_withdraw"):
                policy[key] = float(value) if "." in value else int(value)
            else:
                target, _, priority = key.partition("@")
                url = target if "://" in target else f"tcp://{_url_host(target)}:80"
                endpoints.append(make_endpoint(url, value or None, int(priority or 0)))
        self.loadbalancers.append(make_balancer(name, *endpoints, **policy))

    def do_set(self, key: str, value: str) -> None:
        bool_by_word = {"yes": True, "no": False}
        self.overrides[key] = bool_by_word.get(value, value)

    def do_start(self) -> None:
        old_sim = self.sim
        self.sim = ControllerSim(
            self._build_settings(),
            records=old_sim.records,
            now=old_sim.now,
            cnames=old_sim.cnames,
            lookup_error=old_sim.lookup_error,
        )
        self.log_offset = 0
        self.sim.start()

    def do_restart(self) -> None:
        """Another process takes over what was stored."""
        old_sim = self.sim
        self.sim = ControllerSim(
            self._build_settings(), records=old_sim.records, now=old_sim.now, state=old_sim.state
        )
        self.log_offset = 0
        self.sim.start(guard_age_s=1.0)

    def do_take_over(self, *names: str) -> None:
        """Another member takes over what is stored, with the latest definitions of these load
        balancers and with its own clock of reports."""
        lbs_by_name = {lb.name: lb for lb in self.loadbalancers}
        self.loadbalancers = [lbs_by_name[name] for name in names]
        self.do_restart()

    def do_members(self, digest: str = "") -> None:
        """Let all voters announce this configuration; without one, they disagree."""
        self.sim.feed(MemberConfigsCompared(digest))

    def do_reload(self, *names: str) -> None:
        """Keeps only these load balancers; the latest definition of a name counts."""
        lbs_by_name = {lb.name: lb for lb in self.loadbalancers}
        self.loadbalancers = [lbs_by_name[name] for name in names]
        self.sim.settings = self._build_settings()
        self.sim._votes_by_agent = {}
        self.sim.feed(SettingsChanged(self.sim.settings))

    def do_vote(self, agent: str, *args: str) -> None:
        """``vote AGENT|all up|down`` for everything, or ``ADDRESS...=up|down|unknown``"""
        agents = self.sim.settings.agents if agent == "all" else (agent,)
        for agent_name in agents:
            if len(args) == 1 and "=" not in args[0]:
                self.sim.vote(agent_name, args[0])
                continue
            addresses, _, state = " ".join(args).partition("=")
            self.sim.vote(agent_name, dict.fromkeys(addresses.split(), state))

    def do_site(self, name: str, *addresses: str) -> None:
        """Define a name with auto-detected checks."""
        self.loadbalancers.append(auto_checked_balancer(*addresses, name=name))

    def do_see(self, address: str, https_result: str, http_result: str) -> None:
        """Set what all agents get from a server from now on: a status code, or an error."""
        self.responses_by_address[address] = (
            CHECK_RESPONSES.get(https_result, https_result),
            CHECK_RESPONSES.get(http_result, http_result),
        )
        for _ in range(3):  # what is learned makes other checks
            report_responses(self.sim, self.responses_by_address)

    def do_silence(self, agent: str) -> None:
        self.sim._votes_by_agent.pop(agent, None)

    def do_wait(self, seconds: str) -> None:
        remaining_s = float(seconds)
        while self.responses_by_address and remaining_s > 10:
            self.sim.wait(10)
            report_responses(self.sim, self.responses_by_address)
            remaining_s -= 10
        self.sim.wait(remaining_s)

    def do_stall(self, seconds: str) -> None:
        self.sim.now = self.sim.now.advanced_by(float(seconds))
        self.sim.feed(LoopStalled(float(seconds)))

    def do_edit(self, name: str, rtype: str, *values: str) -> None:
        """Edit DNS externally."""
        self.sim.publish(name, *values, rtype=rtype)

    def do_notice(self, *zones: str) -> None:
        """Let the provider report that the zone may have changed."""
        self.sim.feed(ZonesPossiblyChanged(zones))

    def do_cname(self, name: str, target: str) -> None:
        self.sim.cnames[name] = target

    def do_unreachable(self, *args: str) -> None:
        """``unreachable WHY`` makes all zone lookups fail; without a reason, they succeed again."""
        self.sim.lookup_error = " ".join(args) or None

    def do_fail(self, operation: str, kind: str, *args: str) -> None:
        message = " ".join(args)
        if operation == "write":
            self.sim.write_failures.append(Failure(kind, message))  # type: ignore[arg-type]
        elif operation == "read":
            self.sim.read_failures.append(Failure(kind, message))  # type: ignore[arg-type]
        else:
            self.sim.commit_errors = deque([f"{kind} {message}".strip()])

    def do_operator(self, kind: str, *args: str) -> list[str]:
        subjects = [w for w in args if not w.startswith("--")]
        if subjects == ["HELD"]:
            subjects = self.sim.held_ids()
        result = self.sim.command(
            kind,  # type: ignore[arg-type]
            *subjects,
            is_confirmed="--yes" in args,
            delete="--delete" in args,
        )
        return [f"{'done' if result.ok else 'refused'}: {result.sentence}"]

    def do_attention(self) -> list[str]:
        """Show the alerts."""
        alerts = [alert for alert in self.sim.status.attention if alert.part_of is None]
        return [f"{r.severity}: {r.sentence}\n    next: {r.next}" for r in alerts] or ["nothing"]

    def do_changes(self) -> list[str]:
        open_changes = [v for v in self.sim.status.changes if v.state in ("pending", "held")]
        return [f"{v.state} {v.id} {v.key}: {v.reason}" for v in open_changes] or ["none"]

    def do_json(self) -> list[str]:
        """Show the alerts and open changes as JSON, as in the control API and the journal."""
        status = self.sim.status
        open_changes = [
            change for change in status.changes if change.state in UNFINISHED_CHANGE_STATES
        ]
        status_json = status_message(INSTANCE_INFO, status, SINGLETON_CLUSTER, self.sim.now)
        api_messages = [*status_json["attention"], *map(change_message, open_changes)]
        lines = [
            AlertListLine([*map(AlertLine.from_alert, status.attention)]),
            *map(DnsChangeLine, open_changes),
        ]
        return [text.decode() for text in (*map(to_json, api_messages), *map(to_bytes, lines))]


def _url_host(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def run_scenario(text: str) -> str:
    """The scenario with its outputs as they are now."""
    runner, output_blocks = ScenarioRunner(), []
    for block in text.rstrip("\n").split("\n\n"):
        commands = block.partition("\n----")[0]
        lines = [
            output_line
            for line in commands.splitlines()
            if not line.startswith("#")
            for output_line in runner.run(line)
        ]
        if all(line.startswith("#") for line in commands.splitlines()):
            output_blocks.append(commands)
        else:
            output_blocks.append("\n".join([commands, "----", *lines]))
    return "\n\n".join(output_blocks) + "\n"


@pytest.mark.slow
@pytest.mark.parametrize("path", SCENARIO_PATHS, ids=lambda path: path.stem)
def test_scenario_output_matches_the_recording(path: Path) -> None:
    text = path.read_text()
    now = run_scenario(text)
    if os.environ.get("DNSLB_RECORD"):
        path.write_text(now)
    assert now == path.read_text()


def test_at_least_20_scenario_files_are_found() -> None:
    assert len(SCENARIO_PATHS) >= 20
