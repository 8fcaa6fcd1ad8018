"""A real BIND on loopback, in a temporary directory, for the duration of one test.

A conftest.py imports the fixture `start_named` from here. tests/run installs BIND; without
BIND, its tests are skipped.

`named` gets one thread, because all programs share a few cores. Recursion, DNSSEC validation, empty
zones and NOTIFY are off, because no test server may contact another host.
"""

import base64
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import dns.query
import dns.rcode
import dns.tsig
import dns.update
import dns.xfr
import dns.zone
import pytest

from dnslb.providers.bind.primary_server import TsigKey
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.ports import HOST, free_port

APPARMOR_PROFILE = Path("/etc/apparmor.d/usr.sbin.named")
ZONE_HEADER = "$TTL 60\n@ SOA ns1 hostmaster 1 3600 900 604800 60\n@ NS ns1\nns1 A 127.0.0.1\n"
# The key under test has the documented permissions; the other one represents other writers.
DNSLB_TSIG_KEY = TsigKey("dnslb-key", "hmac-sha256", b"a secret of thirty-two characters")
ADMIN_KEY = TsigKey("admin-key", "hmac-sha512", b"another secret, for all the others")
UPDATE_POLICY = """update-policy {
    grant "admin-key." zonesub ANY;
    grant "dnslb-key." zonesub A AAAA;
    grant "dnslb-key." name _dnslb.%(zone)s. TXT;
};"""
CNAME_UPDATE_POLICY = UPDATE_POLICY.replace("A AAAA", "A AAAA CNAME")


@dataclass(frozen=True, slots=True)
class NamedZone:
    """A zone whose ``records`` follow its ``header``.

    ``options`` replace the default update policy; ``%(zone)s`` in them is the zone's name.
    """

    name: str
    records: str = ""
    options: str = UPDATE_POLICY
    kind: str = "primary"
    header: str = ZONE_HEADER


