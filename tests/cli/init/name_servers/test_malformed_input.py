"""``dnslb init`` reads name server configurations that are malformed, oddly saved or chrooted."""

import re
from collections.abc import Callable, Iterable
from ipaddress import ip_address
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings, strategies as st

from dnslb.cli.init.name_servers.local_servers import discover_local_servers
from dnslb.cli.init.name_servers.local_zone_model import LocalZone
from dnslb.cli.init.name_servers.named_conf import bind_zones
from dnslb.cli.init.name_servers.nsd_knot_conf import knot_zones, nsd_zones
from dnslb.cli.init.name_servers.powerdns_conf import read_powerdns_conf
from dnslb.discovery.file_sd.targets import parse_targets
from dnslb.errors import DnslbError, InvalidValue
from tests.cli.init.name_servers.fake_host import (
    KEY_STATEMENT,
    SECRET,
    WriteFile,
    add_process,
    proc_dir,
    write_file,
)

__all__ = ["proc_dir", "write_file"]

ZONE_READERS_BY_SERVER: dict[str, Callable[[Path], Iterable[LocalZone]]] = {
    "named": bind_zones,
    "nsd": nsd_zones,
    "knot": knot_zones,
    "pdns": lambda path: read_powerdns_conf(path).file_zones,
}
ZONE = 'zone "a.example" { type primary; file "/z/a"; };\n'
CONFIGS_BY_SERVER = {
    "named": f"{KEY_STATEMENT}acl friends {{ key dnslb-key; }};\n"
    'options {\n directory "/z";\n port 54;\n listen-on port 5300 { 10.0.0.1; any; };\n};\n'
    'view v {\n zone "a.example" { type primary; file "a"; allow-update { friends; }; };\n};\n',
    "nsd": 'server:\n ip-address: 127.0.0.1@5300\n port: 54\n zonesdir: "/z"\n zonelistfile: list\n'
    f'key:\n name: k\n secret: "{SECRET}"\n'
    "pattern:\n name: p\n zonefile: %1\nzone:\n name: a.example\n include-pattern: p\n",
    "knot": f"server:\n listen: [ 0.0.0.0@5300, ::@53 ]\nkey:\n - id: k\n   secret: {SECRET}\n"
    "acl:\n - id: c\n   key: k\n   action: update\n"
    'zone:\n - domain: a.example\n   storage: "/z"\n   file: "%c[0]"\n   acl: c\n',
    "pdns": "launch=bind\nlocal-address=[::1]:54, 127.0.0.1\nlocal-port=5300\n"
    f"api-key={SECRET}\nbind-config=HERE/zones\n",
}
TARGETS = "- targets: ['10.0.0.1:80']\n  labels:\n    address: 192.0.2.1\n    site: fra\n"
TOKEN_STRATEGY = st.sampled_from(
    [
        *"{};\"'#@:,[]-=\\%\n \0",
        "",
        "/*",
        "x",
        "é",
        "²",
        "65536",
        "port",
        "view",
        "zone",
        "9" * 5000,
    ]
) | st.text(max_size=3)
EDITS_STRATEGY = st.lists(st.tuples(st.integers(0, 200), TOKEN_STRATEGY), min_size=1, max_size=4)
FUZZ_SETTINGS = settings(
    max_examples=2 * settings().max_examples,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)


def apply_edits(text: str, edits: list[tuple[int, str]]) -> str:
    """Replace some words and punctuation marks of a valid file."""
    tokens = re.findall(r"[\w.=]{20,}|[\w.]+|\s+|.", text)
    for index, token in edits:
        tokens[index % len(tokens)] = token
    return "".join(tokens)


