"""Runs the reference installation for a limited time. It needs root."""

import argparse
import os
import signal
import socketserver
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.system.reference.clients import Clients
from tests.system.reference.installation import ReferenceInstallation, reference_installation
from tests.system.reference.web_server import WebServer

USAGE = """\
After ". DIRECTORY/env", these commands work:

  dnslbctl ...                      uses m1.sock; the other members have m2.sock and m3.sock
  inside COMMAND...                 runs curl, dig or dnslb with the installation's network
  site clients                      requests each name as an IPv4-only and a dual-stack client
  site web1 stop|start              web1 to web3 are 192.0.2.1 to .3, and 2001:db8::1 to ::3
  site web1 restart|ipv6-only       restarts only nginx, with both addresses or without IPv4
  site web1 peak                    the most requests in its application since the last "peak"
  site web1 errors PERCENT          lets this share of the requests fail with 502
  site m1 stop|kill|start           start also restarts a running member; agents are a1 and so on
  site primary|secondary stop|start
  site resolver flush               also forgets missing records, which it caches for an hour
  site zone move|expire|restore     changes the delegation in the parent zone
  site quit

shop1.example.org and so on use all servers. app1.example.org and so on use web1, with web2 as
their standby. The directory has each member's configuration and log (m1.toml, m1.log), and the
notifications (everything.jsonl, pages.jsonl). It is kept at the end.
"""
_SITE_PROGRAM = """\
#!{python} -S
import socket, sys
with socket.socket(socket.AF_UNIX) as connection:
    connection.connect({socket!r})
    connection.sendall(" ".join(sys.argv[1:]).encode() + b"\\n")
    reply = connection.makefile().read()
print(reply or "error: see the installation's output")
sys.exit(not reply.startswith("ok"))
"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.reference",
        description=__doc__,
        epilog=USAGE,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--names", type=int, default=10, help="default: 10")
    parser.add_argument("--standbys", type=int, help="names with a standby; default: a third")
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument("--agents", type=int, default=0, help="standalone agents; default: 0")
    parser.add_argument(
        "--application",
        action="store_true",
        help="behind nginx: five workers, 0.2 s for a page, and 502 for 8 s after a start",
    )
    parser.add_argument("--unnamed", action="store_true", help="list addresses, without [servers]")
    parser.add_argument("--zone-per-name", action="store_true", help="instead of one for all")
    parser.add_argument(
        "--bind-options", help="for the primary and secondary; default: as in the manual"
    )
    parser.add_argument("--ttl", type=int, default=10, help="in seconds; default: 10")
    parser.add_argument("--minutes", type=float, default=15, help="when it stops; default: 15")
    parser.add_argument("--directory", type=Path, help="a new directory; default: a temporary one")
    arguments = parser.parse_args()
    if arguments.standbys is None:
        arguments.standbys = arguments.names // 3
    if not 0 <= arguments.standbys <= arguments.names:
        parser.error("--standbys must be between 0 and --names")
    if arguments.directory and arguments.directory.exists():
        parser.error(f"{arguments.directory} already exists")
    return arguments


def run_command(site: ReferenceInstallation, words: list[str]) -> str:
    """Run one of the ``site`` commands, and return its output."""
    web_servers = {server.name: server for server in site.servers}
    servers = web_servers | {"primary": site.dns.primary, "secondary": site.dns.secondary}
    members = {member.name: member for member in site.members + site.agents}
    match words:
        case ["clients"]:
            failures = Clients(site).request_all_names()
            return "\n".join(f"{f.name}, {f.client} client: {f.cause}" for f in failures) or "ok"
        case [name, "stop"] if name in servers:
            servers[name].stop()
        case [name, "start"] if name in servers:
            servers[name].stop()
            servers[name].start()
        case [name, "ipv6-only"] if name in web_servers:
            web_servers[name].restart_nginx(has_ipv4=False)
        case [name, "restart"] if name in web_servers:
            web_servers[name].restart_nginx()
        case [name, "peak"] if name in web_servers:
            return take_peak(web_servers[name])
        case [name, "errors", percent] if name in web_servers:
            web_servers[name].fail_requests(int(percent))
        case [name, "stop"] if name in members:
            site.stop_member(members[name])
        case [name, "kill"] if name in members:
            site.stop_member(members[name], signal.SIGKILL)
        case [name, "start"] if name in members:
            site.start_member(members[name])
        case ["resolver", "flush"]:
            site.dns.restart_resolver()
        case ["zone", "move"]:
            site.dns.delegate_to_copy()
        case ["zone", "expire"]:
            site.dns.remove_delegation()
        case ["zone", "restore"]:
            site.dns.restore_delegation()
        case _:
            raise ValueError(f"unknown command\n\n{USAGE}")
    return "ok"


def take_peak(server: WebServer) -> str:
    """Report the most requests that were in the server's application at once, and start over."""
    if server.application is None:
        raise ValueError("this command needs --application")
    peak = server.application.requests_in_flight_max
    server.application.requests_in_flight_max = 0
    return f"ok, at most {peak} in flight"


def serve_commands(site: ReferenceInstallation, duration_s: float) -> None:
    """Write the files ``site`` and ``env``, and run commands until the time is over."""

    class Handler(socketserver.StreamRequestHandler):
        timeout = 10

        def handle(self) -> None:
            words = self.rfile.readline().decode().split()
            if words == ["quit"]:
                self.wfile.write(b"ok")
                sys.exit()
            try:
                reply = run_command(site, words)
            except ValueError as error:
                reply = f"error: {error}"
            self.wfile.write(reply.encode())

    socket_path = str(site.directory / "site.socket")
    program = site.directory / "site"
    program.write_text(_SITE_PROGRAM.format(python=sys.executable, socket=socket_path))
    program.chmod(0o700)
    stops_at = time.monotonic() + duration_s
    with socketserver.UnixStreamServer(socket_path, Handler) as server:
        (site.directory / "env").write_text(
            f'export PATH="{site.directory}:{Path(sys.executable).parent}:$PATH"\n'
            f'export DNSLB_SOCKET="{site.members[0].socket}"\n'
        )
        print(USAGE.replace("DIRECTORY", str(site.directory)), flush=True)
        while (remaining_s := stops_at - time.monotonic()) > 0:
            server.timeout = remaining_s
            server.handle_request()


def main() -> None:
    arguments = parse_arguments()
    # tests/run extracts nginx into the environment.
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, lambda *_: sys.exit())
    directory = arguments.directory or Path(tempfile.mkdtemp(prefix="dnslb-reference-"))
    try:
        with reference_installation(
            directory.resolve(),
            name_count=arguments.names,
            standby_count=arguments.standbys,
            member_count=arguments.members,
            agent_count=arguments.agents,
            ttl_s=arguments.ttl,
            has_server_names=not arguments.unnamed,
            has_application=arguments.application,
            zone_per_name=arguments.zone_per_name,
            bind_options=arguments.bind_options,
        ) as site:
            site.start()
            serve_commands(site, 60 * arguments.minutes)
    except pytest.skip.Exception as missing:
        sys.exit(missing.msg)


if __name__ == "__main__":
    main()
