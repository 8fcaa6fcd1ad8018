"""A real PowerDNS on loopback. It takes a second to start, so the tests of a module share it, one
after the other, each with zones of its own.

A test module imports both fixtures from here; tests/run installs PowerDNS when it sees them.
"""

import json
import os
import sqlite3
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.ports import HOST, free_port

SCHEMA_PATH = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
API_KEY = "the-key-of-the-api"
_DIRECTORY_BY_VERSION = {"4.9": "powerdns", "5.1": "powerdns-5.1"}
RRset = dict[str, Any]


def make_api_rrset(name: str, rtype: str, *contents: str, ttl: int = 60) -> RRset:
    """Build an RRset for PowerDNS's API. ``name`` has no final dot, and None deletes the RRset."""
    records = [{"content": content, "disabled": False} for content in contents]
    return {"name": f"{name}.", "type": rtype, "ttl": ttl, "records": records}


class Pdns:
    """Started by its constructor, ended by `stop`. ``settings``: more lines for pdns.conf."""

    def __init__(
        self, directory: Path, program: str, *settings: str, schema: Path = SCHEMA_PATH
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory, self._program = directory, Path(program)
        self.port, web_port = free_port(), free_port()
        self.url = f"http://{HOST}:{web_port}"
        self._database_path = directory / "zones"
        with sqlite3.connect(self._database_path) as database:
            database.executescript(schema.read_text())
        database.close()
        extra_settings = "\n".join(settings)
        (directory / "pdns.conf").write_text(f"""\
launch=gsqlite3
gsqlite3-database={directory}/zones
gsqlite3-dnssec=yes
local-address={HOST}
local-port={self.port}
socket-dir={directory}
api=yes
api-key={API_KEY}
webserver-address={HOST}
webserver-port={web_port}
webserver-loglevel=none
security-poll-suffix=
primary=yes
only-notify=
zone-metadata-cache-ttl=0
{extra_settings}
""")
        self._log = directory / "log"
        with self._log.open("wb") as log:
            command = [program, f"--config-dir={directory}", "--daemon=no", "--guardian=no"]
            self._process = subprocess.Popen(command, stderr=log, stdout=log)
        for _ in range(int(WAIT_TIMEOUT_S / 0.01)):
            if self._process.poll() is not None or self._is_api_up():
                break
            time.sleep(0.01)
        else:
            self.stop()
        if self._process.returncode is not None:
            pytest.fail(f"PowerDNS did not start:\n{self._log.read_text()[-3000:]}")

    def stop(self) -> None:
        """Kill the server."""
        self._process.kill()
        self._process.wait()

    def delete_all_zones(self) -> None:
        """Removes all zones."""
        for zone in self.call_api("GET", ""):
            self.call_api("DELETE", f"/{zone['id']}")

    def add_zone(self, zone: str, *rrsets: RRset, **fields: Any) -> None:
        """Add a zone. ``fields`` are its further fields, such as its kind."""
        zone_json = {"name": f"{zone}.", "kind": "Native", "nameservers": ["ns.example.net."]}
        self.call_api("POST", "", zone_json | {"rrsets": rrsets} | fields)

    def change(self, zone: str, *rrsets: RRset) -> None:
        """Change the zone externally. An RRset without records is deleted."""
        changes = [{**new_rrset, "changetype": "REPLACE"} for new_rrset in rrsets]
        self.call_api("PATCH", f"/{zone}.", {"rrsets": changes})

    def append_zone_lines(self, zone: str, zone_text: str) -> None:
        """Append lines in zone file format with ``pdnsutil edit-zone``, and increase the serial."""
        (self._directory / "lines").write_text(zone_text)
        (editor := self._directory / "editor").write_text(
            f'#!/bin/sh\nfor file; do :; done\ncat {self._directory}/lines >>"$file"\n'
        )
        editor.chmod(0o755)
        name = self._program.name.replace("pdns_server", "pdnsutil")
        pdnsutil, old_records_by_key = self._program.parents[1] / "bin" / name, self.records(zone)
        result = subprocess.run(
            [pdnsutil, f"--config-dir={self._directory}", "edit-zone", zone],
            input="y\na\n",
            env=os.environ | {"EDITOR": str(editor)},
            capture_output=True,
            text=True,
            timeout=WAIT_TIMEOUT_S,
            check=False,
        )
        assert self.records(zone) != old_records_by_key, result

    def insert_row(self, table: str, zone: str, **columns: object) -> None:
        """Insert a row for ``zone`` into the database, bypassing the API's validation."""
        with closing(sqlite3.connect(self._database_path)) as database, database:
            database.execute(
                f"INSERT INTO {table} (domain_id, {', '.join(columns)}) "
                f"SELECT id{', ?' * len(columns)} FROM domains WHERE name = ?",
                (*columns.values(), zone),
            )

    def add_tsig_key(self, name: str, algorithm: str, secret: str) -> None:
        with closing(sqlite3.connect(self._database_path)) as database, database:
            statement = "INSERT INTO tsigkeys (name, algorithm, secret) VALUES (?, ?, ?)"
            database.execute(statement, (name, algorithm, secret))

    def records(self, zone: str) -> dict[tuple[str, str], tuple[int, list[str]]]:
        """Return the records by name and type, except the SOA. Disabled ones begin with #."""
        zone_json = self.call_api("GET", f"/{zone}.")
        return {
            (api_rrset["name"].removesuffix("."), api_rrset["type"]): (
                api_rrset["ttl"],
                sorted("#" * r["disabled"] + r["content"] for r in api_rrset["records"]),
            )
            for api_rrset in zone_json["rrsets"]
            if api_rrset["type"] != "SOA"
        }

    def call_api(self, method: str, path: str, body: object = None) -> Any:
        request = urllib.request.Request(
            f"{self.url}/api/v1/servers/localhost/zones{path}",
            None if body is None else json.dumps(body).encode(),
            {"X-API-Key": API_KEY, "Content-Type": "application/json"},
            method=method,
        )
        with urllib.request.urlopen(request, timeout=WAIT_TIMEOUT_S) as response:
            return json.loads(response.read() or b"null")

    def _is_api_up(self) -> bool:
        try:
            self.call_api("GET", "")
        except urllib.error.URLError:
            return False
        return True


def start_pdns(directory: Path, *settings: str) -> Pdns:
    """Start the first pdns_server on the path, or skip the test."""
    program = require_program("pdns_server")
    require_program("libgsqlite3backend.so")
    return Pdns(directory, program, *settings)


def start_pdns_version(version: str, directory: Path, *settings: str) -> Pdns:
    """Start a version that tests/unpack-powerdns provides, or skip. "4.7" is the system's own."""
    if version == "4.7":
        return start_pdns(directory, *settings)
    program = Path(sys.prefix, f"bin/pdns_server-{version}")
    root = Path(sys.prefix, _DIRECTORY_BY_VERSION[version])
    if not program.exists():
        command = f"tests/unpack-powerdns {sys.prefix} {version}"
        pytest.skip(f"PowerDNS {version} not found: run {command}")
    module_setting, schema = f"module-dir={root}/modules", root / SCHEMA_PATH.relative_to("/")
    return Pdns(directory, str(program), module_setting, *settings, schema=schema)


@pytest.fixture(scope="module", params=["4.7", pytest.param("5.1", marks=pytest.mark.long)])
def pdns_server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pdns]:
    # Some tests add Lua records, which dnslb must leave alone.
    settings = ["enable-lua-record-updates=yes"] if request.param == "5.1" else []
    server = start_pdns_version(request.param, tmp_path_factory.mktemp("pdns"), *settings)
    yield server
    server.stop()


@pytest.fixture
def pdns(pdns_server: Pdns) -> Iterator[Pdns]:
    """The shared server, without any zones."""
    yield pdns_server
    pdns_server.delete_all_zones()
