"""A validating Unbound that caches nothing, and resolves one zone through a server on loopback."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from tests.patience import poll_attempts
from tests.programs import require_program
from tests.system.ports import HOST


@contextlib.contextmanager
def running_validating_unbound(
    directory: Path, zone: str, server_port: int, dnskeys: Iterable[str]
) -> Iterator[None]:
    """Run Unbound on port 53, which needs a private network namespace.

    ``dnskeys`` are the zone's trust anchors. Unbound refuses names outside ``zone``, and its stub
    for the root also points to loopback, so it never contacts a root server.
    """
    anchor_lines = "\n".join(f'    trust-anchor: "{zone}. DNSKEY {key}"' for key in dnskeys)
    stub_zones = "".join(
        f'stub-zone:\n    name: "{name}"\n    stub-addr: {HOST}@{server_port}\n'
        "    stub-no-cache: yes\n"
        for name in (f"{zone}.", ".")
    )
    config, log_file = directory / "unbound.conf", directory / "unbound.log"
    config.write_text(f"""\
server:
    interface: {HOST}
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    val-log-level: 2
    do-not-query-localhost: no
    qname-minimisation: no
    trust-anchor-signaling: no
    aggressive-nsec: no
    cache-max-ttl: 0
    cache-max-negative-ttl: 0
    local-zone: "." refuse
    local-zone: "{zone}." transparent
{anchor_lines}
{stub_zones}""")
    with log_file.open("wb") as log:
        command = [require_program("unbound"), "-d", "-c", str(config)]
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        for has_time_left in poll_attempts():
            if "start of service" in log_file.read_text():
                break
            assert has_time_left, log_file.read_text()
            assert process.poll() is None, log_file.read_text()
        yield
    finally:
        process.kill()
        process.wait()
