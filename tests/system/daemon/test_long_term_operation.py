"""A year's events in one installation: fifteen zones on a real named, one daemon, no restart.

Every name is queried throughout, and must always have a working address.
"""

import base64
import json
import signal
import threading
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Self

import dns.message
import dns.query
import dns.rcode
import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness, Endpoint
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    HOST,
    ZONE_HEADER,
    Named,
    NamedZone,
    StartNamed,
    key_statement,
)

pytestmark = pytest.mark.slow

ZONES = [f"z{i:02}.example" for i in range(15)]
NAMES = [f"{host}.{zone}" for zone in ZONES for host in ("www", "shop")]
FOREIGN_RECORD = "old A 192.0.2.200\n"


class Installation:
    """All names have the same endpoints: address → what is checked there."""

    def __init__(self, directory: Path, start_named: StartNamed) -> None:
        self.named = start_named(*(NamedZone(zone, FOREIGN_RECORD) for zone in ZONES))
        self.key_file = directory / "tsig.key"
        self.key_file.write_text(key_statement(DNSLB_TSIG_KEY))
        self.key_file.chmod(0o600)
        self.instance = DaemonHarness(directory, endpoints=0)
        self.endpoints_by_address = {f"192.0.2.{i}": Endpoint() for i in (1, 2)}
        self.lb_options: dict[str, object] = {"up-after": 0.2, "ttl": 30}
        self.configure()

    def configure(self) -> None:
        endpoint_tables = [
            f'{{ monitor = "http://127.0.0.1:{endpoint.port}", address = "{address}" }}'
            for address, endpoint in self.endpoints_by_address.items()
        ]
        options_toml = "\n".join(
            f"{key} = {json.dumps(value)}" for key, value in self.lb_options.items()
        )
        lb_tables = [
            f'[lb."{name}"]\nendpoints = [{", ".join(endpoint_tables)}]\n{options_toml}\n'
            for name in NAMES
        ]
        self.instance.config.write_text(
            'election = "singleton"\ninstance-identifier = "t1"\nprovider = "bind"\n'
            f'owner-id = "tests"\nbind-server = "{HOST}:{self.named.port}"\n'
            f'bind-key-file = "{self.key_file}"\n'
            f'state-dir = "{self.instance.directory / "state"}"\n'
            f'control-socket = "{self.instance.socket}"\nverify-servers = "off"\n'
            # A year within a minute would be too much for the guard.
            '[guard]\nmax-withdraw-total = "100%"\n' + "".join(lb_tables)
        )

    def reload(self) -> None:
        self.configure()
        self.send_sighup()

    def send_sighup(self) -> None:
        assert self.instance.process is not None
        self.instance.process.send_signal(signal.SIGHUP)

    def reconfigure_named(self, replacements: dict[str, str]) -> None:
        conf_path = self.named.directory / "named.conf"
        text = conf_path.read_text()
        for old_text, new_text in replacements.items():
            assert old_text in text
            text = text.replace(old_text, new_text)
        conf_path.write_text(text)
        self.named.rndc("reconfig")

    def resolve(self, name: str) -> frozenset[str]:
        """Return the addresses, or a placeholder if the server refuses the query."""
        query = dns.message.make_query(name, "A")
        response = dns.query.udp(
            query, self.named.address[0], port=self.named.port, timeout=WAIT_TIMEOUT_S
        )
        if response.rcode() in (dns.rcode.REFUSED, dns.rcode.SERVFAIL):
            return frozenset({dns.rcode.to_text(response.rcode())})
        return frozenset(r.to_text() for rrset in response.answer for r in rrset)

    def wait_until_all_resolve_to(self, *addresses: str, excluded_substring: str = "-") -> None:
        """Names that contain ``excluded_substring`` are left out."""
        names = [name for name in NAMES if excluded_substring not in name]
        self.instance.wait(lambda: all(self.resolve(name) == set(addresses) for name in names))

    def alert_texts_by_kind(self) -> dict[str, str]:
        """Return the alerts that need attention, by kind."""
        return {r["kind"]: r["sentence"] for r in self.instance.json("status")["attention"]}


class DnsWatcher:
    """Queries all names in turn, and records the wrong responses."""

    def __init__(self, installation: Installation) -> None:
        self._installation = installation
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.answer_size_counts: Counter[int] = Counter()
        self.exempt_substring = ""
        self.bad_responses: list[tuple[str, list[str]]] = []

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_event.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._stop_event.wait(0.3):
            for name in NAMES:
                addresses = self._installation.resolve(name)
                self.answer_size_counts[len(addresses)] += 1
                if not addresses and not (self.exempt_substring and self.exempt_substring in name):
                    self.bad_responses.append((name, sorted(addresses)))


@pytest.fixture
def installation(tmp_path: Path, start_named: StartNamed) -> Iterator[Installation]:
    harness = Installation(tmp_path, start_named)
    harness.instance.start()
    yield harness
    harness.instance.close()
    for endpoint in harness.endpoints_by_address.values():
        endpoint.down()


