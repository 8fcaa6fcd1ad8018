"""Runs the snippets of the weights and geo guide, with local addresses and paths and no delays."""

from __future__ import annotations

import json
import re
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import botocore.session
import dns.edns
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import pytest
from botocore.validate import validate_parameters

from tests.doubles.route53_moto import MotoRoute53
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.providers.route53.harness import use_fake_aws_credentials
from tests.system import daemons
from tests.system.guides.code_blocks import code_blocks
from tests.system.harness import DaemonHarness
from tests.system.ports import HOST
from tests.system.servers import geoip
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    ZONE_HEADER,
    StartNamed,
    key_statement,
    start_named,
)
from tests.system.servers.pdns import API_KEY, Pdns, make_api_rrset, start_pdns, start_pdns_49

pytestmark = pytest.mark.slow

__all__ = ["start_named"]

GUIDE_PATH = "docs/guides/weights-and-geo.md"
PLAIN_NAME_TOML, POOLS_TOML = code_blocks(GUIDE_PATH, "toml")
LUA_SETTINGS, GEOIP_SETTINGS = code_blocks(GUIDE_PATH, "ini")
(
    WEIGHTED_RECORD,
    NEAREST_RECORD,
    ORDERED_RECORD,
    WEIGHTED_POOL_RECORD,
    NETWORK_POOL_RECORD,
    CONTINENT_POOL_RECORD,
    VIEW_RECORDS,
) = code_blocks(GUIDE_PATH, "dns")
CANARY_SHIFT_SCRIPT, _ = code_blocks(GUIDE_PATH, "sh")
(VIEWS_CONFIG,) = code_blocks(GUIDE_PATH, "text")
(WEIGHTED_BATCH,) = code_blocks(GUIDE_PATH, "json")
ROUTE53_BATCHES = {
    "weight": WEIGHTED_BATCH,
    "latency": WEIGHTED_BATCH.replace('"Weight": 3', '"Region": "eu-central-1"').replace(
        '"Weight": 1', '"Region": "us-east-1"'
    ),
}
ZONE, WWW = "example.org", "www.example.org"
FRA_IP, IAD_IP = "192.0.2.1", "198.51.100.1"
MADRID_NETWORK, CHICAGO_NETWORK, UNLISTED_NETWORK = (
    "203.0.113.0/24",
    "198.18.1.0/24",
    "198.18.0.0/24",
)
GEOIP_LOCATIONS = {
    FRA_IP: geoip.Location("EU", 50.1, 8.7),
    IAD_IP: geoip.Location("NA", 38.9, -77.5),
    MADRID_NETWORK: geoip.Location("EU", 40.4, -3.7),
    CHICAGO_NETWORK: geoip.Location("NA", 41.9, -87.6),
}
StartPdns = Callable[..., Pdns]


class PoolsHarness(DaemonHarness):
    """The daemon with the guide's pools, whose checks go to two web servers on loopback."""

    def configure(self) -> None:
        super().configure()
        pools_toml = POOLS_TOML.replace("endpoints =", "up-after = 0\nendpoints =")
        for address, endpoint in zip((FRA_IP, IAD_IP), self.endpoints, strict=True):
            local_monitor = f'"http://{HOST}:{endpoint.port}/healthz", address = "{address}"'
            pools_toml = pools_toml.replace(f'"http://{address}/healthz"', local_monitor)
        self.config.write_text(self.config.read_text().partition("[lb.")[0] + pools_toml)

    def start_with_provider(self, provider_toml: str) -> None:
        """Start the daemon with these provider settings, and wait until both pools exist."""
        self.provider_toml = f'owner-id = "tests"\n{provider_toml}'
        self.configure()
        # After a clean stop, the second run need not wait for a predecessor's write.
        self.start()
        assert self.stop() == 0
        self.start()
        self.wait_published(FRA_IP, IAD_IP)

    def fail_fra(self) -> None:
        self.endpoints[0].down()
        self.wait_published(IAD_IP, IAD_IP)

    def wait_published(self, *addresses: str) -> None:
        def published_ips() -> list[object]:
            return [self.json(f"why/{site}.pool.{ZONE}")["published"] for site in ("fra", "iad")]

        self.wait(lambda: published_ips() == [[address] for address in addresses])


@pytest.fixture
def pools_harness(tmp_path: Path) -> Iterator[PoolsHarness]:
    harness = PoolsHarness(tmp_path)
    yield harness
    harness.close()


