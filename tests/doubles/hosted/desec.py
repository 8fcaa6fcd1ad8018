"""deSEC's API for RRsets.

As documented: a bulk PATCH is atomic, no records delete an RRset, and the domain's minimum TTL
applies to every type.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.doubles.hosted.api import (
    API_TOKEN,
    INNER_ZONE,
    ZONE,
    Call,
    FakeHostedApi,
    Reply,
    RRsets,
    full_name,
    to_relative_name,
)


@dataclass
class Desec(FakeHostedApi):
    rrsets_by_key: RRsets = field(default_factory=dict)
    minimum_ttl: int = 60

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        self.rrsets_by_key.pop((name, rtype), None)
        if values:
            self.rrsets_by_key[name, rtype] = ttl, sorted(values)

    def rrsets(self) -> RRsets:
        return dict(self.rrsets_by_key)

    def handle(self, call: Call) -> Reply:
        if call.headers.get("Authorization") != f"Token {API_TOKEN}":
            return Reply(401, {"detail": "Invalid token."})
        if call.method != "GET" and self.is_read_only:
            return Reply(403, {"detail": "Insufficient token permissions."})
        if (call.method, call.path) == ("GET", "/"):
            minimum_ttl = self.minimum_ttl
            return Reply(200, [{"name": n, "minimum_ttl": minimum_ttl} for n in (ZONE, INNER_ZONE)])
        if (call.method, call.path) == ("GET", f"/{ZONE}/rrsets/"):
            listing = [
                {"subname": to_relative_name(name), "type": rtype, "ttl": ttl, "records": values}
                for (name, rtype), (ttl, values) in self.rrsets_by_key.items()
            ]
            page, next_offset = self.page_at(listing, call.query.get("cursor"), 500)
            link = f'<{self.url}{call.path}?cursor={next_offset}>; rel="next"'
            return Reply(200, page, {"Link": link} if next_offset else {})
        if (call.method, call.path) != ("PATCH", f"/{ZONE}/rrsets/"):
            return Reply(404, {"detail": "Not found."})
        changes = json.loads(call.body)
        if any(not self.minimum_ttl <= int(change["ttl"]) <= 86400 for change in changes):
            return Reply(400, [{"ttl": [f"The minimum is {self.minimum_ttl}."]}])
        for change in changes:
            self.put_rrset(
                full_name(change["subname"]), change["type"], int(change["ttl"]), change["records"]
            )
        return Reply(200, changes)
