"""Limits the time of credential plugins, which the `kubernetes` package would wait for forever."""

import atexit
import os
import signal
import subprocess
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

PLUGIN_TIMEOUT_S = 15.0
_KILL_WAIT_S_MAX = 2.0
_running_pgids: set[int] = set()
"""The process groups of the plugins that are running."""


class _PluginProcess(subprocess.Popen[Any]):
    """A plugin process, which is killed together with its children after `PLUGIN_TIMEOUT_S`."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        options["start_new_session"] = True
        super().__init__(*arguments, **options)

    def communicate(self, *_: Any, **__: Any) -> tuple[Any, Any]:
        """Return the plugin's output. The package passes no input and no timeout."""
        _running_pgids.add(self.pid)
        try:
            return super().communicate(timeout=PLUGIN_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            _kill_process_group(self.pid)
            with suppress(subprocess.TimeoutExpired):
                super().communicate(timeout=_KILL_WAIT_S_MAX)
            # Drop the original error, which quotes the plugin's arguments.
            raise TimeoutError(f"exec: process timed out after {PLUGIN_TIMEOUT_S:g} s") from None
        finally:
            _running_pgids.discard(self.pid)


SUBPROCESS_MODULE_WITH_TIMEOUT = SimpleNamespace(**vars(subprocess) | {"Popen": _PluginProcess})
"""A replacement for the `subprocess` module, for the package's modules that run plugins."""


def _kill_process_group(pgid: int) -> None:
    # A plugin that has just exited, or that runs as another user, cannot be killed.
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(pgid, signal.SIGKILL)


@atexit.register
def _kill_running_plugins() -> None:
    for pgid in _running_pgids.copy():
        _kill_process_group(pgid)
