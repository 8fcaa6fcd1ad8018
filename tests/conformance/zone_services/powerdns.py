"""A real PowerDNS as a `ZoneService`, behind a proxy that can refuse calls."""

from collections.abc import Sequence

import httpx

from tests.doubles.hosted.api import ZONE, Call, FakeHostedApi, Reply, RRsets
from tests.patience import WAIT_TIMEOUT_S
from tests.system.servers.pdns import Pdns, make_api_rrset

_ROUTED_CONTENT_BY_TYPE = {
    "ALIAS": "cdn.example.net.",
    "LUA": "A \"pickrandom({'198.51.100.7', '198.51.100.8'})\"",
}
_DISABLED_PREFIX = "#"


class PowerDnsFront(FakeHostedApi):
    refusal = Reply(400, {"error": "no"})

    def __init__(self, server: Pdns, routed_rtype: str) -> None:
        super().__init__()
        self._server = server
        self._routed_rtype = routed_rtype

    def handle(self, call: Call) -> Reply:
        request = httpx.Request(
            call.method,
            self._server.url + call.path,
            params=call.query,
            headers=call.headers,
            content=call.body,
            extensions={"timeout": httpx.Timeout(WAIT_TIMEOUT_S).as_dict()},
        )
        with httpx.HTTPTransport(verify=False) as transport:  # Plain HTTP needs no CA bundle.
            response = transport.handle_request(request)
            return Reply(response.status_code, response.read().decode())

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        self._server.change(ZONE, make_api_rrset(name, rtype, *values, ttl=ttl))

    def rrsets(self) -> RRsets:
        return {
            key: (ttl, [value for value in values if not value.startswith(_DISABLED_PREFIX)])
            for key, (ttl, values) in self._server.records(ZONE).items()
        }

    def add_routed(self, name: str) -> None:
        self.put_rrset(name, self._routed_rtype, 60, [_ROUTED_CONTENT_BY_TYPE[self._routed_rtype]])

    def add_disabled(self, name: str, address: str) -> None:
        ttl, addresses = self.rrsets()[name, "A"]
        rrset = make_api_rrset(name, "A", *addresses, address, ttl=ttl)
        rrset["records"][-1]["disabled"] = True
        self._server.change(ZONE, rrset)

    def disabled_values(self) -> list[str]:
        values = (value for _, values in self._server.records(ZONE).values() for value in values)
        return [value[1:] for value in values if value.startswith(_DISABLED_PREFIX)]
