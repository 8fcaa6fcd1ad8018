"""The examples in the README and the guides, run as written but for paths and ports."""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import time
import tomllib
from collections.abc import Callable
from pathlib import Path
from string import Template
from typing import Any

import pytest
import yaml

from dnslb.providers.bind.primary_server import load_key
from dnslbctl import cli
from dnslbctl.client import Client
from dnslbctl.connection.session import READ_TIMEOUT_S
from dnslbctl.render.headline import headline
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.repository import ROOT
from tests.system.faults.network import HOST_NETNS, MakeNetwork, NetNamespace
from tests.system.guides.code_blocks import code_blocks
from tests.system.harness import DAEMON_COMMAND, DaemonHarness
from tests.system.ports import free_port
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

BIND_GUIDE = "docs/providers/bind.md"

(FIRST_ZONE_SCRIPT,) = [
    text for text in code_blocks("docs/getting-started.md", "sh") if "mkdir zones" in text
]


class TutorialUser:
    """A user who follows the tutorial on the host ``netns``. Call `close` afterwards."""

    def __init__(self, tmp_path: Path, script: str, netns: NetNamespace = HOST_NETNS) -> None:
        bin_dir, self.cwd, self.log = tmp_path / "bin", tmp_path / "here", tmp_path / "log"
        self.socket_path, self._netns = tmp_path / "s.sock", netns
        for directory in (bin_dir, self.cwd):
            directory.mkdir()
        for name, command in (
            ("dnslb", f"{DAEMON_COMMAND[0]} {DAEMON_COMMAND[1]} '{DAEMON_COMMAND[2]}'"),
            ("dnslbctl", f"{DAEMON_COMMAND[0]} -m dnslbctl --socket '{self.socket_path}'"),
        ):
            (bin_dir / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (bin_dir / name).chmod(0o755)
        self._environment = {
            **os.environ,
            "PATH": f"{bin_dir}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "STATE_DIR": str(tmp_path / "state"),
            "CONTROL_SOCKET": str(self.socket_path),
        }
        with self.log.open("wb") as log:
            self._shell = subprocess.Popen(
                [*netns.command, "bash", "-c", script],
                cwd=self.cwd,
                env=self._environment,
                stdout=log,
                stderr=log,
                process_group=0,
            )

    def run_step(self, step: str) -> str:
        result = subprocess.run(
            [*self._netns.command, "bash", "-ec", step],
            cwd=self.cwd,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
            timeout=WAIT_TIMEOUT_S,
            process_group=self._shell.pid,
        )
        assert result.returncode == 0, result
        return result.stdout

    def wait_for_octets(self, *last_octets: int) -> None:
        """Wait until the zone file has these addresses."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        expected_ips = [f"192.0.2.{octet}" for octet in last_octets]
        zone = self.cwd / "zones/example.org.zone"
        while (
            sorted(re.findall(r"^www.*\s(\S+)$", read_if_exists(zone), re.MULTILINE))
            != expected_ips
        ):
            assert time.monotonic() < deadline, read_if_exists(self.log)
            time.sleep(0.05)

    def close(self) -> None:
        os.killpg(self._shell.pid, signal.SIGKILL)
        self._shell.wait()


def test_tutorial_and_discovery_guide_publish_the_documented_addresses(tmp_path: Path) -> None:
    script, steps = FIRST_ZONE_SCRIPT, code_blocks("docs/guides/discovery.md", "sh")
    for port in ("8001", "8002", "8003", "8004"):
        assert port in "".join((script, *steps))
        test_port = str(free_port())
        script, *steps = (text.replace(port, test_port) for text in (script, *steps))
    user = TutorialUser(tmp_path, script)
    try:
        user.wait_for_octets(1, 2)
        for step, octets in zip(steps, [(1, 2, 3), (1, 3, 4)], strict=True):
            user.run_step(step)
            user.wait_for_octets(*octets)
    finally:
        user.close()
    assert "0 errors" in read_if_exists(user.log)


def test_tutorial_shows_the_output_of_its_commands(
    make_network: MakeNetwork, tmp_path: Path
) -> None:
    page = "docs/getting-started.md"
    status_output, why_output, incidents_output = code_blocks(page, "text")
    user = TutorialUser(tmp_path, FIRST_ZONE_SCRIPT, make_network("host").hosts["host"])

    def step_with(text: str) -> str:
        (step,) = (step for step in code_blocks(page, "sh") if text in step)
        return step

    def expect_output(step: str, sample: str) -> None:
        *setup_commands, command = step.splitlines()
        setup_output = user.run_step("\n".join(setup_commands))
        for has_time_left in poll_attempts(WAIT_TIMEOUT_S):
            output = setup_output + user.run_step(command)
            if re.fullmatch(output_pattern(sample), output):
                break
            assert has_time_left, output

    def held_ids() -> list[str]:
        changes = Client(str(user.socket_path), WAIT_TIMEOUT_S).get("/changes").value
        return [change["id"] for change in changes if change["state"] == "held"]

    try:
        user.wait_for_octets(1, 2)
        expect_output(step_with("dnslbctl status"), status_output)
        expect_output(step_with("dnslbctl why"), why_output)
        user.run_step(next(step for step in code_blocks(page, "sh") if step.startswith("python3")))
        user.wait_for_octets(1, 2)
        user.run_step(step_with("dnslbctl drain"))
        user.wait_for_octets(1, 2)
        user.run_step(step_with("echo 'api"))
        wait_until(lambda: bool(held_ids()))
        user.run_step(step_with("approve ID").replace("approve ID", f"approve {held_ids()[0]}"))
        user.run_step(step_with("[notify]"))
        user.run_step(step_with("kill $(cat web1.pid web2.pid)"))
        wait_until(lambda: '"severity":"critical"' in read_if_exists(user.cwd / "alerts.json"))
        expect_output(step_with("dnslbctl incidents"), incidents_output)
    finally:
        user.close()


def output_pattern(sample: str) -> str:
    """Return a pattern for an excerpt of output, whatever the host name, ids and times."""
    volatile_pattern = r"(^\.\.\.\n|laptop|[0-9a-f]{16}|\d\d:\d\d:\d\dZ|[\d.]+ ?m?s\b| {2,})"
    parts = re.split(volatile_pattern, sample, flags=re.MULTILINE)
    patterns = {"...\n": r"(?:.*\n)*", "": " +"}
    return "".join(
        patterns.get(part.strip(" "), ".+") if index % 2 else re.escape(part)
        for index, part in enumerate(parts)
    )


def test_status_is_not_healthy_while_named_serves_a_different_zone_file(
    start_named: StartNamed, make_network: MakeNetwork, tmp_path: Path
) -> None:
    """The status becomes HEALTHY only once named serves the file that the tutorial writes."""
    host = make_network("host").hosts["host"]
    zone_copy = tmp_path / "copy.zone"
    zone_match = re.search(r"example\.org\.zone <<'END'\n(.*?)END\n", FIRST_ZONE_SCRIPT, re.DOTALL)
    assert zone_match is not None
    zone_copy.write_text(zone_match[1])
    server = DefaultPortBindServer(host, zone_copy)
    user = TutorialUser(tmp_path, FIRST_ZONE_SCRIPT, host)
    headlines: list[str] = []

    def read_headline() -> str:
        headlines.append(headline(api_get("/status")).label)
        return headlines[-1]

    def api_get(path: str) -> Any:
        return Client(str(user.socket_path), WAIT_TIMEOUT_S).get(path).value

    try:
        user.wait_for_octets(1, 2)
        wait_until(lambda: read_headline() == "UPDATING")
        (add_api_step,) = [
            step for step in code_blocks("docs/getting-started.md", "sh") if "echo 'api" in step
        ]
        user.run_step(add_api_step)
        wait_until(
            lambda: read_headline() == "ACTION REQUIRED" and api_get("/status")["held_changes"] == 1
        )
        (change_id,) = [change["id"] for change in api_get("/changes") if change["state"] == "held"]
        user.run_step(f"dnslbctl approve {change_id}")
        wait_until(lambda: read_headline() == "UPDATING")
        assert "HEALTHY" not in headlines
        zone_copy.unlink()
        zone_copy.symlink_to(user.cwd / "zones/example.org.zone")
        server.reload()
        wait_until(lambda: read_headline() == "HEALTHY")
    finally:
        user.close()
        server.stop()


class DefaultPortBindServer:
    """named at the usual port of a host, with ``zone_file`` as example.org."""

    def __init__(self, net_namespace: NetNamespace, zone_file: Path) -> None:
        conf = zone_file.with_suffix(".conf")
        conf.write_text(
            f'options {{ directory "{zone_file.parent}"; pid-file none; session-keyfile none;'
            " listen-on { 127.0.0.1; }; listen-on-v6 { none; }; recursion no; notify no;"
            " dnssec-validation no; empty-zones-enable no; }; controls { };"
            f'zone "example.org" {{ type primary; file "{zone_file}"; }};'
        )
        # The profile of the packaged program keeps it out of our directory.
        program = shutil.copy(shutil.which("named") or "", zone_file.parent / "named")
        command = [*net_namespace.command, str(program), "-g", "-n", "1", "-c", str(conf)]
        self._process = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def reload(self) -> None:
        self._process.send_signal(signal.SIGHUP)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


FAKE_SSH_SCRIPT = """\
#!/bin/sh
host=$1; shift
[ "$host" != dns1 ] || exec sh -c "$*"
echo "$host" >new; mv new restarting
while [ -e restarting ]; do sleep 0.05; done
"""
"""Commands for dns1 run here. A restart waits for the test, which plays the server."""


def test_scheduled_maintenance_runs_only_after_a_successful_drain(tmp_path: Path) -> None:
    (crontab,) = [text for text in code_blocks("docs/guides/servers.md", "text") if "* *" in text]
    path_line, entry = crontab.splitlines()
    *_schedule, user, command = entry.split(maxsplit=6)
    assert user == "root"
    assert "/usr/local/bin" in path_line, "cron's own PATH lacks a manual installation"
    instance = DaemonHarness(tmp_path, endpoints=2, ttl=1)
    with instance.config.open("a") as config:
        config.write('[servers.web]\nweb1 = ["192.0.2.1"]\nweb2 = ["192.0.2.2"]\n')
    script = f"""
        dnslbctl() {{ {DAEMON_COMMAND[0]} -m dnslbctl --socket '{instance.socket}' "$@"; }}
        ssh() {{ echo "patched $1"; }}
    """

    def run_job(server: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-c", script + command.replace("web1", server)],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=WAIT_TIMEOUT_S,
            check=False,
        )

    try:
        instance.start()
        instance.wait_octets("1", "2")
        assert run_job("web1").stdout.endswith("patched web1\n")
        job_of_last_server = run_job("web2")
        assert job_of_last_server.returncode == 1
        assert "patched" not in job_of_last_server.stdout
        assert instance.zone_octets() == {"2"}
    finally:
        instance.close()


def test_rolling_deploy_stops_at_a_server_that_does_not_recover(tmp_path: Path) -> None:
    script = code_blocks("docs/guides/servers.md", "sh")[0]
    # Only the wait that has to fail is shortened, because a slow machine needs time for the other.
    timeout_s = '$([ "$server" = web2 ] && echo 1 || echo 60)'
    script = script.replace("--timeout 60", f"--timeout {timeout_s}")
    instance = DaemonHarness(tmp_path, endpoints=3, ttl=1)
    with instance.config.open("a") as config:
        config.write("[servers.web]\n")
        config.writelines(f'web{octet} = ["192.0.2.{octet}"]\n' for octet in (1, 2, 3))
    restart_flag = tmp_path / "restarting"
    ctl_script = (
        f"#!/bin/sh\nexec {DAEMON_COMMAND[0]} -m dnslbctl --socket '{instance.socket}' \"$@\"\n"
    )
    for name, text in (("ssh", FAKE_SSH_SCRIPT), ("dnslbctl", ctl_script)):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    try:
        instance.start()
        instance.wait_octets("1", "2", "3")
        deploy_process = subprocess.Popen(
            ["sh", "-c", script],
            cwd=tmp_path,
            env={**os.environ, "PATH": path, "PYTHONPATH": str(ROOT)},
            process_group=0,
        )
        try:
            for octet, other_octets in ((1, {"2", "3"}), (2, {"1", "3"})):
                instance.wait(restart_flag.exists)
                assert restart_flag.read_text() == f"web{octet}\n"
                assert instance.zone_octets() == other_octets, "nobody is sent there any more"
                instance.endpoints[octet - 1].down()
                if octet == 1:
                    instance.endpoints[0].up()
                restart_flag.unlink()
            assert deploy_process.wait(WAIT_TIMEOUT_S) == 1
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(deploy_process.pid, signal.SIGKILL)
        assert not restart_flag.exists()
        assert instance.zone_octets() == {"1", "3"}
    finally:
        instance.close()


def test_pod_hooks_drain_within_the_grace_period_and_clear_on_start() -> None:
    pod_spec = yaml.safe_load(code_blocks("docs/guides/servers.md", "yaml")[1])["spec"]
    (container,) = pod_spec["containers"]
    env_vars = {env_var["name"]: env_var.get("value", "192.0.2.1") for env_var in container["env"]}
    invocation_by_hook = {}
    for hook, action in container["lifecycle"].items():
        *shell_argv, command = action["exec"]["command"]
        assert shell_argv == ["sh", "-c"]
        (line,) = re.findall(r"\$DNSLBCTL [^&\n]*", command)
        argv = shlex.split(Template(line).substitute(env_vars))
        invocation_by_hook[hook] = cli.parse_args(argv[1:])
    pre_stop, post_start = invocation_by_hook["preStop"], invocation_by_hook["postStart"]
    assert (pre_stop.command, pre_stop.arguments) == ("drain", ["192.0.2.1"])
    assert (post_start.command, post_start.arguments) == ("clear", ["192.0.2.1"])
    assert pre_stop.has("--wait")
    assert post_start.has("--wait")
    response_s = pre_stop.get_seconds("--timeout", 0.0) + READ_TIMEOUT_S
    assert response_s < pod_spec["terminationGracePeriodSeconds"]


@pytest.mark.parametrize(("fake_ctl", "attempts"), [("true", 1), ("false", 5)])
def test_post_start_hook_retries_but_never_fails_the_pod(fake_ctl: str, attempts: int) -> None:
    pod_spec = yaml.safe_load(code_blocks("docs/guides/servers.md", "yaml")[1])["spec"]
    script = pod_spec["containers"][0]["lifecycle"]["postStart"]["exec"]["command"][-1]
    doubles = f"sleep() {{ :; }}; ctl() {{ echo $1; {fake_ctl}; }}; DNSLBCTL=ctl"
    output = subprocess.check_output(["sh", "-c", f"{doubles}\n{script}"], text=True)
    assert output.split() == ["clear"] * attempts


def wait_until(condition: Callable[[], bool]) -> None:
    for has_time_left in poll_attempts(WAIT_TIMEOUT_S):
        if condition():
            return
        assert has_time_left


def read_if_exists(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def test_bind_guide_publishes_to_a_real_named(start_named: StartNamed, tmp_path: Path) -> None:
    conf, _many_zones = code_blocks(BIND_GUIDE, "")
    policy_match = re.search(r"update-policy \{.*?\};\n", conf, re.DOTALL)
    assert policy_match is not None
    # Any other change to the zone in these tests is external.
    options = policy_match[0].replace("{", '{ grant "admin-key." zonesub ANY;', 1)
    dns_setup = BindSetup(tmp_path, start_named, options)
    foreign_records = dns_setup.foreign()
    (toml,) = code_blocks(BIND_GUIDE, "toml")
    config = tomllib.loads(toml)
    assert config["provider"] == "bind"
    instance = DaemonHarness(tmp_path)
    provider_toml = toml.partition("[lb]")[0].replace('election = "singleton"\n', "")
    provider_toml = provider_toml.replace(
        f'"{config["bind-server"]}"', f'"127.0.0.1:{dns_setup.named.port}"'
    ).replace(f'"{config["bind-key-file"]}"', f'"{dns_setup.key_file}"')
    instance.provider_toml = provider_toml
    instance.configure()
    commands = [
        line.split("#")[0].split() for line in code_blocks(BIND_GUIDE, "sh")[1].splitlines()
    ]
    exit_codes = []
    for command in commands:
        if command[0] == "dnslb" and command[1] in ("check", "plan"):
            arguments = [str(instance.config) if a == "dnslb.toml" else a for a in command[1:]]
            result = subprocess.run(
                [
                    *DAEMON_COMMAND,
                    *arguments,
                    "-verify-servers",
                    f"127.0.0.1:{dns_setup.named.port}",
                ],
                capture_output=True,
                text=True,
                check=False,
                timeout=WAIT_TIMEOUT_S,
            )
            exit_codes.append((command[1], result.returncode))
    assert exit_codes == [("check", 0), ("plan", 2)]
    try:
        instance.start()
        instance.wait(lambda: dns_setup.values(f"www.{ZONE}") == {"192.0.2.1", "192.0.2.2"})
        instance.endpoints[0].down()
        instance.wait(lambda: dns_setup.values(f"www.{ZONE}") == {"192.0.2.2"})
        (marker,) = dns_setup.markers()
        assert f"owner={config['owner-id']} " in marker
        assert instance.stop() == 0
        assert dns_setup.foreign() == foreign_records
    finally:
        instance.close()


SMTP_SERVER = r"""
import socketserver, sys

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 mail.example.org\r\n")
        for line in self.rfile:
            self.wfile.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")

socketserver.ThreadingTCPServer((sys.argv[1], 25), Handler).serve_forever()
"""


@pytest.mark.smoke
def test_readme_configuration_fails_over_with_a_real_named(
    start_named: StartNamed, make_network: MakeNetwork, tmp_path: Path
) -> None:
    """The example's addresses exist in a private network, so only BIND's port and key differ."""
    host = NetNamespace(pid=make_network("host").hosts["host"].pid)
    dns_setup = BindSetup(tmp_path, start_named, netns=host)
    (toml,) = code_blocks("README.md", "toml")
    config = tomllib.loads(toml)
    toml = toml.replace(f'"{config["bind-server"]}"', f'"127.0.0.1:{dns_setup.named.port}"')
    toml = toml.replace(config["bind-key-file"], str(dns_setup.key_file))
    (name, website), (mail_name, _) = config["lb"].items()
    group, standby_table = website["endpoints"]
    standby = standby_table["address"]
    (endpoint_a,), (endpoint_b,) = config["servers"][group].values()
    (mail_a,), (mail_b,) = config["servers"]["mail"].values()
    (tmp_path / "smtp.py").write_text(SMTP_SERVER)
    command = "dnslb run --config dnslb.toml"
    assert f"`{command}`" in (ROOT / "README.md").read_text()
    program_by_address = {
        **dict.fromkeys((endpoint_a, endpoint_b, standby), "-m http.server 80 --bind"),
        **dict.fromkeys((mail_a, mail_b), str(tmp_path / "smtp.py")),
    }
    servers_script = f"touch .{website['path']}\n" + "".join(
        f"ip address add {address}/32 dev lo\n"
        f"python3 {program} {address} & echo $! >{address}.pid\n"
        for address, program in program_by_address.items()
    )
    user = TutorialUser(
        tmp_path, f"{servers_script}cat >dnslb.toml <<'END'\n{toml}END\n{command}", host
    )
    try:
        wait_until(lambda: dns_setup.values(name) == {endpoint_a, endpoint_b})
        wait_until(lambda: dns_setup.values(mail_name) == {mail_a})
        user.run_step(f"kill $(cat {endpoint_a}.pid {mail_a}.pid)")
        wait_until(lambda: dns_setup.values(name) == {endpoint_b})
        wait_until(lambda: dns_setup.values(mail_name) == {mail_b})
        user.run_step(f"kill $(cat {endpoint_b}.pid)")
        wait_until(lambda: dns_setup.values(name) == {standby})
    finally:
        user.close()


def test_bind_guide_key_command_creates_the_granted_key(
    tmp_path: Path, start_named: StartNamed
) -> None:
    command = code_blocks(BIND_GUIDE, "sh")[0].partition("|")[0].split()
    path = f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin"
    result = subprocess.run(
        command, capture_output=True, text=True, check=True, env={**os.environ, "PATH": path}
    )
    (tmp_path / "key").write_text(result.stdout)
    key = load_key(tmp_path / "key")
    conf, _many_zones = code_blocks(BIND_GUIDE, "")
    assert f'grant "{key.name}." zonesub A AAAA;' in conf


def test_bind_guide_zone_file_is_valid(tmp_path: Path, start_named: StartNamed) -> None:
    text, _cname = code_blocks(BIND_GUIDE, "dns")
    (tmp_path / "zone").write_text(text)
    path = f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin:/usr/bin"
    result = subprocess.run(
        ["named-checkzone", ZONE, str(tmp_path / "zone")],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PATH": path},
    )
    assert result.returncode == 0, result.stdout
