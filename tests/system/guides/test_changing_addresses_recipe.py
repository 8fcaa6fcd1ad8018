"""The recipe "Servers with changing addresses", with real BIND and Unbound in a private network."""

import contextlib
import ssl
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import dns.message
import dns.query
import dns.update
import pytest
import trustme

from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.network import NetNamespace, make_network
from tests.system.guides.code_blocks import code_blocks
from tests.system.ports import HOST
from tests.system.providers.signed_zones import (
    ZONE,
    CnameDaemon,
    configure_dynamic_zone,
    net_namespace,
)
from tests.system.servers.named import (
    CNAME_UPDATE_POLICY,
    DNSLB_TSIG_KEY,
    NamedZone,
    StartNamed,
    start_named,
    to_dnspython_key,
)
from tests.system.servers.unbound import running_validating_unbound

__all__ = ["make_network", "net_namespace", "start_named"]
pytestmark = pytest.mark.slow

NAME = "app.example.org"
OFFICE_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
BACKUP_IP = "198.51.100.1"


class Application(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.headers["Host"] == NAME else 421)
        self.end_headers()


@contextlib.contextmanager
def serving(address: str, ca: trustme.CA) -> Iterator[None]:
    """Serve the application at ``address``, with a certificate only for the published name."""
    subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.issue_cert(NAME).configure_cert(context)
    with ThreadingHTTPServer((address, 443), Application) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def resolve() -> str:
    """Return the address that a client gets, or "" if it gets none."""
    answer = dns.query.udp(dns.message.make_query(NAME, "A"), HOST, WAIT_TIMEOUT_S).answer
    return answer[-1][0].to_text() if answer else ""


def test_name_fails_over_and_follows_an_address_change_while_dnslb_is_stopped(
    net_namespace: NetNamespace, start_named: StartNamed, tmp_path: Path
) -> None:
    records = f"office.dyn 1 A {OFFICE_IPS[0]}\nbackup.dyn 1 A {BACKUP_IP}\n"
    port = start_named(NamedZone(ZONE, records, CNAME_UPDATE_POLICY)).port

    def move_office(address: str) -> None:
        update = dns.update.UpdateMessage(ZONE, keyring=to_dnspython_key(DNSLB_TSIG_KEY))
        update.replace("office.dyn", 1, "A", address)
        assert dns.query.tcp(update, HOST, WAIT_TIMEOUT_S, port).rcode() == 0

    (recipe,) = (
        text for text in code_blocks("docs/guides/recipes.md", "toml") if "office.dyn" in text
    )
    ca = trustme.CA()
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    daemon = CnameDaemon(tmp_path, net_namespace, configure_dynamic_zone(port, tmp_path))
    settings = daemon.config.read_text().partition("[lb.")[0]
    # The resolver serves only one zone, so the dynamic names move into it.
    recipe = recipe.replace("example.net", ZONE)
    daemon.config.write_text(f'{settings}{recipe}\nca = "{tmp_path / "ca.pem"}"\n')

    with contextlib.ExitStack() as stack:
        stack.enter_context(running_validating_unbound(tmp_path, ZONE, port, dnskeys=()))
        stack.enter_context(serving(BACKUP_IP, ca))
        with daemon.running():
            with serving(OFFICE_IPS[0], ca):
                daemon.wait(lambda: resolve() == OFFICE_IPS[0])
            daemon.wait(lambda: resolve() == BACKUP_IP)
            stack.enter_context(serving(OFFICE_IPS[1], ca))
            move_office(OFFICE_IPS[1])
            daemon.wait(lambda: resolve() == OFFICE_IPS[1])
        move_office(OFFICE_IPS[2])
        assert resolve() == OFFICE_IPS[2]
