"""``dnslb init`` finds the zones of the name servers on this machine, with their files and keys."""

import sys
from pathlib import Path

import pytest

from dnslb.cli.init.name_servers import local_zone_model as kept_module
from dnslb.cli.init.name_servers.local_servers import discover_local_servers
from dnslb.cli.init.name_servers.local_zone_model import ConfigPermissionError, LocalZone
from dnslb.cli.init.name_servers.named_conf import bind_zones
from dnslb.cli.init.name_servers.nsd_knot_conf import knot_zones, nsd_zones
from dnslb.cli.init.name_servers.powerdns_conf import read_powerdns_conf
from dnslb.errors import DnslbError
from tests.cli.init.name_servers.fake_host import (
    KEY_STATEMENT,
    SECRET,
    WriteFile,
    add_process,
    proc_dir,
    write_file,
)

__all__ = ["proc_dir", "write_file"]


def read_single_zone(path: Path) -> LocalZone:
    (zone,) = bind_zones(path)
    assert SECRET not in repr(zone)
    return zone


# ---------------------------------------------------------------------------------------- named


@pytest.mark.parametrize(
    "policy",
    [
        'update-policy { grant "dnslb-key." zonesub A AAAA; grant other. name x. TXT; };',
        'allow-update { 192.0.2.1; key "dnslb-key"; };',
        "allow-update { !192.0.2.1; friends; };",
    ],
)
def test_named_zone_is_found_with_its_update_key_file(write_file: WriteFile, policy: str) -> None:
    key_file = write_file(KEY_STATEMENT, "keys/dnslb.key")
    path = write_file(
        'include "HERE/keys/*.key"; // keys\n# more\n'
        'acl friends { { key "DNSLB-key."; }; };\n'
        'options { directory "/var/cache/bind"; listen-on port 5353 { 10.0.0.1; any; }; };\n'
        'zone "." { type hint; file "x"; };\n'
        f'zone "Example.org." IN {{ type /* or master */ primary; file "db.example"; {policy} }};'
    )
    zone = read_single_zone(path)
    assert (zone.zone, zone.server, zone.address) == ("example.org", "named", ("127.0.0.1", 5353))
    assert zone.key_files == (key_file,)
    assert zone.file == Path("/var/cache/bind/db.example")


def test_named_update_policy_local_uses_the_session_key(write_file: WriteFile) -> None:
    path = write_file('zone a.example { type master; file "/x/a"; update-policy local; };')
    assert read_single_zone(path).key_files == (Path("/run/named/session.key"),)


def test_static_named_zone_uses_rndc_reload(write_file: WriteFile) -> None:
    zone = read_single_zone(
        write_file(
            "options { port 54; listen-on { 192.0.2.53; }; };"
            'zone a.example { type master; file "a"; };'
        )
    )
    assert (zone.key_files, zone.reload_command, zone.address) == (
        (),
        "rndc reload {zone}",
        ("192.0.2.53", 54),
    )
    assert not zone.is_dynamic


def test_named_zone_with_address_based_updates_is_dynamic_without_keys(
    write_file: WriteFile,
) -> None:
    text = "zone a.example { type master; file a; allow-update { 127.0.0.1; }; };"
    zone = read_single_zone(write_file(text))
    assert (zone.key_files, zone.is_dynamic) == ((), True)
    assert not read_single_zone(write_file(text.replace("127.0.0.1", "none"))).is_dynamic


def test_secondary_zone_lists_its_primaries(write_file: WriteFile) -> None:
    path = write_file(
        "primaries ours { 192.0.2.7 port 54; 2001:db8::7; };\n"
        "zone a.example { type secondary; masters { ours; 192.0.2.8; }; };"
    )
    assert read_single_zone(path).primaries == ("192.0.2.7", "2001:db8::7", "192.0.2.8")


def test_named_views_yield_one_zone_each_with_their_own_keys(write_file: WriteFile) -> None:
    path = write_file(
        f"view inside {{ {KEY_STATEMENT}"
        "zone a.example { type master; allow-update { key dnslb-key; }; }; };"
        'view outside { allow-update { none; }; zone a.example { type master; file "a"; }; };'
    )
    inside_zone, outside_zone = bind_zones(path)
    assert (inside_zone.view, inside_zone.key_files) == ("inside", (path,))
    assert (outside_zone.view, outside_zone.key_files) == ("outside", ())


def test_missing_recursive_or_malformed_configuration_is_an_error(
    write_file: WriteFile, tmp_path: Path
) -> None:
    with pytest.raises(DnslbError, match=r"cannot read .*none \(no such file"):
        list(bind_zones(write_file('include "none";')))
    with pytest.raises(DnslbError, match="conf includes itself"):
        list(bind_zones(write_file('include "conf";')))
    with pytest.raises(DnslbError, match=":2: a quotation mark is never closed"):
        list(bind_zones(write_file('options { };\nzone "a { };')))


# ------------------------------------------------------------------------ NSD, Knot and PowerDNS


