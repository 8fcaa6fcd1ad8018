"""The hosts, name server, web servers and alert receiver of the page "Routine tasks"."""

import json
import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from tests.deploy.cluster_network import ADDRESSES_BY_MEMBER, NAME_SERVER_IP
from tests.deploy.guides import ProgramResult, StubbedShell
from tests.deploy.hosts import SystemdHost, wait_for
from tests.deploy.virtual_network import VirtualSwitch
from tests.doubles.threaded_server import serve_in_thread
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.harness import Endpoint
from tests.system.provider_setups import ZONE, BindSetup, StartNamed
from tests.system.servers.named import DNSLB_TSIG_KEY, key_statement

ADDRESSES_BY_HOST = {**ADDRESSES_BY_MEMBER, "fra-4": "10.0.0.4"}
WWW = f"www.{ZONE}"
WWW_IPS = ("10.0.0.81", "10.0.0.82", "10.0.0.83")
IPS_BY_DRILL_NAME = {
    f"drill{number}.{ZONE}": (f"10.0.0.{100 + number}", f"10.0.0.{200 + number}")
    for number in range(11)
}
"""Each drill has its own name, because a repeated outage would continue the previous incident."""
NEW_KEY = replace(DNSLB_TSIG_KEY, name="second-key", secret=b"the secret that replaces the first")
_RECEIVER_IP = "10.0.0.25"
_WEB_IPS = (*WWW_IPS, *(ip for ips in IPS_BY_DRILL_NAME.values() for ip in ips))
_NOTIFY_SCRIPT = """\
#!/usr/bin/python3
import sys, urllib.request
urllib.request.urlopen("{url}", sys.stdin.buffer.read(), timeout=20)
"""


class _Receiver(ThreadingHTTPServer):
    """Keeps the messages that the notification script posts."""

    def __init__(self) -> None:
        super().__init__((_RECEIVER_IP, 0), _ReceiverHandler)
        self.messages: list[dict[str, Any]] = []


class _ReceiverHandler(BaseHTTPRequestHandler):
    server: _Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.messages.append(json.loads(body))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *arguments: object) -> None:
        pass


