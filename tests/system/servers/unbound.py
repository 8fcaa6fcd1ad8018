"""An Unbound that resolves one zone through a server on loopback."""

import contextlib
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from tests.patience import poll_attempts
from tests.programs import require_program
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.ports import HOST, free_port


@contextlib.contextmanager
def running_validating_unbound(
    directory: Path, zone: str, server_port: int, dnskeys: Iterable[str]
) -> Iterator[None]:
    """Run Unbound without a cache on port 53, which needs a private network namespace.

    ``dnskeys`` are the zone's trust anchors.
    """
    settings = [f'trust-anchor: "{zone}. DNSKEY {key}"' for key in dnskeys]
    settings += ["cache-max-ttl: 0", "cache-max-negative-ttl: 0"]
    with _running_unbound(directory, zone, server_port, settings, no_cache="yes"):
        yield


@contextlib.contextmanager
def running_ecs_unbound(directory: Path, zone: str, server_port: int) -> Iterator[int]:
    """Run a caching Unbound that passes on its clients' subnets, and yield its port."""
    port = free_port()
    settings = [
        f"port: {port}",
        'module-config: "subnetcache iterator"',
        f"send-client-subnet: {HOST}",
    ]
    with _running_unbound(directory, zone, server_port, settings, no_cache="no"):
        yield port


@contextlib.contextmanager
def running_caching_unbound(directory: Path, zone: str, server: NetNamespace) -> Iterator[None]:
    """Run Unbound on port 53 of the ``server``'s namespace. It follows the zone's delegations."""
    settings = ['module-config: "iterator"', "qname-minimisation: yes"]
    with _running_unbound(directory, zone, 53, settings, no_cache="no", server=server):
        yield


@contextlib.contextmanager
def _running_unbound(
    directory: Path,
    zone: str,
    server_port: int,
    settings: Iterable[str],
    *,
    no_cache: str,
    server: NetNamespace = HOST_NETNS,
) -> Iterator[None]:
    """Run Unbound, which refuses names outside ``zone``.

    Its stub for the root also points to loopback, so it never contacts a root server.
    """
    setting_lines = "\n".join(f"    {setting}" for setting in settings)
    stub_zones = "".join(
        f'stub-zone:\n    name: "{name}"\n    stub-addr: {server.address}@{server_port}\n'
        f"    stub-no-cache: {no_cache}\n"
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
    local-zone: "." refuse
    local-zone: "{zone}." transparent
{setting_lines}
{stub_zones}""")
    with log_file.open("wb") as log:
        command = [*server.command, require_program("unbound"), "-d", "-c", str(config)]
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
