"""Finds the name servers on this machine, and the zones that they serve."""

import os
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from dnslb.cli.init.name_servers.local_zone_model import NO_CHROOT, ConfigPermissionError, LocalZone
from dnslb.cli.init.name_servers.named_conf import bind_zones
from dnslb.cli.init.name_servers.nsd_knot_conf import KNOT_CONF, NSD_CONF, knot_zones, nsd_zones
from dnslb.cli.init.name_servers.powerdns_conf import (
    CONFIG_DIRECTORIES,
    PowerDnsSettings,
    read_powerdns_conf,
)
from dnslb.errors import DnslbError
from dnslb.model.names import most_specific_zone
from dnslb.net.system import processes


class NameServerProgram(NamedTuple):
    """A supported name server program, and how to find and read its configuration."""

    name: str
    display_name: str
    config_paths: tuple[str, ...]
    """The default paths of its configuration file, the most common first."""
    config_flags: tuple[str, ...]
    """The command-line flags that select another configuration."""
    read_zones: Callable[[Path], Iterator[LocalZone]]
    short_options_with_value: str = ""
    """The letters of its short options that take a value."""


class _Installation(NamedTuple):
    """The location of a name server's configuration. ``path`` is relative to ``chroot``."""

    program: NameServerProgram
    path: Path
    chroot: Path = NO_CHROOT


def _pdns_zones(path: Path) -> Iterator[LocalZone]:
    yield from read_powerdns_conf(path).file_zones


_NAMED_CONFS = ("/etc/bind/named.conf", "/etc/named.conf")
_PDNS_CONF_PATHS = tuple(f"{directory}/pdns.conf" for directory in CONFIG_DIRECTORIES)
SERVER_PROGRAMS = (
    NameServerProgram("named", "named", _NAMED_CONFS, ("-c",), bind_zones, "AcdDELMmnNpStTUuxX"),
    NameServerProgram("nsd", "NSD", (NSD_CONF,), ("-c",), nsd_zones, "acfiIlNnPpstuV"),
    NameServerProgram("knotd", "Knot", (KNOT_CONF,), ("-c", "--config"), knot_zones, "cCms"),
    NameServerProgram("pdns_server", "PowerDNS", _PDNS_CONF_PATHS, ("--config-dir",), _pdns_zones),
)


@dataclass(slots=True)
class LocalNameServers:
    """The zones and databases of the name servers discovered on this machine."""

    zones: list[LocalZone] = field(default_factory=list)
    database_servers: list[PowerDnsSettings] = field(default_factory=list)
    """PowerDNS servers whose zones are in a database, and so cannot be listed from files."""
    problems: list[str] = field(default_factory=list)
    """Error messages for configurations that could not be read."""
    is_any_running: bool = False
    """Whether any name server is running."""

    def zones_for(self, name: str) -> list[LocalZone]:
        """Return the closest zone that contains ``name``, once for each local name server that has
        it.

        Secondary copies of the zone are returned only if no local server is its primary.
        """
        zone = most_specific_zone(name, {local_zone.zone for local_zone in self.zones})
        matches = [local_zone for local_zone in self.zones if local_zone.zone == zone]
        return [local_zone for local_zone in matches if not local_zone.primaries] or matches


def discover_local_servers(
    proc: Path = processes.PROC_DIR, root: Path = Path("/")
) -> LocalNameServers:
    """Discover the zones of the running name servers or, if none runs, of the installed ones."""
    running_installs = list(_running_installations(proc))
    servers = _read_installations(running_installs)
    servers.is_any_running = bool(running_installs)
    if not running_installs:
        installs = []
        for program in SERVER_PROGRAMS:
            paths = (root / path.removeprefix("/") for path in program.config_paths)
            installs += [_Installation(program, p) for p in paths if os.path.exists(p)][:1]
        servers = _read_installations(installs)
    return servers


def _read_installations(installations: list[_Installation]) -> LocalNameServers:
    servers = LocalNameServers()
    for program, path, chroot in dict.fromkeys(installations):
        try:
            zones = program.read_zones(path) if chroot == NO_CHROOT else bind_zones(path, chroot)
            # Use either all zones of a file or none. Zones that were parsed before an error may
            # lack their TSIG keys.
            servers.zones += list(zones)
            if program.name == "pdns_server" and (pdns := read_powerdns_conf(path)).has_database:
                servers.database_servers.append(pdns)
        except ConfigPermissionError as error:
            # Show the full path of dnslb, since it may not be on root's PATH.
            servers.problems.append(f"{error}: run sudo {sys.argv[0]} init")
        except DnslbError as error:
            servers.problems.append(str(error))
    return servers


def _running_installations(proc_dir: Path) -> Iterator[_Installation]:
    """Yield the configuration of each name server that runs in our network namespace."""
    own_namespace = _network_namespace(proc_dir / "self")
    for process_dir in processes.process_directories(proc_dir):
        try:
            argv = os.fsdecode((process_dir / "cmdline").read_bytes()).split("\0")
        except OSError:
            continue  # the process has exited
        program = next((p for p in SERVER_PROGRAMS if Path(argv[0]).name == p.name), None)
        if program is None or _network_namespace(process_dir) not in (None, own_namespace):
            continue
        if (installation := _find_installation(program, argv[1:], process_dir)) is not None:
            yield installation


def _network_namespace(process_dir: Path) -> str | None:
    """Return the id of a process's network namespace, or None if this user may not read it."""
    try:
        return os.readlink(process_dir / "ns" / "net")
    except OSError:
        return None


def _find_installation(
    program: NameServerProgram, arguments: list[str], process_dir: Path
) -> _Installation | None:
    """Find the configuration of a running server from its arguments."""
    options = dict(_parse_options(arguments, program.short_options_with_value))
    # Apply the chroot (-t) only for named. NSD has -t too, but the paths in its configuration
    # already include the chroot.
    chroot = Path(options.get("-t") or "/") if program.name == "named" else NO_CHROOT
    if not chroot.is_absolute():
        # A relative chroot path depends on the server's former working directory, so read its root
        # directory from /proc instead.
        chroot = Path(os.path.realpath(process_dir / "root"))
    for flag in program.config_flags:
        if flag in options:
            path = Path(options[flag])
            config_path = path / "pdns.conf" if flag == "--config-dir" else path
            return _Installation(program, config_path, chroot)
    paths = list(map(Path, program.config_paths))
    existing_paths = [file for file in paths if os.path.lexists(chroot / file.relative_to("/"))]
    # This user may not be allowed to look into the chroot. Fall back to the default path, so that
    # the attempt to read it reports the permission error.
    existing_paths += paths if chroot != NO_CHROOT else []
    return _Installation(program, existing_paths[0], chroot) if existing_paths else None


def _parse_options(arguments: list[str], letters_with_value: str) -> Iterator[tuple[str, str]]:
    """Yield options with their values as getopt reads them: ``-c F``, ``-cF`` or ``-fc F``."""
    args = list(arguments)
    while args:
        argument = args.pop(0)
        if argument.startswith("--"):
            flag, separator, value = argument.partition("=")
            yield flag, value if separator else "".join(args[:1])
        elif argument.startswith("-"):
            for value_start, letter in enumerate(argument[1:], 2):
                if letter in letters_with_value:
                    yield f"-{letter}", argument[value_start:] or (args.pop(0) if args else "")
                    break
