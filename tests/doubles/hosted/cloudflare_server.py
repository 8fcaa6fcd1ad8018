"""Runs the Cloudflare double on a loopback port, for trials and benchmarks.

    python -m tests.doubles.hosted.cloudflare_server --port 8787 --proxied www=192.0.2.1

It serves the zone example.org, prints each call, and enforces Cloudflare's rate limit.
"""

import argparse
import contextlib
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.doubles.hosted.api import ZONE, Call, Reply, full_name
from tests.doubles.hosted.cloudflare import THROTTLED_REPLY, ZONE_ID, Cloudflare

CALLS_MAX, RATE_LIMIT_WINDOW_S = 1200, 300.0


@dataclass
class RateLimitedCloudflare(Cloudflare):
    """A Cloudflare double that rejects all calls for five minutes once its limit is exceeded."""

    clock: Callable[[], float] = time.monotonic
    log: Callable[[str], object] = lambda line: None
    call_times: deque[float] = field(default_factory=lambda: deque(maxlen=CALLS_MAX))
    blocked_until: float = -math.inf

    def reply_to(self, call: Call) -> Reply:
        now = self.clock()
        is_limit_reached = (
            len(self.call_times) == CALLS_MAX and now - self.call_times[0] < RATE_LIMIT_WINDOW_S
        )
        if is_limit_reached and now >= self.blocked_until:
            self.blocked_until = now + RATE_LIMIT_WINDOW_S
        if now < self.blocked_until:
            retry_after_s = math.ceil(self.blocked_until - now)
            reply = THROTTLED_REPLY._replace(headers={"Retry-After": str(retry_after_s)})
        else:
            self.call_times.append(now)
            reply = super().reply_to(call)
        reply = reply._replace(headers={**reply.headers, **self._limit_headers(now)})
        self.log(f"{reply.status} {call.method} {call.path} {call.body.decode() or call.query}")
        return reply

    def _limit_headers(self, now: float) -> dict[str, str]:
        """Report the calls that are left. That the window slides is an assumption."""
        if now < self.blocked_until:
            calls_left, reset_time = 0, self.blocked_until
        else:
            while now - self.call_times[0] >= RATE_LIMIT_WINDOW_S:
                self.call_times.popleft()
            calls_left = CALLS_MAX - len(self.call_times)
            reset_time = self.call_times[0] + RATE_LIMIT_WINDOW_S
        return {
            "Ratelimit": f'"default";r={calls_left};t={math.ceil(reset_time - now)}',
            "Ratelimit-Policy": f'"default";q={CALLS_MAX};w={RATE_LIMIT_WINDOW_S:g}',
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_argument = parser.add_argument
    add_argument("--port", type=int, default=8787)
    add_argument(
        "--record", action="append", default=[], metavar="LABEL=ADDRESS", help="a DNS-only record"
    )
    add_argument(
        "--proxied", action="append", default=[], metavar="LABEL=ADDRESS", help="a proxied record"
    )
    add_argument("--filler", type=int, default=0, help="the number of unrelated records to add")
    add_argument("--delay", type=float, default=0.0, help="the seconds that each call takes")
    add_argument("--read-only", action="store_true", help="the token lacks DNS:Edit")
    add_argument("--no-zone-list", action="store_true", help="the token lacks Zone:Read")
    add_argument("--seconds", type=float, default=3600.0, help="when to stop")
    options = parser.parse_args()
    api = RateLimitedCloudflare(
        is_read_only=options.read_only,
        may_list_zones=not options.no_zone_list,
        log=lambda line: print(line, flush=True),
    )
    for record_specs, is_proxied in ((options.record, False), (options.proxied, True)):
        for label, _, address in (spec.partition("=") for spec in record_specs):
            api.add(full_name(label), address, proxied=is_proxied)
    for index in range(options.filler):
        api.add(f"host{index}.{ZONE}", "198.51.100.1")
    with api.serving(options.port, options.delay), contextlib.suppress(KeyboardInterrupt):
        api.log(f"url {api.url}/client/v4, token {api.token}, zone {ZONE} with the id {ZONE_ID}")
        time.sleep(options.seconds)


if __name__ == "__main__":
    main()