@pytest.mark.slow
@pytest.mark.parametrize("server", ZONE_READERS_BY_SERVER)
@FUZZ_SETTINGS
@given(edits=EDITS_STRATEGY)
def test_damaged_configuration_gives_usable_zones_or_one_error(
    write_file: WriteFile, server: str, edits: list[tuple[int, str]]
) -> None:
    write_file(ZONE, "zones")
    path = write_file(apply_edits(CONFIGS_BY_SERVER[server], edits))
    try:
        zones = list(ZONE_READERS_BY_SERVER[server](path))
    except DnslbError as error:
        output = str(error)
    else:
        output = repr(zones)
        for zone in zones:
            assert not ip_address(zone.address[0]).is_unspecified
            assert 0 < zone.address[1] < 65536
    assert SECRET not in output


@pytest.mark.slow
@FUZZ_SETTINGS
@given(edits=EDITS_STRATEGY)
def test_damaged_targets_file_is_read_or_rejected_with_a_line(edits: list[tuple[int, str]]) -> None:
    texts: list[str] = []
    try:
        parse_targets("f", apply_edits(TARGETS, edits), lambda target: texts.append(target.text))
    except InvalidValue as error:
        texts.append(str(error))
    assert all(re.match(r"f:\d+: ", text) for text in texts)


@pytest.mark.slow
@given(site=st.text(st.characters(categories=["L", "M", "N", "P", "S"]) | st.just(" ")))
def test_no_site_label_rejects_a_targets_file(site: str) -> None:
    escaped_site = site.replace("'", "''")
    [target] = parse_targets("f", TARGETS.replace("fra", f"'{escaped_site}'"))
    assert target.target.address == "192.0.2.1"


@pytest.mark.parametrize("server", ZONE_READERS_BY_SERVER)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "cp1252"])
def test_encoding_line_ends_and_keyword_case_do_not_change_the_result(
    write_file: WriteFile, server: str, encoding: str
) -> None:
    write_file(ZONE, "zones")
    path = write_file(CONFIGS_BY_SERVER[server])
    [original_zone] = ZONE_READERS_BY_SERVER[server](path)
    assert (original_zone.zone, original_zone.file) == ("a.example", Path("/z/a"))
    assert original_zone.address == ("127.0.0.1", 5300)
    keyword_pattern = r"\b(zone|type|primary|port|any|friends|key|update|file|launch|server|acl)\b"
    text = re.sub(keyword_pattern, lambda match: match[0].upper(), path.read_text())
    # In code page 1252, the ellipsis is a byte that Latin-1 reads as a line break.
    path.write_bytes(f'{text}# Zürich… "\n'.replace("\n", "\r\n").encode(encoding))
    assert list(ZONE_READERS_BY_SERVER[server](path)) == [original_zone]


@pytest.mark.parametrize("server", ZONE_READERS_BY_SERVER)
def test_file_in_utf_16_is_refused(write_file: WriteFile, server: str) -> None:
    path = write_file(CONFIGS_BY_SERVER[server])
    path.write_bytes(path.read_text().encode("utf-16"))
    with pytest.raises(DnslbError, match="save it as UTF-8"):
        list(ZONE_READERS_BY_SERVER[server](path))


@pytest.mark.parametrize(
    ("server", "text", "error"),
    [
        ("named", "options {\nlisten-on port x { any; }; };", ":2: invalid port 'x'"),
        ("named", "options { port 65536; };", ":1: invalid port '65536'"),
        ("named", f"zone b {{ type primary; }}\n{ZONE}", ":1: missing ';'"),
        ("named", "zone b {\ntype primary };", ":2: missing ';'"),
        ("named", 'zone b { type primary\nfile "b"; };', ":1: expected one value and ';'"),
        ("named", f"options {{\n{ZONE}", ":1: '{' is never closed"),
        ("named", f"}};\n{ZONE}", ":1: unexpected '}'"),
        ("named", f"\n/* {ZONE}", ":2: a comment is never closed"),
        ("named", "{" * 2000, ":1: blocks are nested too deeply"),
        ("named", "z\0o\0n\0e\0", " contains NUL bytes"),
        ("knot", "server:\n listen: 127.0.0.1@x", ":2: invalid port 'x'"),
        ("knot", "zone:\n - domain: a.b\n   file: a b", ":3: file takes one value"),
        ("knot", 'zone:\n - domain: "a.b', ":2: a quotation mark is never closed"),
        ("nsd", "server:\n port: domain", ":2: invalid port 'domain'"),
        ("nsd", "server:\n ip-address: ::1@", ":2: invalid port ''"),
        ("nsd", "zone:\n name: a.b\n zonefile: a b", ":3: zonefile takes one value"),
        ("nsd", "server:\n zonelistfile: HERE/none\nzone:\n zonefile: a", ": a zone has no name"),
        ("pdns", "\nlocal-port=x", ":2: invalid port 'x'"),
        ("pdns", "local-address=127.0.0.1:x", ":1: invalid port 'x'"),
    ],
    ids=lambda value: value[:30],
)
def test_malformed_configuration_error_names_file_and_cause(
    write_file: WriteFile, server: str, text: str, error: str
) -> None:
    path = write_file(text)
    with pytest.raises(DnslbError, match=re.escape(f"{path}{error}")):
        list(ZONE_READERS_BY_SERVER[server](path))


