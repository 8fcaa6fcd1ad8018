"""Sends the requests of ``dnslb init`` and ``check`` that a server may refuse, without a ban.

Commands store no refusals, so each run can provoke one more on an address in these cases:

- ``init`` guesses health paths, or sends an unrelated host name to recognize a default page.
- ``check`` repeats a failed check with another host name.
- The server has begun to refuse the changing query since the agent last ran.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable

import trio

from dnslb.model.balancers.auto_checks.responses import BAD_HOST_CODES
from dnslb.sources.prober.refusals import RefusalLedger, is_refusal
from dnslb.sources.prober.result import CheckResult

_NOW = 0.0
"""The ledger's time stands still, because each stage has its own event loop and clock."""


class Trials:
    """The trials of all names and stages of one run.

    An address gets one trial at a time, and none after it has refused one. ``ledger`` has the
    refusals that are already known.
    """

    def __init__(self, ledger: RefusalLedger | None = None) -> None:
        self._ledger = ledger or RefusalLedger()
        self._locks: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)

    async def send[T](
        self,
        address: str,
        request: Callable[[], Awaitable[T]],
        status_of: Callable[[T], int],
        *,
        is_guessed_path: bool,
    ) -> T | None:
        """Return the response to ``request``; None if the address has refused a trial."""
        async with self._locks[address]:
            if self._ledger.has_recent_refusal(address, _NOW):
                return None
            was_refused = True  # A cancelled request may have been.
            try:
                response = await request()
                status = status_of(response)
                # The jails nginx-bad-request and apache-auth count the statuses for a bad host.
                was_refused = status in BAD_HOST_CODES or is_refusal(
                    status, is_guessed_path=is_guessed_path
                )
                return response
            finally:
                if was_refused:
                    self._ledger.record_refusal(address, _NOW)

    async def check_variant(
        self, address: str, check: Callable[[], Awaitable[CheckResult]], failure: CheckResult
    ) -> CheckResult | None:
        """Like `send`, for a check with another host name than the one that had ``failure``."""

        def new_status(result: CheckResult) -> int:
            return 0 if result.http_status == failure.http_status else result.http_status

        return await self.send(address, check, new_status, is_guessed_path=False)
