"""One daemon manages two views of a zone: the external in a file, the internal at a real named."""

import re
from pathlib import Path

import dns.message
import dns.query
import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import run
from tests.system.harness import DaemonHarness
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    ZONE_HEADER,
    Named,
    NamedZone,
    StartNamed,
    key_statement,
    start_named,
    to_dnspython_key,
)

pytestmark = pytest.mark.slow

__all__ = ["start_named"]
INTRANET_NAME = "intranet.example.org"


def make_split_horizon_instance(tmp_path: Path, server: Named) -> DaemonHarness:
    key_path = tmp_path / "tsig.key"
    key_path.write_text(key_statement(DNSLB_TSIG_KEY))
    key_path.chmod(0o600)
    harness = DaemonHarness(tmp_path, publisher='owner-id = "tests"\n')
    endpoints_toml = ", ".join(
        f'{{ monitor = "http://127.0.0.1:{endpoint.port}", '
        f'address = {{ outside = "192.0.2.{i}", inside = "10.0.0.{i}" }} }}'
        for i, endpoint in enumerate(harness.endpoints, 1)
    )
    harness.more = f"""
        [provider.outside]
        type = "file"
        file-dir = "{harness.zone.parent}"
        verify-servers = "off"
        [provider.inside]
        type = "bind"
        bind-server = "127.0.0.1:{server.port}"
        bind-key-file = "{key_path}"
        verify-servers = "127.0.0.1:{server.port}"
        [lb]
        "{INTRANET_NAME}" = [{endpoints_toml}]
    """
    harness.configure()
    return harness


def test_both_views_follow_one_health_while_one_of_them_is_down(
    tmp_path: Path, start_named: StartNamed
) -> None:
    server = start_named(NamedZone("example.org"))
    harness = make_split_horizon_instance(tmp_path, server)
    full_config = harness.config.read_text()
    config_prefix, config_suffix = full_config.split("[provider.inside]")
    outside_config = re.sub(
        ', inside = "[^"]*"', "", config_prefix + config_suffix[config_suffix.index("[lb]") :]
    )

    def inside_ips() -> set[str]:
        records = (line.split() for line in server.records("example.org"))
        return {
            fields[-1]
            for fields in records
            if fields[0] == f"{INTRANET_NAME}." and fields[3] == "A"
        }

    def outside_ips() -> set[str]:
        records = (line.split() for line in harness.zone.read_text().splitlines())
        return {
            fields[-1]
            for fields in records
            if fields and fields[0] in (INTRANET_NAME.partition(".")[0], f"{INTRANET_NAME}.")
        }

    try:
        harness.config.write_text(outside_config)
        harness.start()
        harness.wait(lambda: outside_ips() == {"192.0.2.1", "192.0.2.2"})
        assert inside_ips() == set()
        harness.config.write_text(full_config)
        assert harness.ctl("reload").returncode == 0
        harness.wait(lambda: inside_ips() == {"10.0.0.1", "10.0.0.2"})
        harness.endpoints[0].down()
        harness.wait(lambda: (inside_ips(), outside_ips()) == ({"10.0.0.2"}, {"192.0.2.2"}))
        server.stop()
        harness.endpoints[0].up()
        harness.wait(lambda: outside_ips() == {"192.0.2.1", "192.0.2.2"})
        server.start()
        harness.wait(lambda: inside_ips() == {"10.0.0.1", "10.0.0.2"})
        why_path = f"why/{INTRANET_NAME}@inside"
        harness.wait(lambda: harness.json(why_path)["changes"][0]["state"] == "published")
        assert (
            "example.org@inside at inside" in harness.ctl("why", f"{INTRANET_NAME}@inside").stdout
        )
        assert harness.ctl("drain", "10.0.0.1", "--reason", "x").returncode == 0
        assert inside_ips() == {"10.0.0.2"}
        assert outside_ips() == {"192.0.2.1", "192.0.2.2"}
        assert harness.ctl("undrain", "10.0.0.1").returncode == 0
        harness.wait(lambda: inside_ips() == {"10.0.0.1", "10.0.0.2"})
        harness.config.write_text(outside_config)
        reload_result = harness.ctl("reload")
        assert reload_result.returncode == 0, reload_result
        harness.endpoints[0].down()
        harness.wait(lambda: outside_ips() == {"192.0.2.2"})
        assert inside_ips() == {"10.0.0.1", "10.0.0.2"}
        harness.config.write_text(full_config)
        result = run("check", "provider", "-cfg", str(harness.config))
        assert result.returncode == 0, result
    finally:
        harness.close()