def test_named_includes_start_at_its_directory_and_may_have_accents(write_file: WriteFile) -> None:
    write_file('zone a.example { type primary; file "ü"; };', "zürich/zones")
    path = write_file(
        'options { directory "HERE/zürich"; port 54# comment\n;\n'
        ' catalog-zones { zone "c" default-primaries { ::1; } in-memory no; }; };\n'
        'include "zones";'
    )
    [zone] = bind_zones(path)
    assert (zone.file, zone.address) == (path.parent / "zürich/ü", ("127.0.0.1", 54))


def test_knot_skips_sockets_and_uses_the_last_file_with_its_formatters(
    write_file: WriteFile,
) -> None:
    [zone] = knot_zones(
        write_file(
            "server:\n listen: [ /run/knot.sock, ::@54 ]\n"
            "zone:\n - domain : ab.example\n   file: old\n"
            '   file: "/%l[0]/%c[0-1]%l[5]/%%%s"\n'
        )
    )
    assert (zone.file, zone.address) == (Path("/example/ab/%ab.example"), ("::1", 54))


def test_powerdns_reads_continued_lines_and_ports_of_addresses(write_file: WriteFile) -> None:
    config = read_powerdns_conf(write_file("local-address=192.0.2.1,\\\n 127.0.0.1:54 # here\n"))
    assert config.address == ("127.0.0.1", 54)


@pytest.mark.parametrize("args", ["-u bind -t JAIL", "-ftJAIL -c/etc/named.conf", "-D -c -gt JAIL"])
def test_paths_of_a_chrooted_named_are_below_its_root(
    write_file: WriteFile, proc_dir: Path, tmp_path: Path, args: str
) -> None:
    jail = tmp_path / "jail"
    key_file = write_file(KEY_STATEMENT, "jail/keys/dnslb.key")
    write_file(
        'options { directory "/var/named"; }; include "../../../etc/keys/*.key";\n'
        'zone a.example { type primary; file "a"; allow-update { key dnslb-key; }; };\n'
        'zone b.example { type primary; file "/b"; update-policy local; };',
        "jail/etc/named.conf",
    )
    (jail / "etc/keys").symlink_to("/keys")
    add_process(proc_dir, 7, "named", *args.replace("JAIL", str(jail)).split())
    zone_a, zone_b = discover_local_servers(proc_dir, tmp_path).zones
    assert (zone_a.file, zone_a.key_files) == (jail / "var/named/a", (key_file,))
    assert (zone_b.file, zone_b.key_files) == (jail / "b", (jail / "run/named/session.key",))


def test_no_zone_of_a_malformed_configuration_is_used(
    write_file: WriteFile, proc_dir: Path, tmp_path: Path
) -> None:
    path = write_file(f"{ZONE}zone b {{ type; }};")
    add_process(proc_dir, 7, "named", "-c", str(path))
    local_servers = discover_local_servers(proc_dir, tmp_path)
    assert local_servers.zones == []
    assert local_servers.problems == [f"{path}:2: expected one value and ';' after type"]
