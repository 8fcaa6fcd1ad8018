"""The drains and forces that the operator has issued, and the endpoints that each one covers."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tests.generated.ground_truth import Balancer, ServerEntry


@dataclass(eq=False)
class Override:
    """One command that has not been cleared. An address or a site has at most one."""

    kind: str
    target: str
    """The address or CNAME target, or ``site:NAME``."""
    subject: str
    """What the operator typed: the target, a URL or a port."""
    lb: str
    revisions_by_fqdn: dict[str, int]
    """The `ServerEntry.check_revision` at each name where an endpoint was certainly selected."""
    acknowledged_at: float = math.inf
    absent_from_fqdns: set[str] = field(default_factory=set)
    """The names from which the address has been absent since."""
    has_lapsed: bool = False
    """Whether no name had the address at some time, after which later names may not inherit it."""

    @property
    def is_site(self) -> bool:
        return self.target.startswith("site:")

    @property
    def covers_all_names(self) -> bool:
        """Whether neither a URL, a port nor ``--lb`` limits the names."""
        return self.subject == self.target and not self.lb

    def covers(self, balancer: Balancer, entry: ServerEntry) -> bool:
        fqdn = balancer.name.fqdn
        if self.is_site:
            return entry.is_listed and self.target == f"site:{entry.site}" and self.lb in ("", fqdn)
        if entry.value != self.target:
            return False
        if self.kind == "force-up":
            return self.revisions_by_fqdn.get(fqdn) == entry.check_revision
        return fqdn in self.revisions_by_fqdn or self.covers_all_names

    def has_last_resort(self, balancer: Balancer, entry: ServerEntry) -> bool:
        """Return whether this is a site's drain, a later name's, or perhaps another server's."""
        fqdn = balancer.name.fqdn
        if self.is_site or fqdn not in self.revisions_by_fqdn:
            return self.kind == "drain"
        return (
            self.kind == "drain"
            and fqdn in self.absent_from_fqdns
            and self.revisions_by_fqdn[fqdn] != entry.check_revision
        )
