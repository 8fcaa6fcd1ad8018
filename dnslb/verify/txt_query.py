"""Queries the name servers of a zone for the TXT records at a name."""

import trio

from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import TxtQueryResult
from dnslb.net.dns.wire import TXT
from dnslb.verify.dns_query import (
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    is_authoritative,
    to_serial,
)
from dnslb.verify.servers import QUERY_S_MAX, ServerFinder


class TxtRecordQuerier:
    """Queries a TXT record on each of a zone's name servers, to find out which zone version each
    serves.
    """

    def __init__(self, finder: ServerFinder, client: DnsQueryClient) -> None:
        self._finder = finder
        self._client = client

    async def query(self, zone: str, name: str) -> list[TxtQueryResult]:
        """Return the response of each server that is authoritative for ``zone``."""
        try:
            zone_servers = await self._finder.find(zone)
        except NameServersUnknown:
            return []  # The verifier already reports that the name servers are unknown.
        served_texts: list[TxtQueryResult] = []
        async with trio.open_nursery() as nursery:
            for server in zone_servers.servers:
                nursery.start_soon(self._collect_served_text, server, zone, name, served_texts)
        return served_texts

    async def _collect_served_text(
        self, server: NameServer, zone: str, name: str, served_texts: list[TxtQueryResult]
    ) -> None:
        question = Question(zone, "SOA")
        response = await self._client.exchange(server, question, QUERY_S_MAX)
        serial = response if isinstance(response, QueryFailure) else to_serial(question, response)
        if isinstance(serial, QueryFailure):
            return
        texts = await query_texts(self._client, server, name)
        if not isinstance(texts, QueryFailure):
            served_texts.append(TxtQueryResult(serial, texts, server.detected))


async def query_texts(
    client: DnsQueryClient, server: NameServer, name: str
) -> tuple[str, ...] | QueryFailure:
    """Return the TXT records that a server has at ``name``, or why its response is unusable."""
    response = await client.exchange(server, Question(name, "TXT"), QUERY_S_MAX)
    if isinstance(response, QueryFailure):
        return response
    if not is_authoritative(response):
        return QueryFailure("gives no authoritative response")
    rrset = response.find_rrset(name, TXT)
    # Strip the length byte. Only TXT records that consist of a single string matter here.
    return tuple(rdata[1:].decode("latin-1") for rdata in rrset.rdatas) if rrset else ()
