"""Alerts on HTTPS records (RFC 9460) whose address hints point to unhealthy endpoints.

Browsers query these records and may connect to the hinted addresses before they have resolved the
name. dnslb only manages A and AAAA records, so the operator has to fix the hints.
"""

import ipaddress
from collections.abc import Iterator
from itertools import batched

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.errors import NameServersUnknown
from dnslb.net.dns.wire import HTTPS, QUESTION_STRUCT, name_end_offset
from dnslb.ports import Alerts, PublishedRecords
from dnslb.verify.delegation import FindServersFn
from dnslb.verify.dns_query import DnsQueryClient, QueryFailure, Question
from dnslb.verify.servers import QUERY_S_MAX

CHECK_INTERVAL_S = 10.0
PAUSE_BETWEEN_NAMES_S = 0.1
"""The pause between the queries for two names."""
STALE_HINT_KIND = Kind.DEAD_HINT
_HINT_ADDRESS_BYTES = {4: 4, 6: 16}
"""The address size in bytes for the parameter keys of ``ipv4hint`` and ``ipv6hint``."""


class HttpsHintChecker:
    """Periodically checks HTTPS records for hints at withdrawn, unhealthy addresses.

    ``find`` returns the name servers that dnslb verifies for a zone, or raises
    `NameServersUnknown`.
    """

    def __init__(
        self, find: FindServersFn, client: DnsQueryClient, records: PublishedRecords, alerts: Alerts
    ) -> None:
        self._find_servers = find
        self._client = client
        self._published_records = records
        self._alerts = alerts
        self._alerted_names: set[str] = set()
        self._checked_names: set[str] = set()

    async def run(self) -> None:
        """Periodically alert about withdrawn addresses that an HTTPS record still lists as address
        hints.

        Runs until cancelled.
        """
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            down_by_name = self._published_records.withdrawn_as_down()
            reported_names = self._alerts.in_open_incidents(STALE_HINT_KIND)
            self._checked_names &= down_by_name.keys()
            for name in self._alerted_names - down_by_name.keys():
                self._set_alert(name, set())
            for name, addresses in down_by_name.items():
                zone_records = self._published_records.records(name)
                hints = await self._query_hints(zone_records[0], name) if zone_records else None
                if hints is not None:
                    self._checked_names.add(name)
                    self._set_alert(name, hints & set(addresses))
                elif name in reported_names and name not in self._checked_names:
                    self._raise_alert(
                        name,
                        f"the HTTPS record of {name} had an address hint for a failed address, "
                        "and dnslb has not been able to check it again",
                    )
                await trio.sleep(PAUSE_BETWEEN_NAMES_S)

    async def _query_hints(self, zone: str, name: str) -> set[str] | None:
        """Return the address hints served by the first name server that responds, or None if none
        does.
        """
        try:
            servers = await self._find_servers(zone)
        except NameServersUnknown:
            return None
        for server in servers:
            response = await self._client.exchange(server, Question(name, "HTTPS"), QUERY_S_MAX)
            if not isinstance(response, QueryFailure):
                rrs = response.find_rrset(name, HTTPS)
                if rrs is None:
                    return set()
                return {hint for rdata in rrs.rdatas for hint in hinted_ips(rdata)}
        return None

    def _set_alert(self, name: str, down_hints: set[str]) -> None:
        if not down_hints:
            self._alerted_names.discard(name)
            self._alerts.clear(STALE_HINT_KIND, name)
            return
        self._raise_alert(
            name,
            f"the HTTPS record of {name} has an address hint for {', '.join(sorted(down_hints))}, "
            "which is down: browsers may try it first",
        )

    def _raise_alert(self, name: str, message: str) -> None:
        self._alerted_names.add(name)
        self._alerts.put(
            "warning",
            STALE_HINT_KIND,
            name,
            message,
            "remove ipv4hint and ipv6hint from that record, so that browsers use the A and "
            "AAAA records that dnslb manages",
        )


def hinted_ips(rdata: bytes) -> Iterator[str]:
    """Yield the hinted addresses in an HTTPS record's data, tolerating truncated data.

    The data consists of a priority, a target name, and then key-value parameters.
    """
    try:
        offset = name_end_offset(rdata, 2)
    except IndexError:
        return
    while offset + 4 <= len(rdata):
        param_key, size = QUESTION_STRUCT.unpack_from(rdata, offset)
        value = rdata[offset + 4 : offset + 4 + size]
        offset = offset + 4 + size
        if (address_size := _HINT_ADDRESS_BYTES.get(param_key)) is not None:
            for octets in batched(value, address_size, strict=False):
                if len(octets) == address_size:
                    yield str(ipaddress.ip_address(bytes(octets)))
