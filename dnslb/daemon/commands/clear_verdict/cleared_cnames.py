"""Keeps ``clear --wait`` from passing a release that breaks only the site of a CNAME.

If the server is still down, the command keeps the drain and repeats the check until a second before
``--timeout``. It does not wait in a name with ``enough`` or ``role``, where the server may be a
replica.

If a CNAME fails after the drain has ended, the server stays in DNS, and the reply tells the
operator to drain it again.
"""

from collections.abc import Collection, Iterator

import trio

from dnslb.api.server_names import server_list
from dnslb.daemon.commands.routes.cname_site_checks import Finding, list_names
from dnslb.daemon.commands.routes.cname_sites import CnameSite, find_cname_sites, is_down
from dnslb.daemon.commands.routes.machine_routes import MachineRoutes
from dnslb.daemon.commands.routes.record_index import RecordIndex
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import mono_s
from dnslb.net.watchable import Watchable

_LOOKUP_S_MAX = 1.0
_LOOKUP_AGE_S_MAX = 10.0
_RETRY_S = 1.0


class ClearedCnames:
    """Checks the CNAMEs that lead to a cleared server through its names."""

    def __init__(self, status: Watchable[ControllerStatus], routes: MachineRoutes) -> None:
        self._status = status
        self._routes = routes
        self._findings: dict[CnameSite, Finding] = {}

    async def find_problem(
        self, pairs: Collection[tuple[str, str]], deadline_mono: float, startup_s: float = 0.0
    ) -> str | None:
        """Check the sites on these names and addresses, and describe any that fail only there.

        Such a site may still be starting, so it has until the deadline to pass. If its server is
        down at first, it has ``startup_s`` longer.
        """
        routes = self._routes
        lookup_s = min(_LOOKUP_S_MAX, max(deadline_mono - mono_s(), 0.0) / 2)
        await routes.targets.refresh(self._status.value, lookup_s, _LOOKUP_AGE_S_MAX)
        down = self._sites_on_down_addresses(pairs)
        if down:
            deadline_mono += startup_s
        sites = self._sites_on(pairs)
        self._findings = dict(await routes.site_checks.judge_cleared(sites, deadline_mono))
        while (pending := self._pending_sites(down)) and mono_s() + _RETRY_S < deadline_mono:
            await trio.sleep(_RETRY_S)
            down = self._sites_on_down_addresses(pairs)
            retried = await routes.site_checks.judge_cleared(pending, deadline_mono)
            for site, finding in retried.items():
                if finding is Finding.WORKS or self._findings[site] is Finding.UNCHECKED:
                    self._findings[site] = finding
        if not pending:
            return None
        failed = [site for site in pending if self._findings[site] is Finding.HARMED]
        addresses = sorted({site.address for site in failed or pending})
        servers = server_list(addresses, self._status.value.server_by_address, 3)
        if not failed:
            names = list_names(self._findings, Finding.UNCHECKED)
            return f"the leader could not check {names} (CNAME) on {servers} in time"
        names = list_names(self._findings, Finding.HARMED)
        return f"the checks of {names} (CNAME) fail on {servers}, but pass on another server"

    def _pending_sites(self, down: Collection[CnameSite]) -> list[CnameSite]:
        """Return the sites to retry; the servers of ``down`` were down when the round began."""
        # While a machine boots, its checks time out, which can take longer than a round.
        starting = {(site.name, site.address) for site in down}
        return [
            site
            for site, finding in self._findings.items()
            if finding is Finding.HARMED
            or (finding is Finding.UNCHECKED and (site.name, site.address) in starting)
        ]

    def _sites_on_down_addresses(self, pairs: Collection[tuple[str, str]]) -> list[CnameSite]:
        return self._sites_on([pair for pair in pairs if is_down(self._status.value, *pair)])

    def _sites_on(self, pairs: Collection[tuple[str, str]]) -> list[CnameSite]:
        index = RecordIndex(self._status.value)
        return find_cname_sites(index, pairs, self._routes.targets.managed_by_target())

    def describe_exceptions(self) -> Iterator[str]:
        """Yield lines with the CNAMEs for which a successful wait does not vouch."""
        if names := list_names(self._findings, Finding.WORKS_NOWHERE):
            yield f"the checks of {names} (CNAME) fail; ignored, because no other server passes"
        if names := list_names(self._findings, Finding.UNCHECKED):
            yield f"the leader could not check {names} (CNAME) on every cleared address"
