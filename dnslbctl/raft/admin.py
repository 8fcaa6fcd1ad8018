"""The `raftadmin` program, a drop-in replacement for Jille/raftadmin in existing scripts.

Like that program, it waits until the port is open, logs each call and response to standard error,
and exits with 0 even if the cluster refuses the command, because the response contains the error.
It exits with 1 if there is no response, and with 2 on an unknown option. Unlike that program, it
also prints the result to standard output, in the format of `dnslbctl raft`.
"""

import errno
import math
import os
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any

from dnslbctl import cli
from dnslbctl.client import (
    CHECK_MEMBERS,
    IS_IT_RUNNING,
    Client,
    Deadline,
    Denied,
    Elsewhere,
    Failed,
    NoLeader,
    Refused,
    Unreached,
)
from dnslbctl.connection.session import COMMAND_TIMEOUT_S, CommandSession
from dnslbctl.text import output, streams
from dnslbctl.usage.raft_usage import (
    COMMANDS,
    MULTI_PREFIX,
    RAFTADMIN_PREFIX,
    RaftUsageError,
    command_list_lines,
    parse_raft_command,
)

RETRY_DELAY_S = 0.5
_NO_LIMIT_TEXT = "indefinitely (set -timeout to limit the wait)"
_VALUE_FLAGS = ("ca", "crt", "health_check_service", "key", "timeout")
_BOOLEAN_FLAGS = ("async", "json", "leader", "yes")
# The boolean values that Go's flag package accepts.
_TRUE_VALUES = ("1", "t", "T", "true", "TRUE", "True")
_FALSE_VALUES = ("0", "f", "F", "false", "FALSE", "False")
ASYNC_COMMANDS = frozenset(
    (
        *("add_nonvoter", "add_voter", "apply_log", "barrier", "demote_voter"),
        *("leadership_transfer", "leadership_transfer_to_server", "remove_server"),
        *("shutdown", "snapshot", "verify_leader"),
    )
)
"""Commands that the Go raftadmin runs in two steps: get an operation token, then await it."""
_USAGE = """\
Usage: raftadmin [options] <host:port> <command> <args...>

Administer a dnslb Raft cluster. See also dnslbctl raft --help.

Options:
  -leader              send the command to the leader among multi:///HOST:PORT,HOST:PORT,...
  -ca FILE             CA certificate for verifying members
  -crt FILE            client certificate
  -key FILE            private key of the client certificate
  -timeout DURATION    limit the wait for a connection, and for the response
  -async               print an operation token instead of waiting for the result
  -json                print the result as JSON
  -yes, -health_check_service NAME
                       accepted for compatibility, and ignored

Commands:"""


class _HelpRequested(Exception):
    """The command line has `-h` or `-help` among its options."""


def run(argv: Sequence[str]) -> int:
    """Run `raftadmin` with the given arguments and return its exit code."""
    try:
        options, positionals = _parse_options([*argv])
        command, invocation = _parse_invocation(options, positionals)
    except _HelpRequested:
        commands = command_list_lines(RAFTADMIN_PREFIX)
        sys.stderr.write("\n".join([_USAGE, *commands, ""]))
        return 2
    except RaftUsageError as error:
        log(str(error))
        return 1
    except cli.UsageError as error:
        log(str(error))
        return 2
    try:
        _invoke_command(command, invocation)
    except cli.UsageError as error:
        log(str(error))
        return 1
    except Failed as error:
        log(f"rpc error: {error}")
        return 1
    return 0


def log(text: str) -> None:
    """Write a message to standard error in the format of Go's `log` package."""
    newline = "" if text.endswith("\n") else "\n"
    sys.stderr.write(f"{time.strftime('%Y/%m/%d %H:%M:%S')} {text}{newline}")
    sys.stderr.flush()


# ------------------------------------------------------------------------------ the command line


