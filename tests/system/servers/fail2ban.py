"""Judges a server's log with fail2ban's stock filters and limits.

fail2ban's own tools read the log and the jail's settings. Unlike its daemon, they need no root and
no firewall, and have seen every line when they exit.
"""

import ast
import subprocess
import tempfile
from collections import Counter
from pathlib import Path

from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program

STOCK_CONFIG_DIR = Path("/etc/fail2ban")


class Jail:
    """The stock jail ``name``, such as ``apache-auth``, watching the file ``log``.

    The whole log counts as one ``findtime``, which is ten minutes. ``mode`` selects a stricter
    variant of a filter that has several.
    """

    def __init__(self, name: str, log: Path, mode: str = "normal") -> None:
        self._matcher = require_program("fail2ban-regex")
        self._filter = f"{name}[mode={mode}]"
        self._log = log
        self.strikes_max = _read_maxretry(name)
        """The number of strikes at which the jail bans a client."""

    def strikes(self) -> int:
        """Return how many lines the jail counts against the client that has the most."""
        options = ("--config", str(STOCK_CONFIG_DIR), "--usedns=no", "--out=ip")
        clients = _run(self._matcher, *options, str(self._log), self._filter).split()
        return max(Counter(clients).values(), default=0)

    def has_banned(self) -> bool:
        return self.strikes() >= self.strikes_max


def _read_maxretry(jail: str) -> int:
    """Return a jail's limit from the package's own files, without this machine's overrides."""
    with tempfile.TemporaryDirectory(prefix="dnslb-fail2ban-") as name:
        directory = Path(name)
        for pattern in ("*.conf", "filter.d", "action.d"):
            for path in STOCK_CONFIG_DIR.glob(pattern):
                (directory / path.name).symlink_to(path)
        settings = f"[{jail}]\nenabled = true\nbackend = polling\nlogpath = /dev/null\n"
        (directory / "jail.local").write_text(settings)
        dump = _run(require_program("fail2ban-client"), "-c", name, "-d")
    commands = (ast.literal_eval(line) for line in dump.splitlines())
    return next(int(command[3]) for command in commands if command[1:3] == [jail, "maxretry"])


def _run(*command: str) -> str:
    result = subprocess.run(
        command, capture_output=True, text=True, timeout=WAIT_TIMEOUT_S, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout
