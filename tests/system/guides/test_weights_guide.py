"""Follows the weights and geo guide with real name servers, local addresses and no delays."""

import json
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslb.config.tables.steer_tables import CLIENTS_MAX
from tests.programs import require_program
from tests.system.guides.code_blocks import code_blocks
from tests.system.guides.steering_harness import (
    ANKARA,
    CANARY,
    CHICAGO,
    FRA_IP,
    FRA_POOL,
    GUIDE_PATH,
    IAD_IP,
    IAD_POOL,
    LOCATIONS,
    LUA_SETTINGS,
    MADRID,
    NEAREST_TABLES,
    NEW_IP,
    NEW_POOL_NAME,
    POOLS,
    TOKYO,
    UNLISTED,
    VIEWS_TABLE,
    WITHOUT_CANARY,
    WWW,
    ZONE,
    SteeringHarness,
    geoip_settings,
    harness,
    percentages,
    powerdns_toml,
    resolve,
)
from tests.system.ports import HOST, free_port
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    ZONE_HEADER,
    StartNamed,
    key_statement,
    start_named,
)
from tests.system.servers.pdns import Pdns, make_api_rrset, start_pdns_version
from tests.system.servers.unbound import running_ecs_unbound

pytestmark = pytest.mark.slow

__all__ = ["harness", "start_named"]

NEAREST_RECORD, VIEW_RECORDS = code_blocks(GUIDE_PATH, "dns")
(VIEWS_CONFIG,) = code_blocks(GUIDE_PATH, "text")
WHY_SESSION, APPLY_SESSION = code_blocks(GUIDE_PATH, "console")
PLAIN_LB = f'''[lb."{WWW}"]
endpoints = ["http://{FRA_IP}/healthz", "http://{NEW_IP}/healthz"]
'''
type StartPdns = Callable[..., Pdns]
each_version = pytest.mark.parametrize("version", ["5.1", "4.9", "4.7"])
each_record_form = pytest.mark.parametrize(
    ("version", "name"),
    [
        ("4.9", ZONE),
        ("4.7", WWW),
        pytest.param("4.9", WWW, marks=pytest.mark.long),
        pytest.param("5.1", ZONE, marks=pytest.mark.long),
        pytest.param("5.1", WWW, marks=pytest.mark.long),
    ],
)


@pytest.fixture
def start_powerdns(tmp_path: Path) -> Iterator[StartPdns]:
    """Start PowerDNS with the guide's settings and an empty zone."""
    servers: list[Pdns] = []

    def start(version: str, *settings: str) -> Pdns:
        server = start_pdns_version(
            version, tmp_path / f"pdns{len(servers)}", LUA_SETTINGS, *settings
        )
        servers.append(server)
        server.add_zone(ZONE)
        return server

    yield start
    for server in servers:
        server.stop()


@each_record_form
def test_canary_keeps_its_share_through_a_site_failure_and_can_be_shifted(
    harness: SteeringHarness, start_powerdns: StartPdns, version: str, name: str
) -> None:
    server = start_powerdns(version)
    canary = CANARY.replace(WWW, name)
    harness.start_with(powerdns_toml(server), POOLS)
    harness.write(POOLS, canary)
    other_records = server.records(ZONE)
    assert f"newly get: {FRA_IP}, {NEW_IP}\n" in harness.steer("plan", "--check", exit_code=1)
    assert "use --yes" in harness.steer("apply", exit_code=1)
    assert "nothing was changed" in harness.steer("apply", "--yes", "--dry-run")
    assert server.records(ZONE) == other_records
    output = harness.steer("apply", "--yes")
    if name == WWW:
        documented = re.sub(r"(?m)^(\$|Replace the records) .*\n", "", APPLY_SESSION)
        output = re.sub(r"trial-\w+", "trial-5c1e09ab", output).replace(f":{server.port}", ":53")
        assert output == documented
    assert {k: v for k, v in server.records(ZONE).items() if k != (name, "LUA")} == other_records
    harness.reload()
    harness.wait_state("verified")
    assert harness.ctl("why", name).stdout == WHY_SESSION.partition("\n")[2].replace(WWW, name)
    assert percentages(server.port, name) == pytest.approx({FRA_IP: 90, NEW_IP: 10}, abs=5)

    harness.endpoints[0].down()
    harness.wait_published("fra.pool", IAD_IP)
    assert percentages(server.port, name) == pytest.approx({IAD_IP: 90, NEW_IP: 10}, abs=5)
    assert "up to date" in harness.steer("plan", "--check")

    harness.reload(POOLS, canary.replace("90", "0"))
    harness.wait_sentence("not applied", name)
    assert "newly get: none" in harness.steer("plan", "--check", exit_code=1)
    harness.steer("apply", "--yes")
    assert percentages(server.port, name, 100) == {NEW_IP: 100}
    harness.wait_state("verified")
    assert "broken steering record" not in harness.log