def resolve(port: int, *, source_ip: str = HOST, subnet: str = "", name: str = WWW) -> str:
    """Return the only address of ``name``, following a CNAME as a resolver would."""
    options = [dns.edns.ECSOption.from_text(subnet)] if subnet else None
    query = dns.message.make_query(name, "A", use_edns=0, options=options)
    response = dns.query.udp(query, HOST, WAIT_TIMEOUT_S, port, source_ip)
    (record,) = response.answer[-1]
    if record.rdtype == dns.rdatatype.CNAME:
        return resolve(port, source_ip=source_ip, subnet=subnet, name=record.to_text())
    return record.to_text()


def set_up_geoip(directory: Path) -> str:
    (directory / "GeoLite2-City.mmdb").write_bytes(geoip.build_database(GEOIP_LOCATIONS))
    return GEOIP_SETTINGS.replace("/var/lib/GeoIP", str(directory))


# ---------------------------------------------------------------------------- PowerDNS 4.9


class ApexHarness(DaemonHarness):
    """PowerDNS 4.9 with the guide's settings, and the daemon with the guide's plain name."""

    def __init__(self, directory: Path) -> None:
        self.server = start_pdns_49(directory / "pdns", LUA_SETTINGS, set_up_geoip(directory))
        self.server.add_zone(ZONE)
        super().__init__(
            directory, publisher=f'owner-id = "t"\n{powerdns_provider_toml(self.server)}'
        )

    def configure(self) -> None:
        super().configure()
        table = f"{PLAIN_NAME_TOML}up-after = 0\n"
        for address, endpoint in zip((FRA_IP, IAD_IP), self.endpoints, strict=True):
            local_monitor = (
                f'{{ monitor = "http://{HOST}:{endpoint.port}/healthz", address = "{address}" }}'
            )
            table = table.replace(f'"http://{address}/healthz"', local_monitor)
        self.config.write_text(self.config.read_text().partition("[lb.")[0] + table)

    def start_with_records(self, records: str) -> None:
        """Add the records, and start the daemon. Its first write clears PowerDNS's caches."""
        self.server.append_zone_lines(ZONE, records)
        # After a clean stop, the second run need not wait for a predecessor's write.
        self.start()
        assert self.stop() == 0
        self.start()
        self.wait_published(FRA_IP, IAD_IP)

    def wait_published(self, *addresses: str) -> None:
        self.wait(lambda: set(self.json(f"why/up.{ZONE}")["published"] or ()) == set(addresses))

    def shift_weights(self, fra: object = 95, iad: object = 5) -> None:
        """Run the guide's command for a canary shift, with these weights."""
        require_program("curl")
        (key_file := self.directory / "key").write_text(f"{API_KEY}\n")
        command = CANARY_SHIFT_SCRIPT.replace("/etc/dnslb/powerdns-key", str(key_file))
        command = command.replace("http://127.0.0.1:8081", self.server.url)
        command = command.replace(f"{FRA_IP}=95 {IAD_IP}=5", f"{FRA_IP}={fra} {IAD_IP}={iad}")
        subprocess.run(["sh", "-c", command], check=True, timeout=WAIT_TIMEOUT_S)

    def query(self, rtype: str = "A", subnet: str = UNLISTED_NETWORK) -> set[str]:
        """Return the addresses in one response for the apex, which must not be an error."""
        options = [dns.edns.ECSOption.from_text(subnet)]
        query = dns.message.make_query(ZONE, rtype, use_edns=0, options=options)
        response = dns.query.udp(query, HOST, WAIT_TIMEOUT_S, self.server.port)
        assert response.rcode() == dns.rcode.NOERROR
        return {record.to_text() for answer_rrset in response.answer for record in answer_rrset}

    def count_addresses(self, query_count: int) -> Counter[str]:
        return Counter(address for _ in range(query_count) for address in self.query())


@pytest.fixture
def apex_harness(tmp_path: Path) -> Iterator[ApexHarness]:
    harness = ApexHarness(tmp_path)
    yield harness
    harness.close()
    harness.server.stop()


@pytest.mark.long
def test_apex_is_split_by_weight_among_healthy_servers(apex_harness: ApexHarness) -> None:
    apex_harness.start_with_records(WEIGHTED_RECORD)
    counts_by_ip = apex_harness.count_addresses(400)
    # The mean is 300 and the standard deviation 8.7, so chance fails this once in 10**11 runs.
    assert 240 < counts_by_ip[FRA_IP] < 360
    assert counts_by_ip[FRA_IP] + counts_by_ip[IAD_IP] == 400
    apex_harness.endpoints[0].down()
    apex_harness.wait_published(IAD_IP)
    assert apex_harness.count_addresses(50) == {IAD_IP: 50}