def _parse_options(argv: list[str]) -> tuple[dict[str, str], list[str]]:
    """Split the arguments into options and the rest, as Go's flag package does.

    Raises `cli.UsageError` for an unknown or malformed option, and `_HelpRequested`.
    """
    options: dict[str, str] = {}
    while argv and argv[0].startswith("-"):
        arg = argv.pop(0)
        if arg == "--":
            break
        option, separator, value = arg.removeprefix("-").removeprefix("-").partition("=")
        if option in ("h", "help"):
            raise _HelpRequested
        if option in _BOOLEAN_FLAGS:
            if separator and value not in (*_TRUE_VALUES, *_FALSE_VALUES):
                raise cli.UsageError(f"-{option}: expected true or false, not {value!r}")
            options.pop(option, None)
            if value not in _FALSE_VALUES:
                options[option] = ""
        elif option not in _VALUE_FLAGS:
            flag_list = ", ".join(f"-{name}" for name in sorted((*_VALUE_FLAGS, *_BOOLEAN_FLAGS)))
            raise cli.UsageError(f"unknown option {arg!r}; expected one of {flag_list}")
        elif separator or argv:
            options[option] = value if separator else argv.pop(0)
        else:
            raise cli.UsageError(f"-{option} requires a value")
    return options, argv


def _parse_invocation(flags: dict[str, str], positionals: list[str]) -> tuple[str, cli.Invocation]:
    """Translate a raftadmin command line to its command and the equivalent `dnslbctl` call."""
    target, *command_args = positionals or [""]
    if command_args:
        command_args[0] = canonical_command(command_args[0])
    command, arguments = parse_raft_command(command_args, RAFTADMIN_PREFIX)
    previous_index = dict(zip(COMMANDS[command], arguments, strict=True)).get("previous_index", "0")
    if not (previous_index.isascii() and previous_index.isdecimal()):
        raise RaftUsageError(f"previous_index: expected a whole number, not {previous_index!r}")
    # dnslb's members know the leader, so no gRPC health check service is needed to find it.
    omitted_flags = ("leader", "health_check_service")
    options = {f"--{name}": value for name, value in flags.items() if name not in omitted_flags}
    options["--yes"] = ""
    if target.startswith(MULTI_PREFIX):
        options["--leader"] = target
    elif "leader" in flags:
        options["--leader"] = MULTI_PREFIX + target
    else:
        options["--address"] = target
    invocation = cli.Invocation("raft", [command, *arguments], options)
    cli.check_options(invocation)
    return command, invocation


def to_pascal(word: str) -> str:
    """Convert `add_voter`, `add-voter`, `add.voter` or `addVoter` to `AddVoter`."""
    for separator in "-. ":
        word = word.replace(separator, "_")
    return "".join(part[:1].upper() + part[1:] for part in word.split("_"))


def canonical_command(command: str) -> str:
    """Return the canonical snake_case name of a command, or `command` itself if it is unknown."""
    return next((name for name in COMMANDS if to_pascal(name) == to_pascal(command)), command)


# --------------------------------------------------------------------------------------- the call


def _invoke_command(command: str, invocation: cli.Invocation) -> None:
    """Send the command, and log the call and the response as the Go raftadmin does.

    Raises `Failed` if there is no response, and `cli.UsageError` for a malformed address.
    """
    session, client = _connect(invocation)
    arguments = invocation.arguments[1:]
    request: dict[str, object] = {"command": command, "arguments": arguments}
    if invocation.has("--async"):
        request["async"] = True
    wait_s = invocation.get_seconds("--timeout", COMMAND_TIMEOUT_S)
    if session.json:
        # With -json, skip the log lines that imitate the Go raftadmin. It has no such option, so no
        # existing script expects them.
        session.print_result(client.post("/raft", request, wait_s=wait_s).value["values"], list)
        return
    fields = zip(COMMANDS[command], arguments, strict=True)
    request_text = to_protobuf_text([(name, _format_argument(name, text)) for name, text in fields])
    log(f"Invoking {to_pascal(command)}({request_text})")
    is_two_step = command in ASYNC_COMMANDS and not invocation.has("--async")
    if is_two_step:
        # The Go raftadmin starts an operation and then awaits it by token. It discards that token
        # before it exits, so no script can use it. So log both steps with a made-up token, but send
        # a single request; leadership then cannot change between the steps.
        token = to_protobuf_text([("operation_token", quote(os.urandom(20).hex()))])
        log(f"Response: {token}")
        log(f"Invoking Await({token})")
    try:
        reply = client.post("/raft", request, wait_s=wait_s).value
    except Denied, Elsewhere:
        raise
    except (Refused, NoLeader) as error:
        if not is_two_step:
            raise
        log(f"Response: {to_protobuf_text([('error', quote(str(error)))])}")
        return
    log(f"Response: {to_protobuf_text(_response_fields(command, reply['values']))}")
    if not streams.stdout_is_stderr():
        streams.print_lines(map(output.sanitize, reply["lines"]))