def test_drain_waits_for_the_replaced_ttl_after_a_restart(
    harness: SteeringHarness, start_powerdns: StartPdns
) -> None:
    server = start_powerdns("4.7")
    server.change(ZONE, make_api_rrset(WWW, "A", FRA_IP, ttl=3600))
    harness.start_with(powerdns_toml(server), POOLS)
    harness.write(POOLS, CANARY)
    assert "'dnslbctl drain --wait' waits until then" in harness.steer("apply", "--yes")
    assert harness.stop() == 0
    harness.start()
    harness.wait_state("verified")
    result = harness.ctl("drain", FRA_IP, "--reason", "test", "--wait", "--timeout", "3000")
    assert "resolvers may cache the address" in result.stdout + result.stderr
    assert result.returncode != 0


@pytest.mark.long
@each_record_form
def test_most_specific_location_wins_through_unbound(
    harness: SteeringHarness, start_powerdns: StartPdns, tmp_path: Path, version: str, name: str
) -> None:
    if version == "4.7":  # The unpacked versions have their own.
        require_program("libgeoipbackend.so")
    server = start_powerdns(version, geoip_settings(tmp_path))
    harness.start_with(powerdns_toml(server), POOLS, IAD_POOL)
    tables = LOCATIONS.replace(f"cdn.{ZONE}", name)
    tables = tables.replace('"default"', '"default", "continent:AS", "10.1.0.0/16"')
    networks = ", ".join(f'"2001:db8:{i:x}::/48"' for i in range(CLIENTS_MAX - 7))
    harness.write(POOLS, tables.replace(':TR"', f':TR", "10.0.0.0/8", "10.1.2.0/24", {networks}'))
    harness.steer("apply", "--yes")
    harness.steer("plan", "--check")
    expected = dict.fromkeys((MADRID, ANKARA, "10.9.0.0/24", "10.1.2.0/24"), FRA_IP)
    expected |= dict.fromkeys((CHICAGO, TOKYO, UNLISTED, "10.1.3.0/24"), IAD_IP)
    expected["2001:db8:ff::/56"] = FRA_IP
    with running_ecs_unbound(tmp_path, ZONE, server.port) as port:
        for _ in ("fresh", "cached"):
            assert {subnet: resolve(port, name, subnet=subnet) for subnet in expected} == expected


@contextmanager
def querying(port: int, name: str) -> Iterator[Counter[str]]:
    """Query the name continuously, and count the answers."""
    answers = Counter[str]()
    stop = threading.Event()

    def query() -> None:
        while not stop.wait(0.001):
            answers[resolve(port, name)] += 1

    with ThreadPoolExecutor(1) as executor:
        future = executor.submit(query)
        try:
            yield answers
        finally:
            stop.set()
            future.result()


@each_record_form
def test_pool_cannot_be_deleted_while_the_steering_record_uses_it(
    harness: SteeringHarness, start_powerdns: StartPdns, version: str, name: str
) -> None:
    server = start_powerdns(version)
    harness.start_with(powerdns_toml(server), POOLS)
    harness.write(POOLS, CANARY.replace(WWW, name))
    harness.steer("apply", "--yes")
    harness.reload(FRA_POOL, WITHOUT_CANARY.replace(WWW, name))
    assert f"run dnslb steer apply {name} " in harness.refused_deletion(NEW_POOL_NAME.upper() + ".")
    assert resolve(server.port, NEW_POOL_NAME) == NEW_IP
    harness.steer("apply", "--yes")
    assert harness.ctl("release", NEW_POOL_NAME, "--delete", "--yes").returncode == 0
    harness.wait(lambda: (NEW_POOL_NAME, "A") not in server.records(ZONE))