KEYS_BY_VIEW = {"outside": DNSLB_TSIG_KEY, "inside": ADMIN_KEY}


def serve_views(server: Named) -> None:
    """The key chooses the view."""
    named_conf = server.directory / "named.conf"
    for view, key in KEYS_BY_VIEW.items():
        (zone_path := server.directory / f"{view}.db").write_text(ZONE_HEADER)
        (key_path := server.directory / f"{view}.key").write_text(key_statement(key))
        key_path.chmod(0o600)
        acl = f'{{ key "{key.name}."; }};'
        zone = f'type primary; file "{zone_path}"; allow-update {acl} allow-transfer {acl}'
        with named_conf.open("a") as conf_file:
            print(f'view "{view}" {{ match-clients {acl}', file=conf_file)
            print(f'zone "example.org" {{ {zone} }}; }};', file=conf_file)
    server.rndc("reconfig")


def served_octets(server: Named, view: str) -> set[str]:
    """Return the last octets of www's addresses."""
    query = dns.message.make_query("www.example.org", "A")
    query.use_tsig(to_dnspython_key(KEYS_BY_VIEW[view]))
    response = dns.query.tcp(query, server.address[0], port=server.port, timeout=WAIT_TIMEOUT_S)
    return {rdata.to_text().rpartition(".")[2] for rrset in response.answer for rdata in rrset}


def test_drains_stay_with_their_view_while_tables_come_go_and_change_places(
    tmp_path: Path, start_named: StartNamed
) -> None:
    server = start_named()
    serve_views(server)
    harness = DaemonHarness(tmp_path, endpoints=4, publisher='owner-id = "tests"\n')

    def configure(*views: str) -> None:
        harness.more = "".join(
            f'[provider.{view}]\ntype = "bind"\nbind-server = "127.0.0.1:{server.port}"\n'
            f'bind-key-file = "{server.directory}/{view}.key"\nverify-servers = "off"\n'
            for view in views
        )
        harness.configure()

    def ctl(*arguments: str) -> None:
        result = harness.ctl(*arguments)
        assert result.returncode == 0, result

    def wait_for_last_octets(outside: str, inside: str) -> None:
        harness.wait(
            lambda: (
                [served_octets(server, view) for view in KEYS_BY_VIEW] == [{*outside}, {*inside}]
            )
        )

    try:
        configure("outside")
        harness.start()
        wait_for_last_octets("1234", "")
        configure("inside", "outside")
        ctl("reload")
        wait_for_last_octets("1234", "1234")
        ctl("drain", "192.0.2.1", "--lb", "www.example.org@outside", "--reason", "x")
        ctl("drain", "192.0.2.2", "--lb", "www.example.org@inside", "--reason", "x")
        wait_for_last_octets("234", "134")
        for view in KEYS_BY_VIEW:
            name = f"www.example.org@{view}"
            assert f"--lb {name} clear " in " ".join(harness.ctl("why", name).stdout.split())
        configure("inside")
        ctl("reload")
        harness.wait(lambda: "provider outside was removed" in harness.log)
        harness.endpoints[2].down()
        wait_for_last_octets("234", "14")
        configure("outside", "inside")
        ctl("reload")
        wait_for_last_octets("24", "14")
        harness.stop()
        configure("inside")
        harness.start()
        harness.endpoints[2].up()
        wait_for_last_octets("24", "134")
        ctl("clear", "192.0.2.2", "--lb", "www.example.org")
        wait_for_last_octets("24", "1234")
        assert harness.json("why/www.example.org")["name"] == "www.example.org@inside"
        configure("outside", "inside")
        refusal_result = run("fence", "reset", "example.org", "--yes", "-cfg", str(harness.config))
        assert "example.org@outside, example.org@inside" in refusal_result.stderr
    finally:
        harness.close()
