"""One simulated provider: its zones, its API or files, and its name servers."""

import os
import time
from pathlib import Path

import trio

from dnslb.net.system.subprocesses import SubprocessResult
from tests.doubles.hosted.api import API_TOKEN
from tests.generated import hosted
from tests.generated.dns_script import DnsScript
from tests.generated.ground_truth import GroundTruth
from tests.generated.name_servers import (
    FakeNameServer,
    PrimaryServer,
    RRsets,
    Zone,
    changed_values,
    initial_zones,
    ttls_at,
    values_at,
    with_values,
    write_key_file,
)
from tests.generated.network import InMemoryNetwork, Service
from tests.generated.runner import OnWrite
from tests.generated.scenario import Provider, internal_address

NAME_SERVER_IPS_BY_LABEL = {f"ns{i}": f"10.53.0.{i}" for i in range(1, 6)}
"""Each provider has two, and the last one serves the undelegated subzone."""
SUBZONE = "eu.example.org"


class SimulatedProvider:
    """Serves the provider on ``network``, and reports dnslb's changes to ``on_write``."""

    def __init__(
        self,
        truth: GroundTruth,
        provider: Provider,
        network: InMemoryNetwork,
        directory: Path,
        on_write: OnWrite,
    ) -> None:
        self._truth, self._provider, self._network = truth, provider, network
        self._directory, self._on_write = directory, on_write
        scenario = truth.scenario
        self._provider_index = scenario.providers.index(provider)
        hosts = list(NAME_SERVER_IPS_BY_LABEL)[2 * self._provider_index :][:2]
        self._name_server_ips = [NAME_SERVER_IPS_BY_LABEL[host] for host in hosts]
        self._zones_by_name = initial_zones(scenario, provider, hosts)
        self._zones_by_fqdn = {
            name.fqdn: self._zones_by_name.get(name.zone) for name in scenario.names
        }
        self._frozen_rrsets_by_zone: dict[str, RRsets] = {}
        self._cloudflare: hosted.Cloudflare | None = None
        self.dns_script = DnsScript(truth, provider, self._zones_by_name)
        for zone in self._zones_by_name.values():
            zone.on_change = self._on_change
            zone.is_private = provider.kind == "route53" and not scenario.verifies
        secondary = FakeNameServer(
            lambda zone: self._frozen_rrsets_by_zone.get(zone) or self.public_records(zone)
        )
        network.services[self._name_server_ips[0], 53] = Service(
            FakeNameServer(self.public_records).respond
        )
        network.services[self._name_server_ips[1], 53] = Service(secondary.respond)
        self.settings: dict[str, object] = getattr(self, f"_serve_{provider.kind}")()
        """The settings that select this provider."""
        if not scenario.is_verified(provider) and provider.kind in ("bind", "cloudflare", "exec"):
            self.settings["verify-servers"] = "off"
        # A script does not show its NS records, so `dnslb check` asks for the others' servers.
        is_beside_script = any(
            other.kind == "exec" and other.zones == provider.zones for other in scenario.providers
        )
        if is_beside_script and scenario.verifies and provider.kind in ("bind", "route53"):
            self.settings["verify-servers"] = self._name_server_ips

    def _on_change(self, old_rrsets: RRsets, new_rrsets: RRsets) -> None:
        for fqdn, old_values, new_values in changed_values(old_rrsets, new_rrsets):
            self._on_write(fqdn, self._provider, old_values, new_values)

    def public_records(self, zone: str) -> RRsets | None:
        zone_data = self._zones_by_name.get(zone)
        return zone_data.rrsets if zone_data and not zone_data.is_private else None

    def served_values(self, fqdn: str) -> tuple[set[str], set[str]]:
        zone = self._zones_by_fqdn[fqdn]
        values, frozen_rrsets = (
            values_at(zone.rrsets, fqdn),
            self._frozen_rrsets_by_zone.get(zone.name),
        )
        return values, values if frozen_rrsets is None else values_at(frozen_rrsets, fqdn)

    def ttls(self, fqdn: str) -> set[int]:
        return ttls_at(self._zones_by_fqdn[fqdn].rrsets, fqdn)

    def apply_truth(self) -> None:
        zone = self._zones_by_name.get(self._truth.faults_by_provider[self._provider].frozen_zone)
        self._frozen_rrsets_by_zone = (
            {zone.name: self._frozen_rrsets_by_zone.get(zone.name, zone.rrsets)} if zone else {}
        )

    def edit_records(self, fqdn: str, values: set[str]) -> None:
        """Replace a name's records as another tool would."""
        zone = self._zones_by_fqdn[fqdn]
        old_rrsets, zone.on_change = zone.rrsets, lambda _old_rrsets, _new_rrsets: None
        is_route53 = self._provider.kind == "route53"
        zone.replace(with_values(old_rrsets, fqdn, values), increments_serial=not is_route53)
        zone.on_change = self._on_change
        if self._cloudflare is not None:
            self._cloudflare.sync_from_zone(old_rrsets, zone.rrsets)
        if self._provider.kind == "file":
            self._write_zone_file(zone)

    # --------------------------------------------------------------------------------- zone files

    def _zone_file(self, zone: str) -> Path:
        return self._directory / f"zones{self._provider_index}" / f"{zone}.zone"

    def _write_zone_file(self, zone: Zone) -> None:
        path = self._zone_file(zone.name)
        path.parent.mkdir(exist_ok=True)
        path.write_text(zone.to_text())
        os.utime(path, (time.time(), time.time()))  # The kernel's clock is not simulated.

    def _serve_file(self) -> dict[str, object]:
        for zone in self._zones_by_name.values():
            self._write_zone_file(zone)
        return {
            "file-dir": str(self._zone_file("").parent),
            "file-reload-command": f"/bin/true {self._provider_index} {{zone}}",
            "verify-servers": self._name_server_ips,
            "file-shared": self._truth.scenario.members > 1,
        }

    async def reload(self, zone: str) -> SubprocessResult:
        await trio.sleep(0.02)
        has_failed = self._truth.on_request(self._provider, "", zone, is_write=True)
        written_zone = Zone(zone) if has_failed else self._zones_by_name[zone]
        written_zone.load(self._zone_file(zone).read_text())
        unloaded_values = self._truth.unloaded_values
        for fqdn in (name.fqdn for name in self._truth.scenario.names if name.zone == zone):
            if has_failed:
                unloaded_values[self._provider, fqdn] = values_at(written_zone.rrsets, fqdn)
            else:
                unloaded_values.pop((self._provider, fqdn), None)
        if has_failed:
            return SubprocessResult(1, "rndc: connect failed")
        return SubprocessResult(0, "")

    # ---------------------------------------------------------------------------- the other types

    def _refuses_connection(self, member: str) -> bool:
        return (
            self._truth.faults_by_provider[self._provider].request_fault(member, "", is_write=False)
            == "down"
        )

    def _serve_bind(self) -> dict[str, object]:
        primary, key_path = (
            PrimaryServer(self._truth, self._provider, self._zones_by_name),
            self._directory / "key",
        )
        self._network.services[self._name_server_ips[0], 53] = Service(
            primary.respond, 0.005, self._refuses_connection
        )
        write_key_file(key_path)
        return {"bind-server": self._name_server_ips[0], "bind-key-file": str(key_path)}

    def _serve_exec(self) -> dict[str, object]:
        scenario = self._truth.scenario
        return {
            "exec-command": f"/bin/true {self._provider_index}",
            "exec-zones": list(self._zones_by_name),
            "exec-shared": scenario.members > 1,
            **({"verify-servers": self._name_server_ips} if scenario.verifies else {}),
        }

    def _serve_api(self, api: hosted.HostedService) -> str:
        address = ("127.0.0.1", 8053 + self._provider_index)
        self._network.services[address] = Service(api.respond, 0.15, self._refuses_connection)
        return f"http://{address[0]}:{address[1]}"

    def _serve_cloudflare(self) -> dict[str, object]:
        zone = self._zones_by_name["example.org"]
        self._cloudflare = hosted.Cloudflare(self._truth, self._provider, zone)
        url = self._serve_api(self._cloudflare)
        return {"cloudflare-url": f"{url}/client/v4", "cloudflare-token": API_TOKEN}

    def _serve_route53(self) -> dict[str, object]:
        leftover_kind = "" if self._provider_index else self._truth.scenario.leftover
        zones = [*self._zones_by_name.values(), *self._create_leftover_zones(leftover_kind)]
        api = hosted.Route53Service(self._truth, self._provider, zones)
        settings: dict[str, object] = {"route53-url": self._serve_api(api)}
        zone_ids_by_name = {
            zone.name: zone_id for zone_id, zone in reversed(api.zones_by_id.items())
        }
        if leftover_kind == "stale-id":
            settings["route53-zones"] = {"example.net": "ZDELETED", **zone_ids_by_name}
        elif leftover_kind == "private-namesake":
            settings["route53-zones"] = zone_ids_by_name
        return settings

    def _create_leftover_zones(self, leftover_kind: str) -> list[Zone]:
        """Return the hosted zones that could hold one of dnslb's names, but must not."""
        if leftover_kind in ("", "stale-id"):
            return []
        name = "example.org" if leftover_kind == "private-namesake" else SUBZONE
        zone = Zone(name, ["ns5"], is_private=leftover_kind != "subzone")
        for scenario_name in self._truth.scenario.names if zone.is_private else ():
            if scenario_name.fqdn.endswith(f".{name}") and scenario_name.existing != "none":
                zone.rrsets = with_values(zone.rrsets, scenario_name.fqdn, [internal_address(199)])
        if not zone.is_private:
            server = FakeNameServer(
                lambda queried_zone: zone.rrsets if queried_zone == name else None
            )
            self._network.services[NAME_SERVER_IPS_BY_LABEL["ns5"], 53] = Service(server.respond)
        # No load balancer belongs to this provider, so the oracle objects to any change.
        leftover_provider = Provider(f"the {leftover_kind}", "route53", (name,))

        def report_change(old_rrsets: RRsets, new_rrsets: RRsets) -> None:
            for fqdn, old_values, new_values in changed_values(old_rrsets, new_rrsets):
                self._on_write(fqdn, leftover_provider, old_values, new_values)

        zone.on_change = report_change
        return [zone]