@pytest.mark.long
def test_canary_gets_its_share_and_weight_zero_is_a_last_resort(apex_harness: ApexHarness) -> None:
    apex_harness.start_with_records(WEIGHTED_RECORD)
    apex_harness.shift_weights()
    # The mean is 50; chance fails this less than once in 10**13 runs. The old weights give 250.
    assert 0 < apex_harness.count_addresses(1000)[IAD_IP] < 120
    apex_harness.shift_weights(0, 100)
    assert apex_harness.count_addresses(50) == {IAD_IP: 50}
    apex_harness.endpoints[1].down()
    apex_harness.wait_published(FRA_IP)
    assert apex_harness.count_addresses(50) == {FRA_IP: 50}


@pytest.mark.long
def test_malformed_or_missing_weights_leave_the_apex_resolvable(apex_harness: ApexHarness) -> None:
    apex_harness.server.append_zone_lines(ZONE, WEIGHTED_RECORD)
    apex_harness.server.change(ZONE, make_api_rrset(f"up.{ZONE}", "A", FRA_IP, IAD_IP))
    for weight in ("0.5", "-1", "", "3,", "five", "9" * 30):
        apex_harness.shift_weights(weight, weight)
        assert apex_harness.query() in ({FRA_IP}, {IAD_IP}, {FRA_IP, IAD_IP})
    apex_harness.server.change(ZONE, make_api_rrset(f"weights.{ZONE}", "TXT"))
    assert apex_harness.query() in ({FRA_IP}, {IAD_IP})


def test_drained_server_leaves_the_apex(apex_harness: ApexHarness) -> None:
    apex_harness.start_with_records(WEIGHTED_RECORD)
    assert apex_harness.ctl("drain", FRA_IP, "--reason", "maintenance").returncode == 0
    apex_harness.wait_published(IAD_IP)
    assert apex_harness.count_addresses(50) == {IAD_IP: 50}


@pytest.mark.long
@pytest.mark.parametrize(
    ("records", "fallback_ip"),
    [(NEAREST_RECORD, FRA_IP), (ORDERED_RECORD, IAD_IP)],
    ids=["nearest", "order"],
)
def test_apex_is_steered_by_location_among_healthy_servers(
    apex_harness: ApexHarness, records: str, fallback_ip: str
) -> None:
    def query_each_subnet() -> list[set[str]]:
        return [
            apex_harness.query(subnet=subnet)
            for subnet in (MADRID_NETWORK, CHICAGO_NETWORK, UNLISTED_NETWORK)
        ]

    apex_harness.start_with_records(records)
    assert query_each_subnet() == [{FRA_IP}, {IAD_IP}, {fallback_ip}]
    apex_harness.endpoints[0].down()
    apex_harness.wait_published(IAD_IP)
    assert query_each_subnet() == [{IAD_IP}] * 3
    apex_harness.endpoints[0].up()
    apex_harness.wait_published(FRA_IP, IAD_IP)
    assert query_each_subnet() == [{FRA_IP}, {IAD_IP}, {fallback_ip}]


@pytest.mark.long
@pytest.mark.parametrize(
    "records",
    [WEIGHTED_RECORD, NEAREST_RECORD, ORDERED_RECORD],
    ids=["weights", "nearest", "order"],
)
def test_ipv6_copy_returns_no_address_or_an_unlisted_one(
    apex_harness: ApexHarness, records: str
) -> None:
    steering_record = records[records.index(f"{ZONE}. 30 IN LUA A ") :]
    apex_harness.server.append_zone_lines(ZONE, records + re.sub(r"\bA\b", "AAAA", steering_record))
    apex_harness.server.change(ZONE, make_api_rrset(f"up.{ZONE}", "A", FRA_IP))
    assert (apex_harness.query("A"), apex_harness.query("AAAA")) == ({FRA_IP}, set())
    apex_harness.server.change(
        ZONE, make_api_rrset(f"up.{ZONE}", "A"), make_api_rrset(f"up.{ZONE}", "AAAA", "2001:db8::1")
    )
    assert (apex_harness.query("A"), apex_harness.query("AAAA")) == (set(), {"2001:db8::1"})


# ------------------------------------------------------------------------- PowerDNS with pools


