"""The demo's sandbox: web servers that can fail, the zone file, and the terminal output."""

import contextlib
import shutil
import sys
import textwrap
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

import trio

from dnslb.api.text import plural
from dnslb.net.listeners import LOOPBACK_IP, open_tcp_listeners

NAME = "www.demo.test"
ZONE = "demo.test"
AGENT_NAMES = ("frankfurt", "virginia", "osaka")
AGENT_NUMBER_ENV_VAR = "DEMO_AGENT"
"""The environment variable that holds an agent's number, which its checks send as a header.

It is a number rather than the agent's name, because every value read from ``env:`` is redacted
wherever it appears in the logs.
"""
ADDRESS_BY_SERVER = {f"web{number}": f"192.0.2.{number}" for number in range(1, 5)}

_ZONE_TEXT = """\
; a zone file like any other: dnslb changes the addresses of www and the serial, nothing else
$TTL 300
@       IN SOA  ns.demo.test. hostmaster.demo.test. ( 1 3600 600 86400 300 )
        IN NS   ns
ns      IN A    192.0.2.53
mail    IN A    192.0.2.25   ; not ours, so it keeps even its spaces
"""
_HTTP_OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


@dataclass
class DemoWebServer:
    """A web server on loopback, published under an address from the documentation range."""

    name: str
    address: str
    port: int
    blocked_agents: set[int] = field(default_factory=set)
    """The numbers of the agents with a simulated network failure.

    The server drops their connections.
    """
    _cancel_scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    async def start(self, nursery: trio.Nursery) -> None:
        listeners = await open_tcp_listeners(self.port, LOOPBACK_IP)
        self._cancel_scope = trio.CancelScope()
        nursery.start_soon(self._serve, listeners, self._cancel_scope)

    def crash(self) -> None:
        """Stop listening, so that connections are refused as after a crash."""
        self._cancel_scope.cancel()

    async def _serve(self, listeners: list[trio.SocketListener], scope: trio.CancelScope) -> None:
        with scope:
            await trio.serve_listeners(self._handle_request, listeners)

    async def _handle_request(self, stream: trio.SocketStream) -> None:
        async with stream:
            with contextlib.suppress(trio.BrokenResourceError):
                # One read is enough, because a health check's request is short.
                request = await stream.receive_some()
                if not any(b"X-Agent: %d\r" % agent in request for agent in self.blocked_agents):
                    await stream.send_all(_HTTP_OK_RESPONSE)


@dataclass(frozen=True, slots=True)
class DemoFiles:
    """The paths of the demo's files in its temporary directory."""

    directory: Path

    @property
    def zone(self) -> Path:
        return self.directory / "zones" / f"{ZONE}.zone"

    def write_zone(self) -> None:
        self.zone.parent.mkdir()
        self.zone.write_text(_ZONE_TEXT)


def loadbalancer_toml(servers: Sequence[DemoWebServer], max_withdraw: str) -> str:
    """Return the TOML tables that configure the demo's servers and its load balancer."""
    server_lines = "".join(
        f'{server.name} = [{{ monitor = "http://{LOOPBACK_IP}:{server.port}", '
        f'address = "{server.address}" }}]\n'
        for server in servers
    )
    return (
        f"[servers.web]\n{server_lines}\n"
        f'[lb."{NAME}"]\nendpoints = ["web"]\nttl = 30\ninterval = 0.5\nup-after = 0\n'
        f'headers = {{ X-Agent = "env:{AGENT_NUMBER_ENV_VAR}" }}\n'
        f'max-withdraw = "{max_withdraw}"   # more needs approval\n'
    )


_WIDTH_MAX = 96
_BOLD = "1"
_DIM = "2"
_RED = "38;5;166"
_GREEN = "38;5;36"
_YELLOW = "38;5;178"
_BLUE = "38;5;33"


class DemoOutput:
    """The demo's output: coloured on a terminal, plain in a pipe.

    ``get_elapsed_s`` returns the seconds since the demo started.
    """

    def __init__(self, get_elapsed_s: Callable[[], float], is_plain: bool, stream: TextIO) -> None:
        self._get_elapsed_s = get_elapsed_s
        self._stream = stream
        self._is_plain = is_plain
        use_unicode = not is_plain and (stream.encoding or "").lower().startswith("utf")
        self._action_mark, self._result_mark = ("▶", "→") if use_unicode else (">", "->")
        width = min(shutil.get_terminal_size().columns, _WIDTH_MAX)
        self._width = sys.maxsize if is_plain else max(40, width)  # plain output is not wrapped

    def _color(self, text: str, colour: str) -> str:
        return text if self._is_plain else f"\033[{colour}m{text}\033[0m"

    def _print(self, text: str = "") -> None:
        print(text, file=self._stream, flush=True)

    def _print_timed(self, text: str, colour: str, symbol: str = " ") -> None:
        prefix = f"{self._get_elapsed_s():6.1f} s  {symbol} "
        text_width = self._width - len(prefix)
        for i, line in enumerate(textwrap.wrap(text, text_width) or [""]):
            line_prefix = prefix if i == 0 else " " * len(prefix)
            self._print(self._color(line_prefix, _DIM) + self._color(line, colour))

    def print_intro(self, addresses: Sequence[str], hint: str, config: Path, zone: Path) -> None:
        """Print the introduction, with the dnslbctl command for the addresses in ``addresses``."""
        self._print(self._color("dnslb demo", _BOLD) + " · three real daemons, all on this machine")
        self._print("To watch it in the console, run in another terminal:")
        command = f"{_program_command('dnslbctl')} --leader multi:///{','.join(addresses)}"
        self._print(self._color(f"  {command}", _BLUE))
        self._print("To watch it in a browser, run this, and open the address that it prints:")
        self._print(self._color(f"  {command} web", _BLUE))
        self._print(hint)
        self._print()
        self._print("The daemons check the servers web1 to web4; the leader writes the zone file.")
        self._print(self._color(f"configuration  {config}", _DIM))
        self._print(self._color(f"zone file      {zone}", _DIM))
        self._print(self._color("Press Ctrl-C to stop and clean up.", _DIM))

    def print_step(self, title: str) -> None:
        """Print the heading of a scenario step."""
        self._print()
        self._print_timed(title, _BOLD, self._action_mark)

    def print_log_event(self, member_name: str, event_kind: str, message: str) -> None:
        """Print a log message from a member."""
        colour = {"held": _YELLOW, "applied": _BLUE}.get(event_kind, _DIM)
        self._print_timed(f"[{member_name}] {message}", colour)

    def print_result(self, *messages: str) -> None:
        """Print the result of a scenario step or of an operator's command."""
        for message in messages:
            self._print_timed(message, _BLUE)

    def print_zone_addresses(self, addresses: tuple[str, ...], delay_s: float | None) -> None:
        """Print the addresses now in the zone file, and how long the change took."""
        text = "  ".join(addresses) or "nothing"
        suffix = f"   ({delay_s:.1f} s after the event)" if delay_s is not None else ""
        colour = _GREEN if addresses else _RED
        self._print_timed(f"zone file: {NAME} A  {text}{suffix}", colour, self._result_mark)

    def print_summary(self, write_count: int) -> None:
        self._print()
        self._print(f"Demo finished: {plural(write_count, 'write')} to the zone file.")
        self._print("To try it with your own zone, see docs/getting-started.md")


def _program_command(program: str) -> str:
    """Return the command that runs ``program``: its name if it is on PATH, else its path next to
    dnslb.
    """
    return program if shutil.which(program) else sys.argv[0].removesuffix("dnslb") + program
