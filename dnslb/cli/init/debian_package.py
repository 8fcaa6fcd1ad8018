"""Adapts ``dnslb init`` to the Debian package's configuration, secrets directory and service."""

import os
from collections.abc import Iterable
from pathlib import Path

from dnslb.cli.cluster.host_config import ETC
from dnslb.cli.cluster.systemd_and_address_checks import SystemdService
from dnslb.cli.init.name_servers.named_conf import SESSION_KEY_PATH
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import LocalError
from dnslb.net.system.path_checks import exists

VOLATILE_DIR = "/run"


def is_service_config(path: Path) -> bool:
    """Return whether ``path`` is the configuration file of an installed dnslb service."""
    return path == Path(ETC, "dnslb.toml") and SystemdService("dnslb").exists


def check_zone_file_writable(zone_file: Path) -> None:
    """Raise `LocalError` unless the service's user can replace this zone file."""
    service = SystemdService("dnslb")
    if zone_file.parent.stat().st_uid != service.read_file_ownership().uid:
        raise LocalError(
            f"the dnslb service has no permission to replace {zone_file}. Allow a TSIG key to "
            "update the zone (docs/providers/bind.md), and run this again. Alternatively, "
            "move the file to a directory owned by the user dnslb, such as "
            "/var/lib/bind/dnslb, and let that user reload the zone "
            "(docs/providers/zone-files.md)"
        )


def copy_keys_and_update_paths(text: str, key_paths: Iterable[Path], secrets_dir: Path) -> str:
    """Copy the TSIG keys to ``secrets_dir``, and return the configuration ``text`` pointing at the
    copies.

    The service can read that directory, but not the name server's own files. Raises `LocalError` if
    a key is temporary or cannot be copied.
    """
    for src in key_paths:
        # In a chroot, named's session key is not under /run, so match its file name too.
        if src.is_relative_to(VOLATILE_DIR) or src.name == SESSION_KEY_PATH.name:
            raise LocalError(
                f"{src} is a session key, which changes whenever the name server restarts: "
                "create a permanent TSIG key (docs/providers/bind.md), and run this again"
            )
        copy_path = secrets_dir / src.name
        try:
            content = src.read_bytes()
            if exists(copy_path) and copy_path.read_bytes() != content:
                raise LocalError(f"{copy_path} already exists and differs from {src}: move it away")
            with open(os.open(copy_path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
                file.write(content)
        except OSError as error:
            raise LocalError(f"{src} cannot be copied to {copy_path}: {error.strerror}") from error
        text = text.replace(toml_value(str(src)), toml_value(str(copy_path)))
    return text


def start_command(path: Path | None) -> str:
    """Return the shell command that starts dnslb with the configuration at ``path``."""
    if path is not None and is_service_config(path):
        return "systemctl enable --now dnslb"
    return f"dnslb run --config {path or 'FILE'}"
