"""A real Knot DNS on loopback, with one signed zone. Only ``tests/run --long`` installs Knot."""

import base64
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.patience import poll_attempts
from tests.programs import require_program
from tests.system.faults.network import HOST_NETNS
from tests.system.ports import HOST, free_port
from tests.system.servers.named import ADMIN_KEY, DNSLB_TSIG_KEY, ZONE_HEADER, Named


class Knot:
    """Signs and serves ``zone``, and accepts updates with the same keys as `Named`."""

    netns = HOST_NETNS
    change, records, transfer = Named.change, Named.records, Named.transfer

    def __init__(self, directory: Path, zone: str, records: str) -> None:
        directory.mkdir()
        self.port = free_port()
        self.address = (HOST, self.port)
        (directory / f"{zone}.zone").write_text(ZONE_HEADER + records)
        keys_yaml = "".join(
            f"  - id: {key.name}\n    algorithm: {key.algorithm}\n"
            f"    secret: {base64.b64encode(key.secret).decode()}\n"
            for key in (DNSLB_TSIG_KEY, ADMIN_KEY)
        )
        (directory / "knot.conf").write_text(f"""\
server:
    rundir: {directory}
    listen: {HOST}@{self.port}
log:
  - target: stderr
    any: info
database:
    storage: {directory}
key:
{keys_yaml}acl:
  - id: writers
    key: [{DNSLB_TSIG_KEY.name}, {ADMIN_KEY.name}]
    action: [update, transfer]
zone:
  - domain: {zone}
    storage: {directory}
    acl: writers
    dnssec-signing: on
""")
        self._log = directory / "log"
        with self._log.open("wb") as log:
            command = [require_program("knotd"), "-c", str(directory / "knot.conf")]
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def wait_until_loaded(self) -> None:
        for has_time_left in poll_attempts():
            log = self._log.read_text()
            if "] loaded, serial" in log and "server started" in log:
                return
            assert has_time_left, log
            assert self._process.poll() is None, log

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()


type StartKnot = Callable[[str, str], Knot]


@pytest.fixture
def start_knot(tmp_path: Path) -> Iterator[StartKnot]:
    """Start servers with a zone and its records, and stop them at the end of the test."""
    servers: list[Knot] = []

    def start(zone: str, records: str) -> Knot:
        servers.append(Knot(tmp_path / f"knot-{len(servers)}", zone, records))
        servers[-1].wait_until_loaded()
        return servers[-1]

    yield start
    for server in servers:
        server.stop()
