"""The reference installation's DNS: a primary, a secondary, the parent zone and a resolver."""

from __future__ import annotations

import dataclasses
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import dns.update

from tests.system.faults.network import NetNamespace
from tests.system.servers.named import Named, NamedZone
from tests.system.servers.unbound import running_caching_unbound

ZONE = "example.org"
PARENT_ZONE = "org"
PRIMARY = "192.0.2.53"
SECONDARY = "192.0.2.54"
PARENT = "192.0.2.60"
OTHER_HOST = "192.0.2.70"
NAME_SERVER_ADDRESSES = (PRIMARY, SECONDARY, PARENT, OTHER_HOST)
_OWN_SERVERS = {f"ns1.{ZONE}.": PRIMARY, f"ns2.{ZONE}.": SECONDARY}
_OTHER_SERVER = f"ns.other-host.{PARENT_ZONE}."
# No test server sends NOTIFY, so the secondary polls every second instead.
_SECONDARY_OPTIONS = (
    f'primaries {{ {PRIMARY} key "admin-key."; }}; masterfile-format text;'
    " min-refresh-time 1; max-refresh-time 1; min-retry-time 1; max-retry-time 1;"
)


class NameServers:
    """Serves the zone with ``records`` until ``stack`` is closed. Unbound is at 127.0.0.1.

    ``ttl_s`` applies to all records, including the delegation, and to negative responses.
    """

    def __init__(
        self, directory: Path, netns: NetNamespace, stack: ExitStack, *, records: str, ttl_s: int
    ) -> None:
        self._directory = directory
        self._netns = netns
        self._stack = stack
        self._records = records
        self._ttl_s = ttl_s
        glue = "".join(f"{host} A {address}\n" for host, address in _OWN_SERVERS.items())
        zone = NamedZone(ZONE, glue + records, header=self._header(*_OWN_SERVERS))
        self.primary = self._start("primary", PRIMARY, zone)
        copy = dataclasses.replace(zone, kind="secondary", options=_SECONDARY_OPTIONS)
        self.secondary = self._start("secondary", SECONDARY, copy)
        parent_records = f"{glue}a.nic A {PARENT}\n{_OTHER_SERVER} A {OTHER_HOST}\n"
        parent_zone = NamedZone(PARENT_ZONE, parent_records, header=self._header("a.nic"))
        self.parent = self._start("parent", PARENT, parent_zone)
        self._other_host: Named | None = None
        self.restore_delegation()
        stack.enter_context(running_caching_unbound(directory, PARENT_ZONE, self.parent.netns))

    def addresses_by_name(self) -> dict[str, set[str]]:
        """Return the primary's A and AAAA records."""
        zone = self.primary.transfer(ZONE)
        addresses = defaultdict(set)
        for record_type in ("A", "AAAA"):
            for name, _, record in zone.iterate_rdatas(record_type):
                addresses[name.to_text(omit_final_dot=True)].add(record.address)
        return addresses

    def delegate_to_copy(self) -> None:
        """Delegate the zone to another DNS host, which has a copy of the initial records."""
        if self._other_host is None:
            zone = NamedZone(ZONE, self._records, header=self._header(_OTHER_SERVER))
            self._other_host = self._start("other-host", OTHER_HOST, zone)
        self._delegate(_OTHER_SERVER)

    def remove_delegation(self) -> None:
        """Remove the zone from its parent, as a registry does when a domain expires."""
        self._delegate()

    def restore_delegation(self) -> None:
        self._delegate(*_OWN_SERVERS)

    def _delegate(self, *hosts: str) -> None:
        def edit(update: dns.update.UpdateMessage) -> None:
            for name in (f"{ZONE}.", *_OWN_SERVERS):
                update.delete(name)
            for host in hosts:
                update.add(f"{ZONE}.", self._ttl_s, "NS", host)
                if host in _OWN_SERVERS:
                    update.add(host, self._ttl_s, "A", _OWN_SERVERS[host])

        self.parent.change(PARENT_ZONE, edit)

    def _header(self, *hosts: str) -> str:
        soa = f"@ SOA {hosts[0]} hostmaster 1 3600 900 604800 {self._ttl_s}"
        return f"$TTL {self._ttl_s}\n{soa}\n" + "".join(f"@ NS {host}\n" for host in hosts)

    def _start(self, role: str, address: str, zone: NamedZone) -> Named:
        place = dataclasses.replace(self._netns, address=address)
        # With NS records in each response, a resolver might never see a changed delegation.
        options = "minimal-responses yes;"
        named = Named(self._directory / role, zone, options=options, place=place, port=53)
        self._stack.callback(named.stop)
        return named
