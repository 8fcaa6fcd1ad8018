"""Parsing of exec checks, which run a command: ``exec://ADDRESS[:PORT]/PROGRAM ARGUMENTS``."""

import re
import shlex

from dnslb.errors import InvalidValue
from dnslb.model.sanitize_text import without_arguments

EXEC = "exec"
EXIT_OK = 0
EXIT_WARNING = 1
EXIT_CRITICAL = 2
EXIT_UNKNOWN = 3
"""The exit codes of Nagios plugins."""
NOT_RUN_BY_AGENTS_TEXT = "remote agents do not run exec checks; only dnslb itself does"
COMMAND_LENGTH_MAX = 1024
EXEC_URL_EXAMPLE = (
    "exec://192.0.2.1:25/usr/lib/nagios/plugins/check_smtp -H {host} -p {port} (the port is "
    "optional)"
)
_URL = re.compile(r"exec://(\[[^\]]*\]|[^/:?\s\[\]]+)(?::(\d{1,5}))?(/.+)")


def split_exec_url(url: str) -> tuple[str, int, str]:
    """Return the host, port (0 if omitted) and command of an exec URL, or raise `InvalidValue`."""
    if (match := _URL.fullmatch(url)) is None:
        raise InvalidValue(
            f"{without_arguments(url)[:80]!r} is not a valid exec check: "
            f"expected {EXEC_URL_EXAMPLE}"
        )
    return match[1].removeprefix("[").removesuffix("]"), int(match[2] or 0), match[3]


def command_argv(command: str, host: str, port: int) -> tuple[str, ...]:
    """Split ``command`` into an argument vector and substitute ``{host}`` and ``{port}``.

    No shell is involved. Raises `InvalidValue`.
    """
    if len(command) > COMMAND_LENGTH_MAX or not command.isprintable():
        raise InvalidValue(
            f"the command must be at most {COMMAND_LENGTH_MAX} characters long, all of them "
            "printable"
        )
    if "{port}" in command and not port:
        raise InvalidValue(
            f"the command uses {{port}}, but the endpoint has no port: expected {EXEC_URL_EXAMPLE}"
        )
    try:
        arguments = shlex.split(command)
    except ValueError as error:
        raise InvalidValue(
            f"cannot parse the command {without_arguments(command)!r}: {error}"
        ) from error
    return tuple(
        argument.replace("{host}", host).replace("{port}", str(port)) for argument in arguments
    )
