"""A real daemon that publishes to a real named."""

from pathlib import Path

import dns.message
import dns.query

from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.holding_proxy import HoldingProxy
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import DNSLB_TSIG_KEY, HOST, Named, StartNamed, key_statement

WWW = "www.example.org"


def bind_toml(server: Named, directory: Path, port: int = 0) -> str:
    """Return the configuration. ``port`` is that of a proxy in front of the server."""
    key_path = directory / "tsig.key"
    key_path.write_text(key_statement(DNSLB_TSIG_KEY))
    key_path.chmod(0o600)
    return (
        f'provider = "bind"\nowner-id = "tests"\nbind-server = "{HOST}:{port or server.port}"\n'
        f'bind-key-file = "{key_path}"\n'
    )


class BindDeployment:
    """A daemon, its endpoints, and named with a proxy before it."""

    def __init__(self, directory: Path, start_named: StartNamed) -> None:
        self.dns_setup = BindSetup(directory, start_named)
        self.named = self.dns_setup.named
        self.proxy = HoldingProxy(self.named.address)
        toml = bind_toml(self.named, directory, self.proxy.port)
        self.instance = DaemonHarness(directory, publisher=toml)

    def close(self) -> None:
        self.proxy.close()
        self.instance.close()

    def served_octets(self) -> set[str]:
        """Return the last octets of the addresses that named returns for www."""
        query = dns.message.make_query(WWW, "A")
        response = dns.query.udp(
            query, self.named.address[0], port=self.named.port, timeout=WAIT_TIMEOUT_S
        )
        return {r.to_text().rpartition(".")[2] for rrset in response.answer for r in rrset}

    def wait_octets(self, *octets: str) -> None:
        self.instance.wait(lambda: self.served_octets() == set(octets))

    def alert_kinds(self) -> list[str]:
        return [alert["kind"] for alert in self.instance.json("status")["attention"]]

    def send_signal(self, signum: int) -> None:
        assert self.instance.process is not None
        self.instance.process.send_signal(signum)
