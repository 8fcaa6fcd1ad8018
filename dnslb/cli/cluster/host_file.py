"""The format of a host file (``fra-1.dnslb``), which bundles a host's configuration and private
keys.
"""

import hashlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Literal

import msgspec

from dnslb.config.syntax.errors import read_error_text
from dnslb.config.syntax.value_parsing import is_world_readable
from dnslb.errors import DnslbError, LocalError
from dnslb.net.system.file_io_timeouts import read_file

FORMAT_VERSION = 1
FILE_BYTES_MAX = 16 << 20
SETTINGS = "dnslb.toml"
HOST_SETTINGS = "host.toml"
SECRETS = "secrets"
AGENT_ENV = "agent.env"
AGENT = "agent"
_KEY_FILE_RE = re.compile(rf"({SECRETS}|{AGENT})/[A-Za-z0-9_][A-Za-z0-9._-]*")
_RESERVED_NAMES = (SECRETS, AGENT, AGENT_ENV, "state")


def is_key_file(name: str) -> bool:
    """Return whether ``name`` is a valid path for a secret or certificate in a host file."""
    return _KEY_FILE_RE.fullmatch(name) is not None


def is_config_file(name: str) -> bool:
    """Return whether ``name`` is a valid path for a configuration file in a host file."""
    parts = name.split("/")
    is_below_directory = not {"", ".", ".."}.intersection(parts)
    return is_below_directory and name.isprintable() and parts[0] not in _RESERVED_NAMES


class HostFile(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that one host needs to join a cluster. Later releases may add fields."""

    format: int = FORMAT_VERSION
    id: str
    role: Literal["member", "agent"]
    address: str
    """A member's host:port, or an agent's host ("" if unknown)."""
    made_wall: float
    """When the file was created, as Unix time."""
    ends_wall: float
    """When the host's certificate expires, as Unix time."""
    files: Mapping[str, bytes]
    """The contents of the files to install, by path relative to /etc/dnslb."""
    former_addresses: tuple[str, ...] = ()
    """The member's previous addresses, recorded by ``dnslb cluster move``."""


class _ChecksummedContent(msgspec.Struct):
    """An encoded `HostFile` with its SHA-256 digest, which detects corruption."""

    content: msgspec.Raw
    digest: str


def encode(host_file: HostFile) -> bytes:
    content = msgspec.json.encode(host_file, order="deterministic")
    envelope = msgspec.json.encode(_ChecksummedContent(msgspec.Raw(content), _digest(content)))
    return envelope + b"\n"


def read(path: Path) -> HostFile:
    """Read and verify a host file.

    Raises `DnslbError` if it is corrupt, from an incompatible release, or world-readable.
    """
    try:
        data = read_file(path, FILE_BYTES_MAX)
    except OSError as error:
        raise LocalError(read_error_text(path, error.strerror)) from error
    try:
        envelope = msgspec.json.decode(data, type=_ChecksummedContent)
    except (msgspec.MsgspecError, ValueError) as error:
        raise DnslbError(
            f"{path} is not a host file, or is truncated; use a complete copy of the file "
            "ID.dnslb that dnslb cluster created for this host"
        ) from error
    content = bytes(envelope.content)
    if _digest(content) != envelope.digest:
        raise DnslbError(f"{path} is corrupt: copy it again")
    try:
        host_file = msgspec.json.decode(content, type=HostFile)
    except (msgspec.MsgspecError, ValueError) as error:
        raise DnslbError(
            f"{path} was created by an incompatible release of dnslb: {error}"
        ) from error
    if host_file.format != FORMAT_VERSION or not all(
        is_key_file(name) or is_config_file(name) or name == AGENT_ENV for name in host_file.files
    ):
        raise DnslbError(
            f"{path} was created by an incompatible release of dnslb: install the same dnslb "
            "version here as on the machine that created the file"
        )
    if is_world_readable(path):
        raise DnslbError(
            f"{path} contains private keys and is world-readable: run chmod 600 {path}, and "
            "try again"
        )
    return host_file


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
