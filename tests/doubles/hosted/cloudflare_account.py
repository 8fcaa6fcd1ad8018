"""A Cloudflare account with many zones and one rate limit, for tests on a mock clock."""

import json
import math
from dataclasses import dataclass, field

import httpx
import trio

from dnslb.net.http.client import ClientResponse, HttpFailure
from tests.doubles.hosted.api import ZONE, Call, Reply
from tests.doubles.hosted.cloudflare import ZONE_ID, Cloudflare
from tests.doubles.hosted.cloudflare_server import (
    CALLS_MAX,
    RATE_LIMIT_WINDOW_S,
    RateLimitedCloudflare,
)

CALL_S = 0.2
REFILL_PER_S = CALLS_MAX / RATE_LIMIT_WINDOW_S


@dataclass
class CloudflareAccount(RateLimitedCloudflare):
    """Serves each zone's records from its own double, in which the zone is named `ZONE`."""

    doubles_by_zone: dict[str, Cloudflare] = field(default_factory=dict)
    is_reachable: bool = True

    @classmethod
    def with_zones(cls, count: int, addresses: tuple[str, ...]) -> CloudflareAccount:
        """Return an account whose zones have ``addresses`` at their apex."""
        account = cls(zones=[], clock=trio.current_time)
        for index in range(count):
            zone = f"c{index}.example"
            account.zones.append({"id": f"{index:032}", "name": zone})
            account.doubles_by_zone[zone] = Cloudflare()
            account.doubles_by_zone[zone].put_rrset(ZONE, "A", 60, addresses)
        return account

    def use_calls(self, count: int) -> None:
        """Make calls as another tool would."""
        self.call_times.extend([self.clock()] * count)

    def count_zones_with(self, address: str) -> int:
        return sum(address in double.fields_at(ZONE) for double in self.doubles_by_zone.values())

    def handle(self, call: Call) -> Reply:
        if "/dns_records" not in call.path:
            return super().handle(call)
        zone_id = call.path.split("/")[4]
        zone = self.zones[int(zone_id)]["name"]
        renamed_call = call._replace(
            path=call.path.replace(zone_id, ZONE_ID),
            query={key: value.replace(zone, ZONE) for key, value in call.query.items()},
            body=call.body.replace(zone.encode(), ZONE.encode()),
        )
        reply = self.doubles_by_zone[zone].handle(renamed_call)
        return reply._replace(body=json.loads(json.dumps(reply.body).replace(ZONE, zone)))

    async def send_request(
        self, _client: object, request: httpx.Request, *_: object, **__: object
    ) -> ClientResponse:
        """Stand in for `dnslb.providers.common.http_api.send_request`, without a socket."""
        await trio.sleep(CALL_S / 2)
        if not self.is_reachable:
            raise HttpFailure("network is unreachable", was_sent=False)
        url = request.url
        call = Call(request.method, url.path, dict(url.params), request.headers, request.content)
        reply = self.reply_to(call)
        await trio.sleep(CALL_S / 2)
        headers = {name.lower(): value for name, value in reply.headers.items()}
        return ClientResponse(reply.status, headers, json.dumps(reply.body).encode())


@dataclass
class RefillingAccount(CloudflareAccount):
    """An account whose limit is a bucket that regains four calls a second, not a sliding window.

    Real headers suggest this, but Cloudflare documents neither.
    """

    _refill_count: int = 0

    def use_calls(self, count: int) -> None:
        self._refill()
        super().use_calls(count)

    def reply_to(self, call: Call) -> Reply:
        self._refill()
        return super().reply_to(call)

    def _refill(self) -> None:
        refill_count = int(self.clock() * REFILL_PER_S)
        for _ in range(min(refill_count - self._refill_count, len(self.call_times))):
            self.call_times.popleft()
        self._refill_count = refill_count

    def _limit_headers(self, now: float) -> dict[str, str]:
        if now < self.blocked_until:
            return super()._limit_headers(now)
        used_calls = len(self.call_times)
        full_in_s = math.ceil(used_calls / REFILL_PER_S)
        return {"Ratelimit": f'"default";r={CALLS_MAX - used_calls};t={full_in_s}'}
