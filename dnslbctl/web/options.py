"""Validates the command line of `dnslbctl web`. No I/O."""

import re
from dataclasses import dataclass
from ipaddress import ip_address

from dnslb.api.host_port import split_host_port
from dnslb.api.labels import InvalidLabel, parse_selector
from dnslbctl.cli import Invocation, UsageError, split_commas
from dnslbctl.web.public_names import Selection

DEFAULT_HOST = "127.0.0.1"
DEFAULT_PORT = 8081
_HOST_NAME_PATTERN = r"[a-z0-9_-]+(\.[a-z0-9_-]+)*"


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """The address at which the operators' page is served."""

    address: str
    port: int
    host_names: frozenset[str]
    """The names by which browsers may request the page, besides localhost and IP addresses."""


@dataclass(frozen=True, slots=True)
class PublicOptions:
    """The content of the public page, and the file that it is written to."""

    selection: Selection
    path: str


def parse_options(call: Invocation) -> ServerOptions | PublicOptions:
    """Return the options of one of the two pages, or raise `UsageError`."""
    if call.has("--json"):
        raise _usage_error("web has no JSON output; use dnslbctl names --json")
    return _public_options(call) if call.has("--public") else _server_options(call)


def _usage_error(message: str) -> UsageError:
    return UsageError(message, "web")


def _public_options(call: Invocation) -> PublicOptions:
    for option in ("--listen", "--host"):
        if call.has(option):
            raise _usage_error(f"--public only writes a file, so it does not take {option}")
    if not (call.arguments or call.has("--label")):
        raise _usage_error("--public requires the names to show, or --label, such as public=yes")
    if call.arguments and call.has("--label"):
        raise _usage_error("--public takes either names or --label, but not both")
    if not all(map(str.strip, call.arguments)):
        raise _usage_error("web: a NAME argument is empty")
    if not call.has("--to"):
        raise _usage_error("--public requires --to, such as --to /var/www/status/index.html")
    try:
        labels = parse_selector(call.options["--label"]) if call.has("--label") else {}
    except InvalidLabel as error:
        raise _usage_error(f"--label: {error}") from error
    names = frozenset(name.casefold().removesuffix(".") for name in call.arguments)
    return PublicOptions(Selection(names, frozendict(labels)), call.options["--to"])


def _server_options(call: Invocation) -> ServerOptions:
    if call.has("--to"):
        raise _usage_error("--to requires --public")
    if call.arguments or call.has("--label"):
        raise _usage_error("names and --label require --public; the full page has its own filter")
    address, port = _parse_listen(call.options.get("--listen", str(DEFAULT_PORT)))
    if not (ip_address(address).is_loopback or call.has("--yes")):
        raise _usage_error(
            f"--listen: {address} is not a loopback address, and the page has no login or TLS; "
            "put a proxy in front of it, or add --yes to show it to everyone who can connect"
        )
    host_names = [name.removesuffix(".") for name in split_commas(call.options.get("--host", ""))]
    for name in host_names:
        if not re.fullmatch(_HOST_NAME_PATTERN, name):
            raise _usage_error(
                f"--host: invalid name {name[:80]!r}; expected an ASCII host name without a port, "
                "such as dnslb.example.org"
            )
    return ServerOptions(address, port, frozenset(host_names))


def _parse_listen(text: str) -> tuple[str, int]:
    """Parse ``[ADDRESS:]PORT``. Without an address, it is loopback."""
    host, port = ("", text) if text.isdecimal() else split_host_port(text)
    error = _usage_error(
        f"--listen: invalid value {text[:80]!r}; expected a port, or an IP address and a port, "
        f"such as {DEFAULT_HOST}:{DEFAULT_PORT} or [::1]:{DEFAULT_PORT}"
    )
    if not (port and re.fullmatch("[0-9]{1,5}", port) and int(port) <= 65535):
        raise error
    try:
        return str(ip_address(DEFAULT_HOST if host in ("", "localhost") else host)), int(port)
    except ValueError:
        raise error from None
