"""Explains the secrets that systemd passes as credentials, which are copies made at startup.

The service cannot read the originals, so it cannot tell whether one has changed.
"""

import os
from pathlib import Path

SECRETS_DIR = Path("/etc/dnslb/secrets")
"""Where the supplied units take their credentials from."""
SERVICE_COPIES_DIR = Path("/run/credentials/dnslb.service")
_PACKAGE_PREFIX = "secrets_"
"""The prefix of each credential's name if the unit passes the whole of `SECRETS_DIR`."""
RESTART_COMMAND = "systemctl restart dnslb"
RESTART_NOTE = (
    "systemd copies secrets only at startup, so if you have added or changed one, run "
    f"{RESTART_COMMAND}"
)
RESTART_IF_CREDENTIAL = "restart dnslb only if systemd passes the file as a credential"
"""For the renewal of a file that dnslb otherwise rereads by itself."""


def has_credentials() -> bool:
    """Return whether systemd has passed credentials to this process."""
    return bool(os.environ.get("CREDENTIALS_DIRECTORY"))


def is_credential(path: str | Path) -> bool:
    """Return whether this process gets the file at ``path`` from systemd, if at all."""
    directories = (SECRETS_DIR, Path(os.environ.get("CREDENTIALS_DIRECTORY", "")))
    return has_credentials() and Path(path).parent in directories


def with_restart_note(rejection: str) -> str:
    """Add `RESTART_NOTE` to a message about a rejected secret, if it can apply."""
    return f"{rejection}; {RESTART_NOTE}" if has_credentials() else rejection


def changed_secrets() -> list[Path]:
    """Return the files in `SECRETS_DIR` that differ from the running service's copies.

    Only root can compare them; for other users, the result is empty.
    """
    changed_paths = []
    try:
        copies = sorted(SERVICE_COPIES_DIR.iterdir())
    except FileNotFoundError, PermissionError:
        return []
    for copy in copies:
        original = SECRETS_DIR / copy.name.removeprefix(_PACKAGE_PREFIX)
        are_readable = all(os.path.isfile(p) and os.access(p, os.R_OK) for p in (copy, original))
        if are_readable and original.read_bytes() != copy.read_bytes():
            changed_paths.append(original)
    return changed_paths
