"""A daemon that publishes a CNAME in a signed zone, and a resolver that validates it."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.update
import pytest

from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system import daemons
from tests.system.faults.network import MakeNetwork, NetNamespace
from tests.system.harness import DAEMON_COMMAND, DaemonHarness, Endpoint
from tests.system.ports import HOST, free_port
from tests.system.servers.named import DNSLB_TSIG_KEY, key_statement

ZONE, WWW = "example.org", "www.example.org."
CNAME_TARGETS = ("a.cdn.example.org.", "b.cdn.example.org.")


class SignedZone(NamedTuple):
    """A running name server, and the provider settings with which dnslb writes to it."""

    port: int
    provider: str


@pytest.fixture
def net_namespace(make_network: MakeNetwork) -> Iterator[NetNamespace]:
    """Move the test, and the threads and processes that it starts, into a private network."""
    # The block of ports and the fork server outlive this test, so create them outside.
    free_port()
    daemons.preload()
    netns = make_network("host").hosts["host"]
    with netns.inside():
        yield netns


def zone_records_text(net_namespace: NetNamespace) -> str:
    return f"{WWW} CNAME {CNAME_TARGETS[0]}\n" + "".join(
        f"{target} A {net_namespace.address}\n" for target in CNAME_TARGETS
    )


def configure_dynamic_zone(port: int, directory: Path) -> SignedZone:
    """Return the settings for dynamic updates, with a key file in ``directory``."""
    (key_path := directory / "tsig.key").write_text(key_statement(DNSLB_TSIG_KEY))
    key_path.chmod(0o600)
    server_setting = f'bind-server = "{HOST}:{port}"\n'
    return SignedZone(port, f'provider = "bind"\n{server_setting}bind-key-file = "{key_path}"\n')


def wait_for_trust_anchors(port: int) -> list[str]:
    """Wait until the server has signed the names under test, and return the zone's keys."""

    def lookup(name: str, rtype: str) -> dict[int, list[str]]:
        query = dns.message.make_query(name, rtype, want_dnssec=True)
        rrsets = dns.query.tcp(query, HOST, WAIT_TIMEOUT_S, port).answer
        return {rrset.rdtype: [record.to_text() for record in rrset] for rrset in rrsets}

    questions = [(ZONE, "DNSKEY"), (WWW, "CNAME"), *((target, "A") for target in CNAME_TARGETS)]
    for has_time_left in poll_attempts():
        if all(dns.rdatatype.RRSIG in lookup(*question) for question in questions):
            break
        assert has_time_left, "the zone was not signed"
    return lookup(ZONE, "DNSKEY")[dns.rdatatype.DNSKEY]


def resolve_www() -> str:
    """Query Unbound for www; return the CNAME's target, or else what is wrong with the response."""
    response = dns.query.udp(
        dns.message.make_query(WWW, "A", want_dnssec=True), HOST, WAIT_TIMEOUT_S
    )
    rrsets_by_type = {rrset.rdtype: rrset for rrset in response.answer}
    if response.rcode() != dns.rcode.NOERROR:
        return dns.rcode.to_text(response.rcode())
    if dns.rdatatype.CNAME not in rrsets_by_type or dns.rdatatype.A not in rrsets_by_type:
        return "empty"
    return (
        rrsets_by_type[dns.rdatatype.CNAME][0].to_text()
        if response.flags & dns.flags.AD
        else "insecure"
    )


class CnameDaemon(DaemonHarness):
    """The daemon with www as a CNAME load balancer, and with Unbound as its system resolver."""

    def __init__(self, directory: Path, net_namespace: NetNamespace, zone: SignedZone) -> None:
        extra_toml = f'verify-servers = "{HOST}:{zone.port}"\nadopt-existing = true\n'
        super().__init__(directory, 0, f'owner-id = "tests"\n{zone.provider}{extra_toml}')
        self.endpoints = [Endpoint(net_namespace) for _ in CNAME_TARGETS]
        targets_and_ports = zip(
            CNAME_TARGETS, (endpoint.port for endpoint in self.endpoints), strict=True
        )
        urls = ", ".join(f'"http://{target[:-1]}:{port}/"' for target, port in targets_and_ports)
        self.config.write_text(
            self.config.read_text().partition("[lb.")[0]
            + f'[lb."{WWW[:-1]}"]\nrecord = "CNAME"\nendpoints = [{urls}]\n'
            + "interval = 0.1\ntimeout = 10\nup-after = 0\n"
        )

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        (resolv_conf := self.directory / "resolv.conf").write_text(f"nameserver {HOST}\n")
        script = f'mount --bind {resolv_conf} /etc/resolv.conf && exec "$@"'
        command = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            script,
            "sh",
            *DAEMON_COMMAND,
            "-cfg",
            str(self.config),
        ]
        with (self.directory / "log").open("wb") as log:
            process = subprocess.Popen(command, stderr=log)
        try:
            self.wait(self._responds)
            yield
        finally:
            process.kill()
            process.wait()
            self.close()

    def is_settled(self) -> bool:
        """Return whether both targets are up, and every name server has the last change."""
        explanation = self.json(f"why/{WWW[:-1]}")
        is_verified = all(change["state"] == "published" for change in explanation["changes"][:1])
        is_healthy = all(endpoint["state"] == "up" for endpoint in explanation["endpoints"])
        return bool(explanation["published"]) and is_verified and is_healthy