@each_record_form
def test_moving_from_plain_to_steered_and_back_gives_no_bad_answer(
    harness: SteeringHarness, start_powerdns: StartPdns, version: str, name: str
) -> None:
    server = start_powerdns(version)
    plain_lb, canary = PLAIN_LB.replace(WWW, name), CANARY.replace(WWW, name)
    harness.start_with(powerdns_toml(server), POOLS, plain_lb)
    with querying(server.port, name) as answers:
        harness.write(POOLS, canary)
        assert "still manages" in harness.steer("apply", "--yes", exit_code=1)
        harness.reload()
        harness.wait_sentence("not applied", name)
        output = harness.steer("apply", "--yes")
        (saved,) = harness.directory.glob("*.replaced-*")
        assert saved.read_text() == f"{name}. 60 IN A {FRA_IP}\n{name}. 60 IN A {NEW_IP}\n"
        assert str(saved) in output
        assert harness.ctl("release", name).returncode == 0
        harness.wait(lambda: NEW_IP in answers and FRA_IP in answers)
        # Someone who skips the undo must not be advised to delete the record.
        harness.reload(POOLS, plain_lb)
        harness.wait(lambda: "run dnslb steer undo" in json.dumps(harness.json("status")))
        harness.reload(POOLS, canary)
        assert "has no failover until" in harness.steer("undo", name, "--yes")
        assert resolve(server.port, name) == f"{FRA_IP} {NEW_IP}"
        harness.reload(POOLS, plain_lb)
        harness.wait(lambda: "[HEALTHY]" in harness.ctl("status").stdout)
        harness.endpoints[2].down()
        harness.wait(lambda: resolve(server.port, name) == FRA_IP)
    assert answers.keys() == {FRA_IP, NEW_IP, f"{FRA_IP} {NEW_IP}"}


def test_apply_refuses_what_would_harm_clients(
    harness: SteeringHarness, start_powerdns: StartPdns
) -> None:
    def refusal(*flags: str) -> str:
        records = server.records(ZONE)
        output = harness.steer("apply", "--yes", *flags, exit_code=1)
        assert server.records(ZONE) == records
        return output

    server = start_powerdns("4.7", "enable-lua-records=no")
    harness.start_with(powerdns_toml(server), POOLS, PLAIN_LB)
    assert harness.ctl("drain", NEW_IP, "--lb", WWW, "--reason", "test").returncode == 0
    harness.wait_published("www", FRA_IP)
    harness.write(POOLS, CANARY)
    assert "already has plain records" in harness.steer("undo", WWW, "--yes", exit_code=1)
    harness.reload()
    assert f"{NEW_IP} is drained for {WWW}" in refusal()
    assert harness.ctl("drain", NEW_IP, "--reason", "test").returncode == 0
    harness.wait_published("new.pool", FRA_IP)
    assert "warning: PowerDNS does not run Lua records" in harness.steer("plan")
    assert "enable-lua-records=shared" in refusal().splitlines()[-1]
    assert "verify-servers off" in refusal("--verify-servers=off")
    assert "does not respond" in refusal(
        f"--verify-servers={HOST}:{free_port()}", "--verify-timeout=1"
    )
    harness.write(POOLS, LOCATIONS)
    assert "no GeoIP database" in refusal()
    with_iad = POOLS + IAD_POOL + CANARY.replace("new.pool", "iad.pool")
    harness.write(with_iad)
    assert f"iad.pool.{ZONE} is not published" in refusal()
    harness.reload(POOLS, IAD_POOL, CANARY)
    harness.wait_published("iad.pool", IAD_IP)
    harness.write(with_iad)
    assert "run dnslbctl reload first" in refusal()
    assert harness.stop() == 0
    assert "its drains are unknown" in refusal()
    server.change(ZONE, make_api_rrset(WWW, "LUA", 'TXT "latlon()"'))
    assert "Lua record of type TXT" in refusal()