@pytest.fixture
def start_powerdns(tmp_path: Path) -> Iterator[StartPdns]:
    """Start PowerDNS with the guide's settings and one of its LUA records."""
    servers: list[Pdns] = []

    def start(record: str, *settings: str) -> Pdns:
        servers.append(start_pdns(tmp_path / "pdns", LUA_SETTINGS, *settings))
        name, ttl, _, rtype, content = record.strip().split(None, 4)
        servers[0].add_zone(
            ZONE, make_api_rrset(name.removesuffix("."), rtype, content, ttl=int(ttl))
        )
        return servers[0]

    yield start
    for server in servers:
        server.stop()


def powerdns_provider_toml(server: Pdns) -> str:
    return f'provider = "powerdns"\npowerdns-url = "{server.url}"\npowerdns-key = "{API_KEY}"\n'


@pytest.mark.long
def test_powerdns_splits_responses_by_weight_until_a_pool_fails(
    pools_harness: PoolsHarness, start_powerdns: StartPdns
) -> None:
    server = start_powerdns(WEIGHTED_POOL_RECORD)
    pools_harness.start_with_provider(powerdns_provider_toml(server))
    counts_by_ip = Counter(resolve(server.port) for _ in range(400))
    # The mean is 300 and the standard deviation 8.7, so chance fails this once in 10**11 runs.
    assert 240 < counts_by_ip[FRA_IP] < 360
    assert counts_by_ip[FRA_IP] + counts_by_ip[IAD_IP] == 400
    pools_harness.fail_fra()
    assert {resolve(server.port) for _ in range(50)} == {IAD_IP}


@pytest.mark.long
def test_powerdns_steers_by_network_and_a_site_can_be_drained(
    pools_harness: PoolsHarness, start_powerdns: StartPdns
) -> None:
    server = start_powerdns(NETWORK_POOL_RECORD)
    pools_harness.start_with_provider(powerdns_provider_toml(server))
    subnets = ("10.1.2.0/24", "10.2.2.0/24")
    assert [resolve(server.port, subnet=subnet) for subnet in subnets] == [FRA_IP, IAD_IP]
    assert pools_harness.ctl("drain", "site:fra", "--reason", "maintenance").returncode == 0
    assert [resolve(server.port, subnet=subnet) for subnet in subnets] == [IAD_IP, IAD_IP]


@pytest.mark.long
def test_powerdns_steers_by_continent_until_a_pool_fails(
    pools_harness: PoolsHarness, start_powerdns: StartPdns, tmp_path: Path
) -> None:
    require_program("libgeoipbackend.so")
    server = start_powerdns(CONTINENT_POOL_RECORD, set_up_geoip(tmp_path))
    pools_harness.start_with_provider(powerdns_provider_toml(server))
    assert [
        resolve(server.port, subnet=subnet) for subnet in (MADRID_NETWORK, UNLISTED_NETWORK)
    ] == [
        FRA_IP,
        IAD_IP,
    ]
    pools_harness.fail_fra()
    assert [
        resolve(server.port, subnet=subnet) for subnet in (MADRID_NETWORK, UNLISTED_NETWORK)
    ] == [
        IAD_IP,
        IAD_IP,
    ]


@pytest.mark.long
def test_bind_secondary_returns_an_empty_answer_for_a_lua_record(
    start_powerdns: StartPdns, start_named: StartNamed
) -> None:
    primary, secondary = start_powerdns(WEIGHTED_POOL_RECORD), start_named()
    primary.change(
        ZONE, *(make_api_rrset(f"{site}.pool.{ZONE}", "A", FRA_IP) for site in ("fra", "iad"))
    )
    with (secondary.directory / "named.conf").open("a") as conf:
        primaries_clause = f"primaries port {primary.port} {{ {HOST}; }};"
        print(f'zone "{ZONE}" {{ type secondary; {primaries_clause} }};', file=conf)
    secondary.rndc("reconfig")
    query = dns.message.make_query(WWW, "A")
    for is_in_time in poll_attempts():
        response = dns.query.udp(query, HOST, WAIT_TIMEOUT_S, secondary.port)
        if response.rcode() == dns.rcode.NOERROR:
            break
        assert is_in_time, secondary.log
    assert response.answer == []
    assert resolve(secondary.port, name=f"fra.pool.{ZONE}") == resolve(primary.port) == FRA_IP


