"""The drains and forces that the operator has issued, and the endpoints that each one covers."""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

lazy from tests.generated.ground_truth import Balancer, ServerEntry


@dataclass(eq=False)
class Override:
    """One command that has not been cleared. An address or a site has at most one."""

    kind: str
    target: str
    """The address or CNAME target, or ``site:NAME``."""
    subject: str
    """What the operator typed: the target, a machine's name, a URL or a port."""
    lb: str
    revisions_by_fqdn: dict[str, int]
    """The `ServerEntry.check_revision` at each name where an endpoint was certainly selected."""
    acknowledged_at: float = math.inf
    absent_from_fqdns: set[str] = field(default_factory=set)
    """The names from which the address has been absent since."""
    has_lapsed: bool = False
    """Whether no name had the address at some time, after which later names may not inherit it."""
    site_values: set[str] = field(default_factory=set)
    """For a site, every address that it has had since the command."""
    unlabelled: set[tuple[str, str]] = field(default_factory=set)
    """Each name that had one of those outside the site from the start, with that address."""
    machine: list[Override] = field(default_factory=list, repr=False)
    """If the command named a machine, one override for each of its addresses, including this."""

    @property
    def parts(self) -> list[Override]:
        """All overrides of the command, which are accepted, refused and cleared together."""
        return self.machine or [self]

    @property
    def is_site(self) -> bool:
        return self.target.startswith("site:")

    @property
    def covers_all_names(self) -> bool:
        """Whether neither a URL, a port nor ``--lb`` limits the names."""
        return (self.subject == self.target or bool(self.machine)) and not self.lb

    def is_in_site(self, entry: ServerEntry) -> bool:
        return entry.is_listed and self.target == f"site:{entry.site}"

    def note_endpoints(self, balancers: Iterable[Balancer]) -> None:
        """Remember the addresses that a site's command covers now."""
        if not self.is_site:
            return
        entries = [
            (balancer.name.fqdn, entry)
            for balancer in balancers
            if self.lb in ("", balancer.name.fqdn)
            for entry in balancer.listed_entries
        ]
        inside = {(fqdn, entry.value) for fqdn, entry in entries if self.is_in_site(entry)}
        new_values = {value for _, value in inside} - self.site_values
        self.site_values |= new_values
        self.unlabelled |= {(fqdn, e.value) for fqdn, e in entries if e.value in new_values}
        self.unlabelled -= inside

    def note_clear(self, cleared: Override) -> None:
        """Release an address that has left this site, because its own override is cleared."""
        if cleared.covers_all_names:
            self.site_values.discard(cleared.target)
        else:
            self.unlabelled.update((fqdn, cleared.target) for fqdn in cleared.revisions_by_fqdn)

    def covers(self, balancer: Balancer, entry: ServerEntry) -> bool:
        """Return whether the guarantee applies: to an address, whatever its label or source."""
        fqdn = balancer.name.fqdn
        if self.is_site and self.lb not in ("", fqdn):
            return False
        if self.is_site:
            was_covered = (
                entry.value in self.site_values and (fqdn, entry.value) not in self.unlabelled
            )
            return self.is_in_site(entry) or (was_covered and self.kind != "force-up")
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