def test_each_provider_gets_the_record_that_fits_its_other_records(
    harness: SteeringHarness, start_powerdns: StartPdns
) -> None:
    servers = {"a": start_powerdns("4.9"), "b": start_powerdns("4.7")}
    disabled = make_api_rrset(WWW, "A", FRA_IP, "192.0.2.77")
    disabled["records"][1]["disabled"] = True
    servers["a"].change(ZONE, disabled, make_api_rrset(WWW, "MX", "10 mail.example.org."))
    servers["b"].change(ZONE, make_api_rrset(WWW, "CNAME", "old.example.net."))
    tables = [
        f'[provider.{name}]\nzones = ["{ZONE}"]\n'
        + powerdns_toml(server).replace("provider", "type")
        for name, server in servers.items()
    ]
    harness.start_with("", *tables, POOLS)
    harness.write(*tables, POOLS, CANARY)
    harness.steer("apply", "--yes")
    harness.reload()
    harness.wait_state("verified")
    assert resolve(servers["a"].port, rtype="MX") == "10 mail.example.org."
    assert servers["a"].records(ZONE)[WWW, "A"] == (60, ["#192.0.2.77"])
    servers["b"].change(ZONE, make_api_rrset(WWW, "MX", "10 mail.example.org."))
    assert harness.ctl("sync").returncode == 0
    harness.wait_sentence("not applied")
    assert harness.stop() == 0
    harness.steer("undo", f"{WWW}@b", "--yes")
    assert resolve(servers["a"].port) in (FRA_IP, NEW_IP)
    assert resolve(servers["b"].port) == f"{FRA_IP} {NEW_IP}"


def record_pages(harness: SteeringHarness) -> Callable[[], str]:
    """Configure notifications, and return a function that reads the critical ones so far."""
    (pages := harness.directory / "pages").touch()
    script = harness.directory / "notify"
    script.write_text(f'#!/bin/sh\n[ "$DNSLB_SEVERITY" != critical ] || cat >>{pages}\n')
    script.chmod(0o755)
    harness.more = f"[notify]\ncommand = {json.dumps(str(script))}\n"
    return pages.read_text


@pytest.mark.long
@each_version
def test_deleted_record_and_broken_lua_page_until_they_are_applied_again(
    harness: SteeringHarness, start_powerdns: StartPdns, version: str
) -> None:
    server = start_powerdns(version)
    read_pages = record_pages(harness)
    harness.start_with(powerdns_toml(server), POOLS)
    harness.write(POOLS, CANARY, CANARY.replace("www", "api"))
    harness.steer("apply", "--yes")
    harness.reload()
    harness.wait_state("verified")
    broken = make_api_rrset(f"api.{ZONE}", "LUA", 'CNAME "pickwrandom("')
    server.change(ZONE, make_api_rrset(WWW, "LUA"), broken)
    harness.wait(lambda: f"returns no records for {WWW}" in read_pages())
    harness.wait(lambda: f"returns SERVFAIL for api.{ZONE}" in read_pages())
    assert "[ACTION REQUIRED]" in harness.ctl("status").stdout
    harness.steer("apply", "--yes")
    harness.wait(lambda: "[HEALTHY]" in harness.ctl("status").stdout)


@pytest.mark.long
@each_version
def test_bind_secondary_fails_the_trial_and_pages(
    harness: SteeringHarness, start_powerdns: StartPdns, start_named: StartNamed, version: str
) -> None:
    secondary = start_named()
    primary = start_powerdns(version, f"also-notify={HOST}:{secondary.port}")
    primary.call_api("PUT", f"/{ZONE}.", {"kind": "Master"})
    with (secondary.directory / "named.conf").open("a") as conf:
        primaries_clause = f"primaries port {primary.port} {{ {HOST}; }};"
        print(f'zone "{ZONE}" {{ type secondary; {primaries_clause} }};', file=conf)
    secondary.rndc("reconfig")
    read_pages = record_pages(harness)
    harness.start_with(powerdns_toml(primary, secondary.port), POOLS)
    harness.write(POOLS, CANARY)
    problem = f"{HOST}:{secondary.port} returns no records for"
    assert problem in harness.steer("apply", "--yes", exit_code=1)
    harness.steer("apply", "--yes", f"--verify-servers={HOST}:{primary.port}")
    harness.reload()
    harness.wait(lambda: f"{problem} {WWW}" in read_pages())