def _connect(invocation: cli.Invocation) -> tuple[CommandSession, Client]:
    """Wait until the member accepts connections or, given several, until one of them leads.

    Waits indefinitely unless `-timeout` is given.
    """
    deadline = Deadline(invocation.get_seconds("--timeout", math.inf))
    has_logged_wait = False
    while True:
        session = CommandSession(invocation, should_warn=False)
        try:
            client = session.client()
            client.probe()
        except (Unreached, NoLeader) as error:
            if deadline.left_s < RETRY_DELAY_S or not _is_transient(error):
                raise
            if not has_logged_wait:
                reason = str(error).removesuffix(IS_IT_RUNNING).removesuffix(CHECK_MEMBERS)
                limit_text = "until the timeout" if invocation.has("--timeout") else _NO_LIMIT_TEXT
                log("Waiting: " + reason.rstrip("; \n") + f"; retrying {limit_text}")
                has_logged_wait = True
            time.sleep(RETRY_DELAY_S)
        else:
            return session, client


def _is_transient(error: Failed) -> bool:
    """Return whether a connection error may go away once the member has started.

    A rejected certificate, for example, does not.
    """
    cause = error.__cause__
    return (
        cause is None
        or isinstance(cause, (ConnectionRefusedError, TimeoutError, socket.gaierror))
        or getattr(cause, "errno", None) in (errno.EHOSTUNREACH, errno.ENETUNREACH)
    )


# ------------------------------------------------------------------------- protobuf's text format


def to_protobuf_text(fields: Sequence[tuple[str, Any]], indent: str = "") -> str:
    """Render (name, value) pairs in protobuf text format, one field per line.

    A value is an already formatted scalar, or a list of pairs for a nested message. Empty values
    are omitted, as protobuf omits defaults such as the first value of an enum.
    """
    lines = []
    for name, value in fields:
        if isinstance(value, list):
            nested_text = to_protobuf_text(value, indent + "  ")
            lines.append(f"{indent}{name}:  {{\n{nested_text}{indent}}}\n")
        elif value:
            lines.append(f"{indent}{name}:  {value}\n")
    return "".join(lines)


def quote(text: str) -> str:
    if not text:
        return ""
    for char, escape in (("\\", "\\\\"), ('"', '\\"'), ("\n", "\\n"), ("\r", "\\r"), ("\t", "\\t")):
        text = text.replace(char, escape)
    return '"' + "".join(c if c.isprintable() else f"\\u{ord(c):04x}" for c in text) + '"'


def _format_argument(name: str, argument: str) -> str:
    return argument.lstrip("0") if name == "previous_index" else quote(argument)


def _response_fields(command: str, values: Mapping[str, Any]) -> list[tuple[str, Any]]:
    """Select the values of dnslb's response that the Go raftadmin's response also has."""
    if "operation_token" in values:
        return [("operation_token", quote(values["operation_token"]))]
    match command:
        case "leader":
            return [("address", quote(values["address"]))]
        case "last_contact":
            return [("unix_nano", values["unix_nano"])]
        case "state":
            return [("state", values["state"].replace("FOLLOWER", ""))]
        case "get_configuration":
            return [("servers", _server_fields(server)) for server in values["servers"]]
        case "stats":
            pairs = sorted((key, str(value)) for key, value in values.items())
            return [("stats", [("key", quote(key)), ("value", quote(v))]) for key, v in pairs]
        case _:
            return [("index", values.get("index"))]


def _server_fields(server: Mapping[str, str]) -> list[tuple[str, str]]:
    suffrage = "" if server["suffrage"] == "VOTER" else server["suffrage"]
    return [("suffrage", suffrage), *((key, quote(server[key])) for key in ("id", "address"))]
