"""A server-independent description of a local zone, and helpers shared by the configuration
parsers.
"""

import glob
import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from dnslb.config.syntax.errors import read_error_text
from dnslb.errors import DnslbError
from dnslb.model.names import is_ip_address
from dnslb.net.system.file_io_timeouts import read_file

CONFIG_BYTES_MAX = 16 * 1024 * 1024
DNS_PORT = 53
SYMLINKS_MAX = 40
NO_CHROOT = Path("/")


class ConfigPermissionError(DnslbError):
    """The current user has no permission to read a name server's file."""


@dataclass(frozen=True, slots=True)
class LocalZone:
    """A zone as configured in a name server on this machine."""

    zone: str
    server: str
    """The name server's display name, such as "Knot"."""
    address: tuple[str, int]
    """The local address and port at which the server answers queries."""
    file: Path | None = None
    key_files: tuple[Path, ...] = ()
    """The files with the TSIG keys that may update the zone."""
    is_dynamic: bool = False
    """Whether the zone accepts dynamic updates, so that the server rewrites ``file`` itself."""
    reload_command: str = ""
    """The command that makes the server reload the zone."""
    primaries: tuple[str, ...] = ()
    """The primaries, if the zone is a secondary."""
    view: str = ""
    """The BIND view that contains the zone; "" if there are no views."""


def read_config_text(path: Path) -> str:
    """Return the text of a configuration file, with line feeds as its only line ends.

    Name servers read bytes, so comments may be in any code page. Raises `ConfigPermissionError`,
    and `DnslbError` if the file is missing, too large or not text.
    """
    try:
        data = read_file(path, CONFIG_BYTES_MAX)
    except PermissionError as error:
        raise ConfigPermissionError(f"permission denied for {path}") from error
    except OSError as error:
        raise DnslbError(read_error_text(path, error.strerror)) from error
    if len(data) > CONFIG_BYTES_MAX:
        raise DnslbError(f"{path} is larger than {CONFIG_BYTES_MAX} bytes")
    text = data.decode("utf-8-sig", errors="replace")
    if "\0" in text:
        raise DnslbError(f"{path} contains NUL bytes: save it as UTF-8 text")
    return re.sub("\r\n?", "\n", text)


def expand_include(pattern: str, directory: Path, chroot: Path = NO_CHROOT) -> Iterator[Path]:
    """Yield the files that a configuration includes as ``pattern``, which may have wildcards.

    ``pattern`` and ``directory`` are paths inside ``chroot``. Raises `DnslbError`.
    """
    full_pattern = resolve_in_chroot(chroot, directory / pattern)
    if not glob.has_magic(pattern):
        yield full_pattern
        return
    for path in map(Path, sorted(glob.glob(str(full_pattern)))):
        yield path if chroot == NO_CHROOT else resolve_in_chroot(chroot, path.relative_to(chroot))


def resolve_in_chroot(chroot: Path, path: Path) -> Path:
    """Translate a path inside a server's ``chroot`` to the path that this process must open.

    Symbolic links are resolved as the server would resolve them. Raises `DnslbError` for a link
    loop.
    """
    if chroot == NO_CHROOT:
        return path
    out_path = chroot
    pending_parts = str(path).split("/")
    link_count = 0
    while pending_parts:
        part = pending_parts.pop(0)
        if part == "..":
            out_path = out_path if out_path == chroot else out_path.parent
        elif not os.path.islink(out_path / part):
            out_path /= part
        elif (link_count := link_count + 1) > SYMLINKS_MAX:
            raise DnslbError(f"{out_path / part} cannot be read: too many levels of symbolic links")
        else:
            link_target = os.readlink(out_path / part)
            pending_parts = link_target.split("/") + pending_parts
            out_path = chroot if link_target.startswith("/") else out_path
    return out_path


def parse_port(text: str, location: str) -> int:
    """Parse a port number. Raises a `DnslbError` whose message starts with ``location``."""
    if not re.fullmatch("[0-9]{1,5}", text) or int(text) > 65535:
        # Do not print a long value: it may include a continuation line that contains a secret.
        quoted_text = f" {text!r}" if len(text) <= 8 else ""
        raise DnslbError(f"{location}: invalid port{quoted_text}: expected a number up to 65535")
    return int(text) or DNS_PORT


def choose_query_address(listeners: Sequence[tuple[str, int]], port: int) -> tuple[str, int]:
    """Choose where to query a server that listens at these hosts and ports, preferring loopback.

    Interface names and socket paths are skipped. ``port`` is used if nothing else is left.
    """
    addrs = [(host, listen_port) for host, listen_port in listeners if is_ip_address(host)]
    for host, listen_port in addrs:
        if host in ("127.0.0.1", "0.0.0.0"):
            return "127.0.0.1", listen_port
    host, port = addrs[0] if addrs else ("127.0.0.1", listeners[0][1] if listeners else port)
    return "::1" if ip_address(host).is_unspecified else host, port