@pytest.mark.long
def test_steering_name_in_the_configuration_is_refused(
    tmp_path: Path, start_powerdns: StartPdns
) -> None:
    server = start_powerdns(WEIGHTED_POOL_RECORD)
    harness = DaemonHarness(
        tmp_path, publisher=f'owner-id = "tests"\n{powerdns_provider_toml(server)}'
    )
    try:
        result = daemons.run("check", "provider", "-cfg", str(harness.config))
    finally:
        harness.close()
    assert result.returncode == 1
    assert f"{WWW} has a record of type LUA at PowerDNS" in " ".join(result.stdout.split())


# ---------------------------------------------------------------------------------------- BIND


@pytest.mark.parametrize(
    "fra_network",
    ["127.1.0.0/16", pytest.param("127.0.0.0/15", marks=pytest.mark.long)],
    ids=["dnslb in the second view", "dnslb in the first view"],
)
def test_bind_views_steer_by_network_until_a_pool_fails(
    pools_harness: PoolsHarness, start_named: StartNamed, fra_network: str
) -> None:
    server = start_named()
    server_dir, zone_head = server.directory, re.sub(r"\bns1\b", "ns", ZONE_HEADER)
    (server_dir / f"pool.{ZONE}.db").write_text(zone_head)
    for view in ("fra", "iad"):
        (server_dir / f"{ZONE}.{view}.db").write_text(zone_head + VIEW_RECORDS.replace("fra", view))
    with (server_dir / "named.conf").open("a") as conf:
        conf.write(
            VIEWS_CONFIG.replace("10.1.0.0/16", fra_network).replace(
                "/var/lib/bind", str(server_dir)
            )
        )
    server.rndc("reconfig")
    (key_file := server_dir / "dnslb.key").write_text(key_statement(DNSLB_TSIG_KEY))
    key_file.chmod(0o600)
    address = f"{HOST}:{server.port}"
    pools_harness.start_with_provider(
        f'provider = "bind"\nbind-server = "{address}"\nbind-key-file = "{key_file}"\n'
    )
    resolver_ips = ("127.1.0.53", "127.2.0.53")
    assert [resolve(server.port, source_ip=resolver_ip) for resolver_ip in resolver_ips] == [
        FRA_IP,
        IAD_IP,
    ]
    pools_harness.fail_fra()
    assert [resolve(server.port, source_ip=resolver_ip) for resolver_ip in resolver_ips] == [
        IAD_IP,
        IAD_IP,
    ]


# ------------------------------------------------------------------------------------ Route 53


@pytest.fixture
def moto_route53(monkeypatch: pytest.MonkeyPatch) -> Iterator[MotoRoute53]:
    use_fake_aws_credentials(monkeypatch)
    account = MotoRoute53()
    with account.serving():
        yield account


@pytest.mark.long
@pytest.mark.parametrize("routing", ROUTE53_BATCHES)
def test_route53_pools_fail_over_and_the_steering_records_stay(
    moto_route53: MotoRoute53, pools_harness: PoolsHarness, routing: str
) -> None:
    """Follow the aliases in the stored records, because moto serves no DNS queries."""
    zone_id = moto_route53.add_zone(ZONE)
    pools_harness.start_with_provider(f'provider = "route53"\nroute53-url = "{moto_route53.url}"\n')
    batch = json.loads(ROUTE53_BATCHES[routing].replace("Z0EXAMPLE", zone_id))
    # The double's front accepts only simple record sets. Validate the batch against AWS's API
    # model, as the aws command does, and store it in moto directly.
    operation = (
        botocore.session.get_session()
        .get_service_model("route53")
        .operation_model("ChangeResourceRecordSets")
    )
    validate_parameters({"HostedZoneId": zone_id, "ChangeBatch": batch}, operation.input_shape)
    moto_route53.backend.change_resource_record_sets(zone_id, batch["Changes"])

    def steering_records() -> dict[str, Any]:
        rrsets = moto_route53.backend.zones[zone_id].rrsets
        return {
            record.set_identifier: dict(vars(record))
            for record in rrsets
            if record.name == f"{WWW}."
        }

    def addresses_by_pool() -> dict[str, list[str]]:
        alias_by_pool = {
            pool: record["alias_target"]["DNSName"] for pool, record in steering_records().items()
        }
        return {pool: moto_route53.rrsets()[name, "A"][1] for pool, name in alias_by_pool.items()}

    records_before = steering_records()
    assert addresses_by_pool() == {"fra": [FRA_IP], "iad": [IAD_IP]}
    pools_harness.fail_fra()
    assert addresses_by_pool() == {"fra": [IAD_IP], "iad": [IAD_IP]}
    assert steering_records() == records_before