@pytest.mark.long
def test_plan_names_the_setting_that_powerdns_51_needs(
    harness: SteeringHarness, start_powerdns: StartPdns
) -> None:
    server = start_powerdns("5.1", "enable-lua-record-updates=no")
    harness.start_with(powerdns_toml(server), POOLS, PLAIN_LB)
    harness.write(POOLS, PLAIN_LB, CANARY)
    records = server.records(ZONE)
    assert "set enable-lua-record-updates=yes" in harness.steer("plan", exit_code=1)
    assert server.records(ZONE) == records


@pytest.mark.long
@pytest.mark.parametrize(
    ("updates", "is_signed", "error"),
    [
        ("yes", False, ""),
        ("no", False, "a secondary needs enable-lua-record-updates=yes"),
        ("yes", True, "transfers a signed zone runs no Lua"),
    ],
)
def test_powerdns_51_secondary_serves_the_record_or_the_trial_names_the_cause(
    harness: SteeringHarness, start_powerdns: StartPdns, updates: str, is_signed: bool, error: str
) -> None:
    secondary = start_powerdns("5.1", "secondary=yes", f"enable-lua-record-updates={updates}")
    primary = start_powerdns("4.9", f"also-notify={HOST}:{secondary.port}")
    primary.call_api("PUT", f"/{ZONE}.", {"kind": "Master", "dnssec": is_signed})
    secondary.call_api("PUT", f"/{ZONE}.", {"kind": "Slave", "masters": [f"{HOST}:{primary.port}"]})
    harness.start_with(powerdns_toml(primary, secondary.port), POOLS)
    harness.write(POOLS, CANARY)
    assert ("warning: the zone is signed" in harness.steer("plan")) == is_signed
    if error:
        flags = ["--verify-timeout=5"] if updates == "no" else []
        assert error in harness.steer("apply", "--yes", *flags, exit_code=1).splitlines()[-1]
        return
    harness.steer("apply", "--yes")
    harness.endpoints[0].down()
    harness.wait(lambda: resolve(secondary.port) == IAD_IP)


def test_nearest_server_is_watched_and_a_drain_waits_for_its_ttl(
    harness: SteeringHarness, start_powerdns: StartPdns, tmp_path: Path
) -> None:
    def query_each_subnet() -> list[str]:
        return [resolve(server.port, ZONE, subnet=net) for net in (MADRID, CHICAGO, UNLISTED)]

    server = start_powerdns("4.9", geoip_settings(tmp_path))
    record = NEAREST_RECORD.replace(" 30 IN", " 3600 IN")
    server.append_zone_lines(ZONE, record + re.sub(r"\bA\b", "AAAA", record))
    harness.start_with(powerdns_toml(server), NEAREST_TABLES)
    harness.wait_state("verified")
    assert query_each_subnet() == [FRA_IP, IAD_IP, FRA_IP]
    assert resolve(server.port, ZONE, rtype="AAAA") == "NOERROR"
    assert "only watched" in harness.steer("apply", ZONE, "--yes", exit_code=1)
    result = harness.ctl("drain", FRA_IP, "--reason", "test", "--wait", "--timeout", "90")
    assert "resolvers may cache the address" in result.stdout + result.stderr
    assert query_each_subnet() == [IAD_IP] * 3


@pytest.mark.parametrize(
    "fra_network",
    ["127.1.0.0/16", pytest.param("127.0.0.0/15", marks=pytest.mark.long)],
    ids=["dnslb in the second view", "dnslb in the first view"],
)
def test_bind_views_steer_by_network_until_a_pool_fails(
    harness: SteeringHarness, start_named: StartNamed, fra_network: str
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
    provider_toml = f'provider = "bind"\nbind-server = "{address}"\nbind-key-file = "{key_file}"\n'
    harness.start_with(
        f'{provider_toml}verify-servers = "{address}"\n', POOLS, IAD_POOL, VIEWS_TABLE
    )
    harness.wait_state("verified")
    resolver_ips = ("127.1.0.53", "127.2.0.53")
    assert [resolve(server.port, source_ip=ip) for ip in resolver_ips] == [FRA_IP, IAD_IP]
    harness.endpoints[0].down()
    harness.wait_published("fra.pool", IAD_IP)
    assert [resolve(server.port, source_ip=ip) for ip in resolver_ips] == [IAD_IP, IAD_IP]