def foreign_records(server: Named) -> list[list[str]]:
    """All that is not ours."""
    return [
        [line for line in server.records(zone) if "old." in line or " NS " in line]
        for zone in ZONES
    ]


def test_names_always_resolve_through_a_year_of_operational_events(
    installation: Installation,
) -> None:
    instance, endpoints_by_address = installation.instance, installation.endpoints_by_address
    installation.wait_until_all_resolve_to("192.0.2.1", "192.0.2.2")
    records_before = foreign_records(installation.named)
    pid = instance.process and instance.process.pid
    with DnsWatcher(installation) as watcher:
        replace_an_address(installation, watcher)
        recreate_zone(installation, watcher)
        rotate_the_key(installation)
        shadow_a_name(installation, watcher)
        change_all_down_policy(installation, watcher)
        endpoints_by_address["192.0.2.3"].down()
        installation.wait_until_all_resolve_to("192.0.2.2")
        endpoints_by_address["192.0.2.3"].up()
        installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")
    assert watcher.bad_responses == []
    assert sum(watcher.answer_size_counts.values()) > len(NAMES)
    instance.wait(lambda: instance.ctl("status", "--check").returncode == 0)
    assert foreign_records(installation.named) == records_before
    assert instance.process is not None
    assert instance.process.pid == pid


def replace_an_address(installation: Installation, watcher: DnsWatcher) -> None:
    """The new one comes before the old one goes."""
    watcher.answer_size_counts.clear()
    endpoints_by_address = installation.endpoints_by_address
    old_endpoint, endpoints_by_address["192.0.2.3"] = (
        endpoints_by_address.pop("192.0.2.1"),
        Endpoint(),
    )
    installation.reload()
    installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")
    old_endpoint.down()
    assert watcher.answer_size_counts[1] == 0


def recreate_zone(installation: Installation, watcher: DnsWatcher) -> None:
    """Recreate a zone from its initial file, without its journal. Other zones are not affected."""
    zone, server = ZONES[3], installation.named
    watcher.exempt_substring = zone
    installation.reconfigure_named({f'zone "{zone}"': f'zone "not-{zone}"'})
    installation.instance.wait(lambda: zone in str(installation.alert_texts_by_kind()))
    installation.endpoints_by_address["192.0.2.2"].down()
    installation.wait_until_all_resolve_to("192.0.2.3", excluded_substring=zone)
    for file in (server.directory / f"{zone}.db", server.directory / f"{zone}.db.jnl"):
        file.unlink(missing_ok=True)
    (server.directory / f"{zone}.db").write_text(ZONE_HEADER + FOREIGN_RECORD)
    installation.reconfigure_named({f'zone "not-{zone}"': f'zone "{zone}"'})
    installation.wait_until_all_resolve_to("192.0.2.3")
    installation.endpoints_by_address["192.0.2.2"].up()
    installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")
    watcher.exempt_substring = ""


def rotate_the_key(installation: Installation) -> None:
    new_key = replace(DNSLB_TSIG_KEY, secret=b"the secret that comes after it, as long")
    old_secret, new_secret = (
        base64.b64encode(key.secret).decode() for key in (DNSLB_TSIG_KEY, new_key)
    )
    installation.reconfigure_named({old_secret: new_secret})
    installation.key_file.write_text(key_statement(new_key))
    installation.send_sighup()
    installation.endpoints_by_address["192.0.2.2"].down()
    installation.wait_until_all_resolve_to("192.0.2.3")
    installation.endpoints_by_address["192.0.2.2"].up()
    installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")


def shadow_a_name(installation: Installation, watcher: DnsWatcher) -> None:
    """Create a subzone of one of our zones, which does not contain the name."""
    name, server = f"shop.{ZONES[5]}", installation.named
    watcher.exempt_substring = name
    (server.directory / "new.db").write_text(ZONE_HEADER.replace("60\n", "60\n", 1))
    conf_path = server.directory / "named.conf"
    original_conf = conf_path.read_text()
    zone_block = f'zone "{name}" {{ type primary; file "{server.directory}/new.db"; }};\n'
    conf_path.write_text(original_conf + zone_block)
    server.rndc("reconfig")
    installation.instance.wait(lambda: name in str(installation.alert_texts_by_kind()))
    conf_path.write_text(original_conf)
    server.rndc("reconfig")
    installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")
    watcher.exempt_substring = ""


def change_all_down_policy(installation: Installation, watcher: DnsWatcher) -> None:
    """An outage with `none` empties all names; `keep` restores their addresses, even
    failed ones.
    """
    watcher.exempt_substring = ".example"
    installation.lb_options["when-all-down"] = "none"
    installation.reload()
    for endpoint in installation.endpoints_by_address.values():
        endpoint.down()
    installation.wait_until_all_resolve_to()
    installation.lb_options["when-all-down"] = "keep"
    installation.reload()
    installation.wait_until_all_resolve_to("192.0.2.2", "192.0.2.3")
    watcher.exempt_substring = ""
    for endpoint in installation.endpoints_by_address.values():
        endpoint.up()
