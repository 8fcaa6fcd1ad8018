"""Detects a failed site that may be withdrawn entirely."""

from collections import Counter
from collections.abc import Mapping

from dnslb.model.balancers.loadbalancer import share_of
from dnslb.model.state.decision_rows import LbAddress
from dnslb.model.state.decision_settings import Settings


class SiteOutageDetector:
    """Counts each site's withdrawals in the guard's window, including those now planned.

    The failure of one site is an ordinary event, so its addresses are exempt from the withdrawal
    limit. If a second site has also lost more than `max-withdraw-total` of its addresses, the
    agents may be wrong, and no site is exempt (`guard.md` 4.4). Endpoints without a site count as
    one more site, which is never exempt. A failed address keeps its site after its removal.
    That is not stored, so a new leader counts it for no site, rather than for a second one.
    """

    def __init__(self, settings: Settings, site_by_failure: Mapping[LbAddress, str | None]) -> None:
        self._settings = settings
        self._site_by_failure = dict(site_by_failure)

    def add(self, lb_address: LbAddress, site: str) -> None:
        self._site_by_failure[lb_address] = site

    def failed_site(self) -> str | None:
        """Return the site that is exempt from the withdrawal limit, or None."""
        settings = self._settings
        share = settings.guard.max_withdraw_total
        sizes = Counter(settings.site_address_counts)
        lost = Counter[str]()
        for lb_address, former_site in self._site_by_failure.items():
            if former_site is None and not self._is_listed(lb_address):
                continue
            site = settings.site_of(lb_address)
            if former_site and not site:
                sizes[former_site] += 1
            lost[site or former_site or ""] += 1
        worst_site = max(sorted(lost), key=lost.__getitem__, default="")
        peers = sizes.keys() - {worst_site}
        if not (worst_site and peers and share > 0):
            return None
        are_others_within_limit = all(lost[site] <= share_of(share, sizes[site]) for site in peers)
        return worst_site if are_others_within_limit else None

    def _is_listed(self, lb_address: LbAddress) -> bool:
        lb = self._settings.by_name.get(lb_address[0])
        return lb is not None and lb_address[1] in lb.addresses
