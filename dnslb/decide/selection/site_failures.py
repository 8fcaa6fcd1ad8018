"""Detects a failed site that may be withdrawn entirely."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from dnslb.model.balancers.loadbalancer import share_of
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import LbAddress


class SiteOutageDetector:
    """Counts each site's withdrawals in the guard's window, including those now planned.

    The failure of one site is an ordinary event, so its addresses are exempt from the withdrawal
    limit. If a second site has also lost more than `max-withdraw-total` of its addresses, the
    agents may be wrong, and no site is exempt (`safety.md` 4.4). Endpoints without a site count as
    one more site, which is never exempt.
    """

    def __init__(self, settings: Settings, failed_lb_addresses: set[LbAddress]) -> None:
        self._settings = settings
        self._failed_lb_addresses = failed_lb_addresses

    def add(self, members: Iterable[LbAddress]) -> None:
        self._failed_lb_addresses.update(members)

    def failed_site(self) -> str | None:
        """Return the site that is exempt from the withdrawal limit, or None."""
        sizes, share = self._settings.site_address_counts, self._settings.guard.max_withdraw_total
        lost = Counter(map(self._settings.site_of, self._failed_lb_addresses))
        worst_site = max(sorted(lost), key=lost.__getitem__, default="")
        peers = sizes.keys() - {worst_site}
        if not (worst_site and peers and share > 0):
            return None
        are_others_within_limit = all(lost[site] <= share_of(share, sizes[site]) for site in peers)
        return worst_site if are_others_within_limit else None
