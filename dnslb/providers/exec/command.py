"""Runs the operator's DNS command, and turns its failures into provider errors without secrets."""

import os
import shlex
from collections.abc import Callable, Collection, Iterable, Sequence

import trio

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.redaction import Scrubber
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX, sanitize_message
from dnslb.net.system.programs import not_executable_reason
from dnslb.net.system.subprocesses import (
    STDERR_BYTES_MAX,
    CapturedOutput,
    capture_command,
    safe_environment,
)

CALL_S_MAX = 10.0
OUTPUT_BYTES_MAX = 4 << 20


class DnsCommand:
    """The command line of ``exec-command``.

    ``env_variables`` are the names of the environment variables to pass on, besides the minimal
    ones. ``get_secrets`` returns the current texts that must not appear in an error.
    """

    def __init__(
        self,
        command: str,
        env_variables: Collection[str] = (),
        get_secrets: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._argv = shlex.split(command)
        self._env_variables = env_variables
        self._get_secrets = get_secrets

    def scrub(self, text: str, *, is_cut: bool = False) -> str:
        """Return ``text`` without secrets; see `Scrubber`."""
        return Scrubber(self._get_secrets())(text, is_cut=is_cut)

    async def run(self, arguments: Sequence[str]) -> CapturedOutput:
        """Run the command with ``arguments``. Cancelling the call kills its process group.

        A ``set`` has finished once it exits with 0, even if its children keep its output open.
        Raises `ProviderRefusal` if the command was not started.
        """
        for argument in arguments:
            if argument.startswith("-"):
                raise ProviderRefusal(
                    f"exec-command was not run, because it could take {argument!r} for an option"
                )
        if unset_names := [name for name in self._env_variables if name not in os.environ]:
            raise ProviderRefusal(
                f"exec-environment lists {', '.join(unset_names)}, which dnslb's environment lacks"
            )
        environment = safe_environment(os.environ) | {n: os.environ[n] for n in self._env_variables}
        argv = [*self._argv, *arguments]
        is_set = "set" in arguments[:1]
        try:
            return await capture_command(
                argv, CALL_S_MAX, OUTPUT_BYTES_MAX, environment, needs_all_output=not is_set
            )
        except OSError as error:
            reason = await trio.to_thread.run_sync(
                not_executable_reason, argv[0], abandon_on_cancel=True
            )
            reason = reason or f"{argv[0]!r} cannot be run: {error.strerror or error}"
            raise ProviderRefusal(self.scrub(f"exec-command {reason}")) from error

    def failure(self, kind: type[ProviderError], call: str, ended: CapturedOutput) -> ProviderError:
        """Return the error for a ``call`` that did not succeed, with the end of its output."""
        if len(ended.stdout) > OUTPUT_BYTES_MAX:
            outcome = f"printed more than {OUTPUT_BYTES_MAX >> 20} MiB"
        elif ended.is_output_left_open:
            outcome = (
                f"exited with 0, but a child process kept its output open for {CALL_S_MAX:g} s"
            )
        elif ended.exit_code is None:
            outcome = f"did not finish within {CALL_S_MAX:g} s"
        elif ended.exit_code < 0:
            outcome = f"was killed by signal {-ended.exit_code}"
        else:
            outcome = f"exited with {ended.exit_code}"
        return kind(f"exec-command '{call}' {outcome}{self.quote_output(ended)}")

    def quote_output(self, output: CapturedOutput) -> str:
        """Return ": " and the end of both output streams, without secrets; "" if they are empty."""
        # Output that was cut off at the limit may end in the middle of a secret.
        stdout = b"" if len(output.stdout) > OUTPUT_BYTES_MAX else output.stdout[-STDERR_BYTES_MAX:]
        texts = (self._decode_and_scrub(output.stderr), self._decode_and_scrub(stdout))
        tails = [sanitize_message(text.rstrip()[-MESSAGE_LENGTH_MAX:]) for text in texts]
        return f": {'; '.join(filter(None, tails))}" if any(tails) else ""

    def _decode_and_scrub(self, tail: bytes) -> str:
        # Scrub before shortening, which could leave a part of a secret unrecognized.
        return self.scrub(tail.decode(errors="replace"), is_cut=len(tail) == STDERR_BYTES_MAX)
