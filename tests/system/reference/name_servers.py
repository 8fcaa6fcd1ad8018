"""The reference installation's DNS: a primary, a secondary, the parent zone and a resolver.

BIND has the settings of its guide, and the negative TTL is an hour. NOTIFY goes only to the
secondary, because no test server may contact another host. NS records and glue have the addresses'
TTL, so that a changed delegation takes effect during a test. The zones are unsigned, so Unbound
does not validate.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import dns.update

from tests.patience import poll_attempts
from tests.system.faults.network import NetNamespace
from tests.system.servers.named import UPDATE_POLICY, Named, NamedZone
from tests.system.servers.unbound import running_caching_unbound

ZONE = "example.org"
PARENT_ZONE = "org"
PRIMARY = "192.0.2.53"
SECONDARY = "192.0.2.54"
PARENT = "192.0.2.60"
OTHER_HOST = "192.0.2.70"
NAME_SERVER_ADDRESSES = (PRIMARY, SECONDARY, PARENT, OTHER_HOST)
NEGATIVE_TTL_S = 3600
MANY_ZONES_OPTIONS = "notify-rate 1000; serial-query-rate 1000;"
"""The settings that docs/providers/bind.md recommends for many zones."""
_OWN_SERVERS = {f"ns1.{ZONE}.": PRIMARY, f"ns2.{ZONE}.": SECONDARY}
_GLUE = "".join(f"{host} A {address}\n" for host, address in _OWN_SERVERS.items())
_OTHER_SERVER = f"ns.other-host.{PARENT_ZONE}."
# All servers share one interface, so without notify-source the secondary would see its own address.
_PRIMARY_OPTIONS = (
    f"{UPDATE_POLICY} notify-delay 0;"
    f" notify explicit; also-notify {{ {SECONDARY}; }}; notify-source {PRIMARY};"
)
_SECONDARY_OPTIONS = f'primaries {{ {PRIMARY} key "admin-key."; }};'
_FIRST_TRANSFERS_S_MAX = 900


class NameServers:
    """Serves the zones until ``stack`` is closed. Unbound is at 127.0.0.1.

    The parent delegates each zone directly. ``ttl_s`` applies to the addresses and delegations,
    and ``options`` are added to the options of the primary and the secondary.
    """

    def __init__(
        self,
        directory: Path,
        netns: NetNamespace,
        stack: ExitStack,
        *,
        records_by_zone: Mapping[str, str],
        ttl_s: int,
        options: str,
    ) -> None:
        self.zones = list(records_by_zone)
        self._directory = directory
        self._netns = netns
        self._stack = stack
        self._records_by_zone = records_by_zone
        self._ttl_s = ttl_s
        self._other_host: Named | None = None

        zones = self._zones_at(*_OWN_SERVERS, options=_PRIMARY_OPTIONS)
        self.primary = self._start("primary", PRIMARY, *zones, options=options)
        copies = [
            NamedZone(zone, kind="secondary", options=_SECONDARY_OPTIONS, header="")
            for zone in self.zones
        ]
        self.secondary = self._start("secondary", SECONDARY, *copies, options=options)
        self.parent = self._start("parent", PARENT, self._parent_zone())
        self._resolver = stack.enter_context(ExitStack())
        self.restart_resolver()
        self._wait_for_first_transfers()

    def addresses_by_name(self) -> dict[str, set[str]]:
        """Return the primary's A and AAAA records."""
        addresses = defaultdict(set)
        for zone in map(self.primary.transfer, self.zones):
            for record_type in ("A", "AAAA"):
                for name, _, record in zone.iterate_rdatas(record_type):
                    addresses[name.to_text(omit_final_dot=True)].add(record.address)
        return addresses

    def restart_resolver(self) -> None:
        """Empty the resolver's cache, which saves waiting for the negative TTL."""
        self._resolver.close()
        resolver = running_caching_unbound(self._directory, PARENT_ZONE, self.parent.netns)
        self._resolver.enter_context(resolver)

    def delegate_to_copy(self) -> None:
        """Delegate the zones to another DNS host, which has a copy of the initial records."""
        if self._other_host is None:
            self._other_host = self._start("other-host", OTHER_HOST, *self._zones_at(_OTHER_SERVER))
        self._delegate(_OTHER_SERVER)

    def remove_delegation(self) -> None:
        """Remove the zones from their parent, as a registry does when a domain expires."""
        self._delegate()

    def restore_delegation(self) -> None:
        self._delegate(*_OWN_SERVERS)

    def _delegate(self, *hosts: str) -> None:
        for zone in self.zones:
            self._delegate_zone(zone, hosts)

    def _delegate_zone(self, zone: str, hosts: tuple[str, ...]) -> None:
        def edit(update: dns.update.UpdateMessage) -> None:
            for name in (f"{zone}.", *_OWN_SERVERS):
                update.delete(name)
            for host in hosts:
                update.add(f"{zone}.", self._ttl_s, "NS", host)
                if host in _OWN_SERVERS:
                    update.add(host, self._ttl_s, "A", _OWN_SERVERS[host])

        self.parent.change(PARENT_ZONE, edit)

    def _zones_at(self, *hosts: str, options: str = "") -> Iterator[NamedZone]:
        for zone, records in self._records_by_zone.items():
            glue = _GLUE if zone == ZONE else ""
            yield NamedZone(zone, glue + records, options, header=self._header(*hosts))

    def _parent_zone(self) -> NamedZone:
        records = f"{_GLUE}a.nic A {PARENT}\n{_OTHER_SERVER} A {OTHER_HOST}\n"
        records += "".join(f"{zone}. NS {host}\n" for zone in self.zones for host in _OWN_SERVERS)
        return NamedZone(PARENT_ZONE, records, header=self._header("a.nic"))

    def _header(self, *hosts: str) -> str:
        # The negative TTL is the lower of the SOA's own TTL and its last field (RFC 2308).
        soa = f"@ {NEGATIVE_TTL_S} SOA {hosts[0]} hostmaster 1 3600 900 604800 {NEGATIVE_TTL_S}"
        return f"$TTL {self._ttl_s}\n{soa}\n" + "".join(f"@ NS {host}\n" for host in hosts)

    def _start(self, role: str, address: str, *zones: NamedZone, options: str = "") -> Named:
        place = dataclasses.replace(self._netns, address=address)
        named = Named(self._directory / role, *zones, options=options, place=place, port=53)
        self._stack.callback(named.stop)
        return named

    def _wait_for_first_transfers(self) -> None:
        for has_time_left in poll_attempts(_FIRST_TRANSFERS_S_MAX):
            if self.secondary.log.count(": transferred serial ") >= len(self.zones):
                return
            assert has_time_left, self.secondary.log[-3000:]
