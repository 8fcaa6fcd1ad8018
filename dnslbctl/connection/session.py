"""One invocation of ``dnslbctl``: its arguments, its connection to the daemon, and its output."""

import os
import stat
import sys
import time
from collections.abc import Callable, Iterable, Sequence

from dnslb.api.codec import encode
from dnslbctl import cli
from dnslbctl.client import (
    MEMBERS_MAX,
    Client,
    Deadline,
    RemoteClient,
    Reply,
    find_leader,
    find_members,
    split_address,
)
from dnslbctl.connection.startup_wait import query_when_started
from dnslbctl.text import output, streams
from dnslbctl.text.local_time import read_local, to_local
from dnslbctl.text.output import Terminal
from dnslbctl.usage.raft_usage import MULTI_PREFIX
lazy from dnslbctl.connection import socket_discovery as sockets
lazy from dnslbctl.tls import Credentials

READ_TIMEOUT_S = 10.0
COMMAND_TIMEOUT_S = 30.0
CLUSTER_RELOAD_TIMEOUT_S = 180.0
"""Longer than the leader waits for a member to parse its files."""


class CommandSession:
    """The context of one command: its arguments, its client for the daemon, and its output.

    With `should_warn`, a world-readable private key or a skipped dead socket causes a warning.
    """

    def __init__(self, invocation: cli.Invocation, *, should_warn: bool = True) -> None:
        self.call = invocation
        self._should_warn = should_warn
        self.json = invocation.has("--json")
        self.stale_data_warning = ""
        """Why the last response may be out of date, or ""."""
        self.missing_data_warning = ""
        """What may be missing from the last response and why, or ""."""
        self._client: Client | None = None
        self._found_sockets: list[str] = []
        """The sockets of the installation that a search has found; empty without a search."""
        self._timeout_start_mono = time.monotonic()
        """The monotonic time from which --timeout counts; a confirmation prompt resets it."""

    @property
    def elapsed_s(self) -> float:
        """The seconds of --timeout that have been used."""
        return time.monotonic() - self._timeout_start_mono

    def restart_timeout(self) -> None:
        """Count --timeout from now, so that time spent at a prompt is not included."""
        self._timeout_start_mono = time.monotonic()

    def new_session(self) -> CommandSession:
        """Return a new session for the same command line, which locates the daemon again.

        It stays within the installation that this session has found.
        """
        session = CommandSession(self.call, should_warn=False)
        session._found_sockets = self._found_sockets
        return session

    @property
    def terminal(self) -> Terminal:
        """The output's current capabilities, detected each time because windows can be resized."""
        width = streams.terminal_width(sys.stdout)
        return output.Terminal.detect(os.environ, width=width, encoding=sys.stdout.encoding)

    @property
    def should_fold(self) -> bool:
        """Whether similar lines are folded into one, which happens only on a terminal."""
        return self.terminal.width is not None and not (self.json or self.call.has("--expand"))

    def display_time(self, timestamp: str) -> str:
        """Return a timestamp in the time zone of the output; see `output.clock`."""
        return to_local(timestamp) if self.call.has("--local") else timestamp

    def time_option(self, name: str) -> str | None:
        """Return a TIME option as the daemon should get it, or None if it was not given."""
        text = self.call.options.get(name)
        if text is None or not self.call.has("--local"):
            return text
        try:
            return read_local(text, time.time())
        except ValueError as error:
            message = f"{name}: invalid time {text[:40]!r} ({error})"
            raise cli.UsageError(message, self.call.command) from error

    def client(self) -> Client:
        """Return the client for the selected daemon, locating it on first use.

        Raises `Failed` or `UsageError`.
        """
        if self._client is None:
            self._client = self._find_daemon()
        return self._client

    def command_client(self) -> Client:
        """Return the client to use for commands that change state.

        For such commands, --timeout limits how long the daemon may work, and the client waits that
        long plus its own timeout. The client's timeout is capped here, so that the total is not
        twice --timeout.
        """
        client = self.client()
        client.timeout_s = min(client.timeout_s, READ_TIMEOUT_S)
        return client

    def retry_client(self) -> Client:
        """Return a new client for a command's retry, which stays within the same installation."""
        return self.new_session().command_client()

    def console_clients(self) -> Sequence[Client]:
        """Return the clients for the console: a reachable one first, then the fallbacks.

        Any member will do, leader or not, because all show the same state. A member that the
        operator selected with --address has no fallback.
        """
        if self._is_remote():
            return find_members(*self._remote_settings())
        client = self.client()
        client.probe()
        return [client]

    def _is_remote(self) -> bool:
        return any(option in self.call.options for option in cli.REMOTE_OPTIONS)

    def _find_daemon(self) -> Client:
        if self._is_remote():
            members, timeout_s, credentials = self._remote_settings()
            if "--address" in self.call.options:
                return RemoteClient(members[0], timeout_s, credentials)
            return find_leader(members, timeout_s, credentials)
        if path := self.call.options.get("--socket") or os.environ.get("DNSLB_SOCKET"):
            return Client(path, self._timeout_s)

        if self._found_sockets:
            return sockets.choose_instance(self._found_sockets, self._timeout_s)
        if self.call.command == "reload" and not self.call.has("--all"):
            self._found_sockets = [sockets.find_process(os.environ, self._timeout_s).path]
        else:
            self._found_sockets = sockets.find_installation(os.environ, self._timeout_s)
        path = self._found_sockets[0]
        if self._should_warn and (
            note := sockets.describe_choice(os.environ, path, self._timeout_s)
        ):
            sys.stderr.write(f"dnslbctl: {output.sanitize(note)}\n")
        return Client(path, self._timeout_s)

    @property
    def _timeout_s(self) -> float:
        return self.call.get_seconds("--timeout", READ_TIMEOUT_S)

    def _remote_settings(self) -> tuple[list[str], float, Credentials | None]:
        """Return the addresses from --address or --leader, the timeout and the TLS credentials.

        Raises `Failed` or `UsageError`.
        """
        options = self.call.options
        option = "--address" if "--address" in options else "--leader"
        try:
            members = [options[option]] if option == "--address" else parse_members(options[option])
            split_address(members[0])
        except ValueError as error:
            raise cli.UsageError(f"{option}: {error}", self.call.command) from error
        credentials = None
        if "--ca" in options:
            credentials = Credentials(options["--ca"], options["--crt"], key := options["--key"])
            if self._should_warn and os.stat(key).st_mode & stat.S_IROTH:
                warning = f"{key} is world-readable; fix it with chmod o-r"
                sys.stderr.write(f"dnslbctl: --key: {output.sanitize(warning)}\n")
        return members, self._timeout_s, credentials

    def get(self, target: str) -> Reply:
        """Send a GET request, and warn on standard error if the response is stale or partial."""
        client = self.client()
        reply = query_when_started(client, lambda: client.get(target), Deadline(client.timeout_s))
        reply.at = self.display_time(reply.at)
        self.stale_data_warning = reply.stale and f"this data may be out of date: {reply.stale}"
        self.missing_data_warning = reply.missing
        for warning in (self.stale_data_warning, self.missing_data_warning):
            if warning and not self.call.has("--watch"):
                sys.stderr.write(f"{output.sanitize(warning)}\n")
        return reply

    def print_note(self, message: str) -> None:
        """Print a remark about the text output to standard error; with --json, print nothing."""
        if not self.json:
            sys.stderr.write(f"dnslbctl: {output.sanitize(message)}\n")

    def print_result(self, value: object, render_lines: Callable[[], Iterable[str]]) -> None:
        """Print `value` as JSON if --json was given, otherwise the result of `render_lines`."""
        if self.json:
            streams.write_bytes(encode(value) + b"\n")
        else:
            streams.print_lines(render_lines())


def parse_members(text: str) -> list[str]:
    """Return the unique addresses in `multi:///A,B,C`, raising ValueError if it is malformed."""
    addresses = [part.strip() for part in text.removeprefix(MULTI_PREFIX).split(",")]
    if not text.startswith(MULTI_PREFIX) or not all(addresses) or len(addresses) > MEMBERS_MAX:
        raise ValueError(
            f"invalid value {text[:80]!r}; expected {MULTI_PREFIX}A,B,C with one address per member"
        )
    for address in addresses:
        split_address(address)
    return list(dict.fromkeys(addresses))
