"""Runs the operator's DNS command, and turns its failures into provider errors without secrets."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Collection, Iterable, Sequence

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX, bounded_message
from dnslb.net.system.subprocesses import (
    STDERR_BYTES_MAX,
    CapturedOutput,
    capture_command,
    without_secrets,
)
from dnslb.providers.common.redaction import Scrubber

CALL_S_MAX = 10.0
OUTPUT_BYTES_MAX = 4 << 20


class DnsCommand:
    """The command line of ``exec-command``.

    ``variables`` are the names of the environment variables to pass on, besides the minimal ones.
    ``secrets`` returns the current texts that must not appear in an error.
    """

    def __init__(
        self,
        command: str,
        variables: Collection[str] = (),
        secrets: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._words = shlex.split(command)
        self._variables = variables
        self._secrets = secrets

    def scrub(self, text: str, *, is_cut: bool = False) -> str:
        """Return ``text`` without secrets; see `Scrubber`."""
        return Scrubber(self._secrets())(text, is_cut=is_cut)

    async def run(self, arguments: Sequence[str]) -> CapturedOutput:
        """Run the command with ``arguments``. Cancelling the call kills its process group.

        Raises `ProviderRefusal` if the command was not started.
        """
        for argument in arguments:
            if argument.startswith("-"):
                raise ProviderRefusal(
                    f"exec-command was not run, because it could take {argument!r} for an option"
                )
        if unset := [name for name in self._variables if name not in os.environ]:
            raise ProviderRefusal(
                f"exec-environment lists {', '.join(unset)}, which dnslb's environment lacks"
            )
        environment = without_secrets(os.environ) | {n: os.environ[n] for n in self._variables}
        try:
            return await capture_command(
                [*self._words, *arguments], CALL_S_MAX, OUTPUT_BYTES_MAX, environment
            )
        except OSError as error:
            raise ProviderRefusal(
                self.scrub(f"cannot run exec-command {self._words[0]}: {error.strerror or error}")
            ) from error

    def failure(self, kind: type[ProviderError], call: str, ended: CapturedOutput) -> ProviderError:
        """Return the error for a ``call`` that did not exit with 0, with its last error output."""
        if len(ended.stdout) > OUTPUT_BYTES_MAX:
            how = f"printed more than {OUTPUT_BYTES_MAX >> 20} MiB"
        elif ended.code is None:
            how = f"did not finish within {CALL_S_MAX:g} s"
        elif ended.code < 0:
            how = f"was killed by signal {-ended.code}"
        else:
            how = f"exited with {ended.code}"
        # Scrub first: shortening the text could leave a part of a secret unrecognized.
        is_cut = len(ended.stderr) == STDERR_BYTES_MAX
        text = self.scrub(ended.stderr.decode(errors="replace"), is_cut=is_cut)
        tail = bounded_message(text.rstrip()[-MESSAGE_LENGTH_MAX:])
        return kind(f"exec-command '{call}' {how}{tail and f': {tail}'}")
