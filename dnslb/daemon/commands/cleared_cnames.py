"""Keeps ``clear --wait`` from passing a release that breaks only the site of a CNAME."""

from __future__ import annotations

from collections.abc import Collection, Iterator

import trio

from dnslb.api.server_names import server_list
from dnslb.daemon.commands.cname_site_checks import Finding, Findings, list_names
from dnslb.daemon.commands.machine_routes import MachineRoutes
from dnslb.model.views.status import Status
from dnslb.net.clock import mono_s
from dnslb.net.watchable import Watchable

_LOOKUP_S_MAX = 1.0
_LOOKUP_AGE_S_MAX = 10.0
_RETRY_S = 1.0


class ClearedCnames:
    """Checks the CNAMEs that lead to a cleared server through its names."""

    def __init__(self, status: Watchable[Status], routes: MachineRoutes) -> None:
        self._status = status
        self._routes = routes
        self._findings: Findings = {}

    async def find_problem(
        self, pairs: Collection[tuple[str, str]], deadline_mono: float
    ) -> str | None:
        """Check the sites on these names and addresses, and describe any that fail only there.

        Such a site may still be starting, so it has until the deadline to pass.
        """
        routes = self._routes
        lookup_s = min(_LOOKUP_S_MAX, max(deadline_mono - mono_s(), 0.0) / 2)
        await routes.targets.refresh(self._status.value, lookup_s, _LOOKUP_AGE_S_MAX)
        sites = routes.cname_sites(self._status.value, pairs)
        self._findings = await routes.site_checks.judge_cleared(sites, deadline_mono)
        failed = [site for site, finding in self._findings.items() if finding is Finding.HARMED]
        while failed and mono_s() + _RETRY_S < deadline_mono:
            await trio.sleep(_RETRY_S)
            retried = await routes.site_checks.judge_cleared(failed, deadline_mono)
            failed = [site for site in failed if retried[site] is not Finding.WORKS]
        if not failed:
            return None
        addresses = sorted({site.address for site in failed})
        servers = server_list(addresses, self._status.value.server_by_address, 3)
        names = list_names({site: self._findings[site] for site in failed}, Finding.HARMED)
        return f"the checks of {names} (CNAME) fail on {servers}, but pass on another server"

    def describe_exceptions(self) -> Iterator[str]:
        """Yield lines with the CNAMEs for which a successful wait does not vouch."""
        if names := list_names(self._findings, Finding.WORKS_NOWHERE):
            yield f"the checks of {names} (CNAME) fail; ignored, because no other server passes"
        if names := list_names(self._findings, Finding.UNCHECKED):
            yield f"the leader could not check {names} (CNAME) on every cleared address"
