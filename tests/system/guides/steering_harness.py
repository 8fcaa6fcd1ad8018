"""Runs the daemon and ``dnslb steer`` on the tables of the weights guide, with local servers."""

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.edns
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system import daemons
from tests.system.guides.code_blocks import code_blocks
from tests.system.harness import DaemonHarness
from tests.system.ports import HOST
from tests.system.servers import geoip
from tests.system.servers.pdns import API_KEY, Pdns

GUIDE_PATH = "docs/guides/weights-and-geo.md"
POOLS, CANARY, LOCATIONS, NEAREST_TABLES, VIEWS_TABLE = code_blocks(GUIDE_PATH, "toml")
IAD_POOL = LOCATIONS.partition("[steer.")[0]
LUA_SETTINGS, GEOIP_SETTINGS = code_blocks(GUIDE_PATH, "ini")
ZONE = "example.org"
WWW = f"www.{ZONE}"
NEW_POOL_NAME = f"new.pool.{ZONE}"
FRA_POOL = POOLS.partition(f'[lb."{NEW_POOL_NAME}"]')[0]
WITHOUT_CANARY = "\n".join(line for line in CANARY.splitlines() if NEW_POOL_NAME not in line)
FRA_IP, IAD_IP, NEW_IP = ADDRESSES = ("192.0.2.1", "198.51.100.1", "192.0.2.9")
MADRID, CHICAGO, ANKARA, TOKYO, UNLISTED = (f"198.18.{number}.0/24" for number in range(5))
_LOCATIONS = {
    FRA_IP: geoip.Location("EU", "DE", 50.1, 8.7),
    IAD_IP: geoip.Location("NA", "US", 38.9, -77.5),
    MADRID: geoip.Location("EU", "ES", 40.4, -3.7),
    CHICAGO: geoip.Location("NA", "US", 41.9, -87.6),
    ANKARA: geoip.Location("AS", "TR", 39.9, 32.9),
    TOKYO: geoip.Location("AS", "JP", 35.7, 139.7),
}


def geoip_settings(directory: Path) -> str:
    (directory / "GeoLite2-City.mmdb").write_bytes(geoip.build_database(_LOCATIONS))
    return GEOIP_SETTINGS.replace("/var/lib/GeoIP", str(directory))


def powerdns_toml(server: Pdns, *other_ports: int) -> str:
    servers = [f"{HOST}:{port}" for port in (server.port, *other_ports)]
    return (
        f'provider = "powerdns"\npowerdns-url = "{server.url}"\npowerdns-key = "{API_KEY}"\n'
        f"verify-servers = {servers}\n"
    )


def resolve(
    port: int, name: str = WWW, *, rtype: str = "A", source_ip: str = HOST, subnet: str = ""
) -> str:
    """Return the sorted addresses that a client gets, or the response code if there are none."""
    options = [dns.edns.ECSOption.from_text(subnet)] if subnet else None
    query = dns.message.make_query(name, rtype, use_edns=0, options=options)
    response = dns.query.udp(query, HOST, WAIT_TIMEOUT_S, port, source_ip)
    if not response.answer:
        return dns.rcode.to_text(response.rcode())
    text = " ".join(sorted(record.to_text() for record in response.answer[-1]))
    if response.answer[-1].rdtype == dns.rdatatype.CNAME:
        return resolve(port, text, rtype=rtype, source_ip=source_ip, subnet=subnet)
    return text


def percentages(port: int, name: str = WWW, count: int = 2000) -> dict[str, float]:
    """Return each answer's share. At 90:10, five points are over seven standard deviations."""
    counts = Counter(resolve(port, name) for _ in range(count))
    return {answer: 100 * number / count for answer, number in counts.items()}


class SteeringHarness(DaemonHarness):
    """The daemon with ``tables``, whose checks of `ADDRESSES` go to web servers on loopback."""

    def __init__(self, directory: Path) -> None:
        self.tables = POOLS
        super().__init__(directory, endpoints=len(ADDRESSES))

    def configure(self) -> None:
        super().configure()
        tables = self.tables.replace("endpoints =", "up-after = 0\nendpoints =")
        for address, endpoint in zip(ADDRESSES, self.endpoints, strict=True):
            url = f'"http://{address}/healthz"'
            local = f'monitor = "http://{HOST}:{endpoint.port}/healthz", address = "{address}"'
            tables = tables.replace(f"monitor = {url}", local).replace(url, f"{{ {local} }}")
        self.config.write_text(self.config.read_text().partition("[lb.")[0] + tables)

    def write(self, *tables: str) -> None:
        self.tables = "\n".join(tables)
        self.configure()

    def reload(self, *tables: str) -> None:
        self.write(*tables or [self.tables])
        result = self.ctl("reload")
        assert result.returncode == 0, result

    def start_with(self, provider_toml: str, *tables: str) -> None:
        """Start the daemon, and wait until all its load balancers are published."""
        self.provider_toml = f'owner-id = "tests"\n{provider_toml}'
        self.write(*tables)
        # After a clean stop, the second run need not wait for a predecessor's write.
        self.start()
        assert self.stop() == 0
        self.start()
        self.wait(
            lambda: all(e["published"] != bool(e["priority"]) for e in self.json("endpoints"))
        )

    def steer(self, *arguments: str, exit_code: int = 0) -> str:
        """Run ``dnslb steer``, and return all its output."""
        result = daemons.run(
            "steer", *arguments, "--config", str(self.config), directory=self.directory
        )
        assert result.returncode == exit_code, result.stdout + result.stderr
        return result.stdout + result.stderr

    def refused_deletion(self, name: str) -> str:
        """Run ``dnslbctl release --delete``, which must fail, and return its error."""
        result = self.ctl("release", name, "--delete", "--yes")
        assert result.returncode == 1, result
        return result.stderr

    def wait_published(self, name: str, *addresses: str) -> None:
        self.wait(lambda: set(self.json(f"why/{name}.{ZONE}")["published"] or ()) == {*addresses})

    def steered(self) -> dict[str, Any]:
        return {entry["name"]: entry for entry in self.json("status").get("steered", ())}

    def wait_sentence(self, text: str, name: str = WWW) -> None:
        self.wait(lambda: text in self.steered().get(name, {}).get("sentence", ""))

    def wait_state(self, state: str) -> None:
        self.wait(lambda: {entry["state"] for entry in self.steered().values()} == {state})


@pytest.fixture
def harness(tmp_path: Path) -> Iterator[SteeringHarness]:
    steering_harness = SteeringHarness(tmp_path)
    yield steering_harness
    steering_harness.close()