class Named:
    """Started by its constructor, ended by `stop`; ``options``: more for the options block."""

    def __init__(
        self,
        directory: Path,
        *zones: NamedZone,
        keys: tuple[TsigKey, ...] = (DNSLB_TSIG_KEY, ADMIN_KEY),
        options: str = "",
        zone_defaults: str = 'allow-transfer { key "dnslb-key."; key "admin-key."; };',
        place: NetNamespace = HOST_NETNS,
        port: int | None = None,
    ) -> None:
        self.directory = directory
        self.port = port or free_port()
        self._control_port = free_port()
        self.netns = place
        self.address = (place.address, self.port)
        directory.mkdir(parents=True, exist_ok=True)
        self._log = directory / "log"
        for zone in zones:
            if zone_text := zone.header + zone.records:  # A secondary needs no file.
                self._zone_file(zone).write_text(zone_text)
        options = (
            f'directory "{directory}"; pid-file "{directory}/pid"; recursion no; notify no;'
            " empty-zones-enable no;"
            f' session-keyfile "{directory}/session.key"; dnssec-validation no;'
            f" listen-on port {self.port} {{ {place.address}; }}; listen-on-v6 {{ none; }};"
            f" allow-transfer {{ none; }}; {options}"
        )
        controls_clause = (
            f"inet {HOST} port {self._control_port} allow {{ {HOST}; }}"
            f' keys {{ "{ADMIN_KEY.name}."; }};'
        )
        statements = [key_statement(key) for key in keys]
        statements += [f"options {{ {options} }};", f"controls {{ {controls_clause} }};"]
        for zone in zones:
            statements.append(
                f'zone "{zone.name}" {{ type {zone.kind}; file "{self._zone_file(zone)}";'
                f" {zone_defaults} {zone.options % {'zone': zone.name}} }};"
            )
        (directory / "named.conf").write_text("\n".join(statements) + "\n")
        (directory / "rndc.key").write_text(key_statement(ADMIN_KEY))
        self._process: subprocess.Popen[bytes] | None = None
        self.start()

    @property
    def log(self) -> str:
        return self._log.read_text()

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def start(self) -> None:
        program = require_program("named")
        if APPARMOR_PROFILE.exists():
            # The profile of the packaged program keeps it out of our directory.
            program = str(shutil.copy(program, self.directory / "named"))
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [
                    *self.netns.command,
                    program,
                    "-g",
                    "-n",
                    "1",
                    "-c",
                    str(self.directory / "named.conf"),
                ],
                stderr=log,
            )
        for _ in range(int(WAIT_TIMEOUT_S / 0.01)):
            if self._process.poll() is not None or "\x20running\n" in self.log:
                break
            time.sleep(0.01)
        if "\x20running\n" not in self.log:
            self.stop()
            pytest.fail(f"named did not start:\n{self.log[-3000:]}")

    def stop(self) -> None:
        """Kill the server. A zone's journal remains, as after a crash."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def rndc(self, *arguments: str) -> None:
        subprocess.run(self.rndc_command(*arguments), check=True, capture_output=True)

    def rndc_command(self, *arguments: str) -> list[str]:
        program = require_program("rndc")
        key_file = str(self.directory / "rndc.key")
        return [
            *self.netns.command,
            program,
            "-s",
            HOST,
            "-p",
            str(self._control_port),
            "-k",
            key_file,
            *arguments,
        ]

    def records(self, zone: str) -> list[str]:
        """Every record of the zone by transfer, sorted; the SOA without its serial."""
        text = self.transfer(zone).to_text(relativize=False, sorted=True)
        lines = text.splitlines()
        return [
            " ".join(w for i, w in enumerate(_aligned_fields(line)) if i != 6) for line in lines
        ]

    def address_history(self, zone: str, name: str) -> list[set[str]]:
        """Return each set of A records that updates have given a new name, by BIND's journal."""
        command = [require_program("named-journalprint"), self.directory / f"{zone}.db.jnl"]
        journal = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        versions: list[set[str]] = [set()]
        for action, owner, _, _, kind, value, *_ in map(str.split, journal.splitlines()):
            if (action, kind) == ("del", "SOA"):  # Each transaction begins with this.
                versions.append(set(versions[-1]))
            elif (owner, kind) == (f"{name}.", "A"):
                (versions[-1].add if action == "add" else versions[-1].remove)(value)
        return [addresses for addresses, _ in groupby(versions)]

    def serial(self, zone: str) -> int:
        return self.transfer(zone).get_soa().serial

    def change(self, zone: str, edit: Callable[[dns.update.UpdateMessage], object]) -> None:
        """Change the zone externally, with an update that ``edit`` fills in."""
        update = dns.update.UpdateMessage(zone, keyring=to_dnspython_key(ADMIN_KEY))
        edit(update)
        with self.netns.inside():
            response = dns.query.tcp(
                update, self.netns.address, port=self.port, timeout=WAIT_TIMEOUT_S
            )
        assert response.rcode() == dns.rcode.NOERROR, dns.rcode.to_text(response.rcode())

    def transfer(self, zone: str) -> dns.zone.Zone:
        """Return the whole zone by transfer."""
        zone_data = dns.zone.Zone(zone, relativize=False)
        query, _ = dns.xfr.make_query(zone_data, keyring=to_dnspython_key(ADMIN_KEY))
        with self.netns.inside():
            dns.query.inbound_xfr(
                self.netns.address, zone_data, query, port=self.port, timeout=WAIT_TIMEOUT_S
            )
        return zone_data

    def _zone_file(self, zone: NamedZone) -> Path:
        return self.directory / f"{zone.name}.db"


def _aligned_fields(line: str) -> list[str]:
    fields = line.split()
    return fields if fields[3:4] == ["SOA"] else [*fields[:6], "", *fields[6:]]


def key_statement(key: TsigKey) -> str:
    secret = base64.b64encode(key.secret).decode()
    return f'key "{key.name}." {{ algorithm {key.algorithm}; secret "{secret}"; }};'


def to_dnspython_key(key: TsigKey) -> dns.tsig.Key:
    return dns.tsig.Key(key.name, key.secret, key.algorithm)


type StartNamed = Callable[..., Named]


@pytest.fixture
def start_named(tmp_path: Path) -> Iterator[StartNamed]:
    """Starts servers, each with the zones given, and ends them all with the test."""
    require_program("named")
    require_program("rndc")
    servers: list[Named] = []

    def start(*zones: NamedZone, **opts: object) -> Named:
        server = Named(tmp_path / f"named-{len(servers)}", *zones, **opts)  # type: ignore[arg-type]
        servers.append(server)
        return server

    yield start
    for server in servers:
        server.stop()