def test_nsd_zones_are_read_from_configuration_includes_and_zone_list(
    write_file: WriteFile,
) -> None:
    write_file("zone:\n  name: b.example.\n  include-pattern: copies\n", "more/b.conf")
    write_file("# NSD zone list\nadd c.example dynamic\n", "zones/list")
    path = write_file(
        'server:\n  ip-address: 127.0.0.1@5300\n  zonesdir: "HERE/zones" # there\n'
        "  zonelistfile: list\n"
        'key:\n  name: k\n  secret: "c2VjcmV0"\n'
        "pattern:\n  name: dynamic\n  zonefile: %1/%s.zone\n"
        "pattern:\n  name: copies\n  zonefile: copy\n  request-xfr: AXFR 192.0.2.9@54 k\n"
        "zone:\n  name: a.example\n  zonefile: a\n"
        "include: more/*.conf\n"
    )
    zone_a, zone_b, zone_c = sorted(nsd_zones(path), key=lambda zone: zone.zone)
    zones_dir = path.parent / "zones"
    assert (zone_a.zone, zone_a.file, zone_a.address) == (
        "a.example",
        zones_dir / "a",
        ("127.0.0.1", 5300),
    )
    assert zone_a.reload_command == f"nsd-control -c {path} reload {{zone}}"
    assert (zone_b.zone, zone_b.primaries) == ("b.example", ("192.0.2.9",))
    assert (zone_c.zone, zone_c.file) == ("c.example", zones_dir / "c/c.example.zone")


def test_nsd_without_remote_control_is_reloaded_by_systemctl(write_file: WriteFile) -> None:
    path = write_file("remote-control:\n  control-enable: no\nzone:\n  name: a.b\n  zonefile: a\n")
    (zone,) = nsd_zones(path)
    assert zone.reload_command == "systemctl reload nsd"


def test_knot_zones_are_read_with_keys_files_and_primaries(write_file: WriteFile) -> None:
    key_file = write_file(
        f"key:\n  - id: k\n    algorithm: hmac-sha256\n    secret: {SECRET}\n", "key.conf"
    )
    path = write_file(
        "server:\n    listen: [ 0.0.0.0@5300, ::@5300 ]\n"
        "include: key.conf\n"
        "remote:\n  - id: first\n    address: 192.0.2.9@53\n"
        "acl:\n  - id: change\n    key: k\n    action: [transfer, update]\n"
        "  - id: copy\n    key: k\n    action: transfer\n"
        'template:\n  - id: default\n    storage: "/zones"\n  - id: dynamic\n    acl: change\n'
        "zone:\n  - domain: a.example\n    template: dynamic\n"
        "  - domain: b.example.\n    acl: copy\n    file: b\n"
        "  - domain: c.example\n    master: first\n"
    )
    zone_a, zone_b, zone_c = knot_zones(path)
    assert (zone_a.zone, zone_a.key_files, zone_a.address) == (
        "a.example",
        (key_file,),
        ("127.0.0.1", 5300),
    )
    assert SECRET not in repr(zone_a)
    assert (zone_b.zone, zone_b.key_files, zone_b.file) == ("b.example", (), Path("/zones/b"))
    assert zone_b.reload_command == f"knotc -c {path} zone-reload {{zone}}"
    assert zone_c.primaries == ("192.0.2.9",)


def test_powerdns_database_and_bind_backend_zones_are_detected(write_file: WriteFile) -> None:
    write_file('zone "a.example" { type native; file "/x"; };', "none.conf")
    write_file('zone "a.example" { type master; file "/zones/a"; };', "named.conf")
    write_file("launch+=bind\nbind-config=HERE/named.conf\n", "more/bind.conf")
    path = write_file("launch=gmysql:main\ninclude-dir=HERE/more\nlocal-port=5300\n", "pdns.conf")
    powerdns_config = read_powerdns_conf(path)
    assert (powerdns_config.address, powerdns_config.has_database) == (("127.0.0.1", 5300), True)
    assert not powerdns_config.accepts_updates
    (zone,) = powerdns_config.file_zones
    assert (zone.server, zone.file) == ("PowerDNS", Path("/zones/a"))
    assert (
        zone.reload_command == f"pdns_control --config-dir={path.parent} bind-reload-now {{zone}}"
    )


# ------------------------------------------------------------------------------------ the machine


def test_configuration_path_is_taken_from_running_server_processes(
    write_file: WriteFile, proc_dir: Path, tmp_path: Path
) -> None:
    first_config = write_file('zone a.example { type master; file "/a"; };', "first")
    other_config = write_file('zone b.example { type master; file "/b"; };', "other")
    add_process(proc_dir, 7, "/usr/sbin/named", "-f", "-c", str(first_config))
    add_process(
        proc_dir,
        8,
        "/usr/sbin/named",
        "-c",
        str(other_config),
        network_namespace="that of a container",
    )
    add_process(proc_dir, 9, "bash", "-c", "named")
    local_servers = discover_local_servers(proc_dir, tmp_path)
    assert [zone.zone for zone in local_servers.zones] == ["a.example"]
    assert local_servers.zones_for("www.a.example") == local_servers.zones
    assert local_servers.zones_for("www.b.example") == []


def test_installed_configuration_is_used_if_no_server_is_running(
    write_file: WriteFile, proc_dir: Path, tmp_path: Path
) -> None:
    write_file("zone:\n  name: a.example\n  zonefile: a\n", "etc/nsd/nsd.conf")
    assert [zone.zone for zone in discover_local_servers(proc_dir, tmp_path).zones] == ["a.example"]


def test_unreadable_configuration_is_reported_with_sudo_advice(
    write_file: WriteFile, proc_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_file("")

    def deny_access(*args: object) -> bytes:
        raise PermissionError(13, "Permission denied")

    add_process(proc_dir, 7, "named", "-c", str(path))
    monkeypatch.setattr(kept_module, "read_file", deny_access)
    with pytest.raises(ConfigPermissionError):
        list(bind_zones(path))
    (problem,) = discover_local_servers(proc_dir, tmp_path).problems
    assert problem == f"permission denied for {path}: run sudo {sys.argv[0]} init"
