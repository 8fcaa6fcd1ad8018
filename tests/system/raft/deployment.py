"""A real Raft cluster that publishes two endpoints to a real named."""

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster

WWW = f"www.{ZONE}"


class RaftDeployment:
    """Two healthy endpoints, published by the current leader."""

    def __init__(self, cluster: Cluster, dns_setup: BindSetup) -> None:
        self.cluster, self.dns_setup = cluster, dns_setup
        self.foreign_records = dns_setup.foreign()
        cluster.bootstrap()
        last_octets = range(1, len(cluster.endpoints) + 1)
        self.wait_for_addresses(*(f"192.0.2.{i}" for i in last_octets))

    def wait_for_addresses(self, *addresses: str) -> None:
        self.cluster.wait(lambda: self.dns_setup.values(WWW) == set(addresses))

    def fencing_token(self) -> FencingToken:
        (text,) = self.dns_setup.markers()
        return marker.parse_marker(text)