class Site:
    """Everything around dnslb. `running_site` creates it."""

    def __init__(
        self,
        hosts: Mapping[str, SystemdHost],
        dns: BindSetup,
        web_servers: Mapping[str, Endpoint],
        receiver: _Receiver,
        directory: Path,
    ) -> None:
        self.hosts = hosts
        self.dns = dns
        self.web_servers = web_servers
        self.messages = receiver.messages
        self.notify_script = _NOTIFY_SCRIPT.format(
            url=f"http://{_RECEIVER_IP}:{receiver.server_port}"
        )
        self._unused_drill_names = list(IPS_BY_DRILL_NAME)
        (admin_dir := directory / "admin").mkdir()
        self.admin = StubbedShell(admin_dir, {"scp": self._scp, "ssh": self._ssh}, directory)

    def put_file(self, host: str, name: str, content: bytes) -> None:
        """Save a file in root's home directory."""
        (self.hosts[host].root_dir / "root" / name).write_bytes(content)

    def run(self, host: str, script: str) -> str:
        """Run commands on a host, in root's home directory, or on the workstation "admin"."""
        if host == "admin":
            return self.admin.run(script)
        return self.hosts[host].run(f"cd /root\n{script}")

    def wait_published(self, name: str, *addresses: str) -> None:
        wait_for(lambda: self.dns.values(name) == set(addresses))

    def wait_healthy(self, host: str) -> None:
        """Wait until every endpoint is up and in DNS, and no warning is firing."""
        for has_time_left in poll_attempts():
            status = self.run(host, "dnslbctl status || true")
            if "[HEALTHY]" in status:
                return
            assert has_time_left, status

    def messages_about(self, text: str, severity: str) -> list[str]:
        """Return the notified alerts that contain ``text``. A message's impact names others too."""
        firing = (m for m in self.messages if (m["state"], m["severity"]) == ("firing", severity))
        sentences = (problem["sentence"] for message in firing for problem in message["problems"])
        return [sentence for sentence in sentences if text in sentence]

    def wait_for_message(self, text: str, severity: str) -> None:
        for has_time_left in poll_attempts(2 * WAIT_TIMEOUT_S):
            if self.messages_about(text, severity):
                return
            assert has_time_left, [message["text"] for message in self.messages]

    def drill(self) -> None:
        """Assert that a failed server leaves DNS, and that a total outage reaches the receiver."""
        name = self._unused_drill_names.pop()
        first, second = IPS_BY_DRILL_NAME[name]
        self.web_servers[first].down()
        self.wait_published(name, second)
        assert not self.messages_about(name, "critical")
        self.web_servers[second].down()
        self.wait_for_message(name, "critical")
        self.web_servers[first].up()
        self.web_servers[second].up()

    def accept_new_key(self) -> None:
        """Give `NEW_KEY` the same permissions as dnslb's first key."""
        path = self.dns.named.directory / "named.conf"
        text = path.read_text().replace('key "dnslb-key.";', 'key "dnslb-key."; key "second-key.";')
        grants = (line for line in text.splitlines() if 'grant "dnslb-key."' in line)
        for grant in grants:
            text = text.replace(grant, grant + grant.replace("dnslb-key", NEW_KEY.name))
        path.write_text(key_statement(NEW_KEY) + text)
        self.dns.named.rndc("reconfig")

    def revoke_old_key(self) -> None:
        path = self.dns.named.directory / "named.conf"
        other_key = replace(DNSLB_TSIG_KEY, secret=b"a secret that dnslb has never had")
        text = path.read_text()
        assert key_statement(DNSLB_TSIG_KEY) in text
        path.write_text(text.replace(key_statement(DNSLB_TSIG_KEY), key_statement(other_key)))
        self.dns.named.rndc("reconfig")

    def _scp(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        def local_path(argument: str) -> Path:
            host, colon, path = argument.partition(":")
            if not colon:
                return directory / argument
            return self.hosts[host].root_dir / (
                path[1:] if path.startswith("/") else f"root/{path}"
            )

        *patterns, destination = map(local_path, argv)
        for pattern in patterns:
            sources = list(pattern.parent.glob(pattern.name))
            assert sources, pattern
            for source in sources:
                shutil.copy(source, destination)
        return ProgramResult()

    def _ssh(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        host, *command = argv
        return ProgramResult(0, self.run(host, " ".join(command)))


@contextmanager
def running_site(
    hosts: Mapping[str, SystemdHost], start_named: StartNamed, directory: Path
) -> Iterator[Site]:
    """Connect the hosts to a private network, with all names in DNS and all web servers up."""
    with ExitStack() as stack:
        switch = VirtualSwitch(NAME_SERVER_IP, _RECEIVER_IP, *_WEB_IPS)
        stack.callback(switch.close)
        for name, address in ADDRESSES_BY_HOST.items():
            switch.attach_host(hosts[name], address)
        dns = BindSetup(directory, start_named, netns=switch.netns_at(NAME_SERVER_IP))
        for name, addresses in {WWW: WWW_IPS[:2], **IPS_BY_DRILL_NAME}.items():
            dns.set_values(name, *addresses, ttl=5)
        web_servers = {address: Endpoint(switch.netns_at(address)) for address in _WEB_IPS}
        for server in web_servers.values():
            server.down()
            server.port = 80
            server.up()
            stack.callback(server.down)
        with switch.netns_at(_RECEIVER_IP).inside():
            receiver = _Receiver()
        stack.enter_context(serve_in_thread(receiver))
        site = Site(hosts, dns, web_servers, receiver, directory)
        stack.callback(site.admin.close)
        yield site
