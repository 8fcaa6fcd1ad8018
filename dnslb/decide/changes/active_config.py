"""Compares this instance's configuration with the active one: the one last used to write DNS.

Members of a cluster can have different files during a rollout, or by accident. A new leader holds
the changes that only its own configuration would cause, until an operator approves them or all
voters have the same configuration. Failover continues meanwhile (`leadership.md` 3.5). A change
with an uncertain cause is attributed to the configuration, and is held.

Raft members compare a digest of their load balancers, agents and guard settings, and raise an alert
if they differ. A leader whose file lacks an active name cannot fail that name over, and raises a
critical alert. Replicas that share a Lease do not know each other's files, so the holder's file
applies (`active_names.py`).

The digests include the checks' ids, which can change with an upgrade. Migrated digests are
therefore compared only by their addresses and priorities, until this release's own replace them.
They are computed from the checks as the journal records them, so that a replay gets the same.

A ``[discover]`` table stands for all of its names, which are not part of the configuration.

An outdated leader keeps the auto-detected checks and discovered endpoints that it does not use. If
the other agents run a different check for an address, it treats that address as unknown. A website
check with another interval counts as a different check, except between Raft members and across a
reload.
"""

from collections.abc import Collection, Iterable, Mapping
from operator import is_

from dnslb.decide.changes.active_names import ActiveNameTracker
from dnslb.decide.changes.config_digests import (
    DigestComparison,
    deletion_digests,
    endpoint_digests,
    load_balancer_digests,
    mixed_digest,
    without_configuration_changes,
)
from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.model.balancers.discovered_names import table_key
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.redacted_checks import redact_load_balancer
from dnslb.model.state.decision_rows import ConfigDigests
from dnslb.model.state.decision_settings import Settings


class ActiveConfigTracker:
    """Tracks the cluster's active configuration, and decides when the local one replaces it.

    This instance's configuration of a load balancer becomes active in any of these cases:

    - No configuration is stored for that load balancer.
    - All voters have the same configuration.
    - An operator approves the change.
    - Its digests were migrated, and have the same addresses and priorities.
    - The leader reloads its file, and the configuration that it had before was the active one.
    """

    def __init__(self) -> None:
        self._digest = ""
        # What this instance's configuration has: load balancers by name, and templates by table.
        self._lbs_by_name: dict[str, LoadBalancer] = {}
        self._settings = Settings()
        # The digest of each load balancer in this instance's configuration, by name.
        self._local_digests: dict[str, bytes] = {}
        self._agreed_digest = ""
        self._stored = ConfigDigests()
        self._last_inputs: tuple[object, ...] = ()
        # The names for which this instance's configuration is to become the active one.
        self._names_to_activate: set[str] = set()
        self._invalid_names: set[str] = set()
        """The load balancers that are invalid in this instance's configuration.

        They keep their previously active configuration.
        """
        # The configuration that is to become active but is not stored yet.
        self.pending_digests: ConfigDigests | None = None
        # Incremented whenever ``active_digests`` or ``pending_digests`` may have changed.
        self.revision = 0
        # Replicas with a Lease have no active configuration, only active names.
        self.names = ActiveNameTracker()

    def configure(self, settings: Settings, *, is_leader: bool) -> None:
        """Use new settings, as after a reload.

        If this is the leader and its previous configuration of a load balancer was the active one,
        the new configuration becomes active without approval.
        """
        self.names.configure(settings)
        old_digests = self._local_digests
        stored_digests_by_name = self._stored.by_name
        lbs: dict[str, LoadBalancer] = {}
        if settings.digest:
            lbs = {lb.name: lb for lb in settings.loadbalancers if not lb.table}
            lbs |= {table_key(lb): lb for lb in settings.templates}
        self._invalid_names = {key for key, lb in lbs.items() if lb.fault}
        deletions = deletion_digests(settings)
        earlier = deletion_digests(self._settings)
        self._digest = settings.digest
        self._settings = settings
        old_lbs, self._lbs_by_name = self._lbs_by_name, lbs
        same = {k for k in lbs if lbs[k] is old_lbs.get(k) and deletions.get(k) == earlier.get(k)}
        if len(same) == len(lbs) == len(old_lbs):
            return
        self._local_digests = {}
        for key, lb in lbs.items():
            if lb.fault:
                continue
            if key in same:
                self._local_digests[key] = old_digests[key]
            else:
                digests = load_balancer_digests(redact_load_balancer(lb))
                self._local_digests[key] = digests + deletions.get(key, b"")
        if is_leader and self._last_inputs:
            names = {*old_digests, *self._local_digests}
            self._names_to_activate |= {
                name for name in names if stored_digests_by_name.get(name) == old_digests.get(name)
            }

    def set_agreed_digest(self, digest: str) -> None:
        """Record the digest of the configuration that all voters share; "" if they differ."""
        self._agreed_digest = digest

    @property
    def is_agreed(self) -> bool:
        """Whether all voters have this instance's configuration."""
        return self._agreed_digest == self._digest

    def on_lease_lost(self) -> None:
        """Discard the pending updates of the active configuration, because the next leader may
        activate its own configuration.
        """
        self._last_inputs = ()
        self._names_to_activate = set()
        self.pending_digests = None

    def refresh(self, stored_digests: ConfigDigests, *, can_store: bool) -> None:
        """Set ``pending_digests`` to any update that the stored active configuration needs.

        The leader calls this before it plans DNS changes. ``can_store`` is false after a failed
        attempt to store an update. In that case the stored configuration stays active, and failover
        continues.
        """
        inputs = (stored_digests, self._local_digests, self._agreed_digest, can_store)
        if len(self._last_inputs) and all(map(is_, inputs, self._last_inputs, strict=False)):
            return
        self._last_inputs = inputs
        self._stored = stored_digests
        self.revision += 1
        self.pending_digests = None
        if not self._digest:
            return
        if not stored_digests.digest or self._agreed_digest == self._digest:
            self._names_to_activate = {*stored_digests.by_name, *self._local_digests}
        migrated_keys = stored_digests.migrated_names.intersection(self._local_digests)
        self._names_to_activate |= {
            key for key in migrated_keys if self._has_same_addresses(stored_digests, key)
        }
        new_digests = self._with_local(stored_digests, self._names_to_activate)
        if new_digests == stored_digests:
            self._names_to_activate = set()
        elif can_store:
            self.pending_digests = new_digests

    @property
    def active_digests(self) -> ConfigDigests | None:
        """The cluster's active configuration; None if none is stored, or for a single instance."""
        digests = self.pending_digests or self._stored
        return digests if self._digest and digests.digest else None

    @property
    def mismatched_config(self) -> ConfigDigests | None:
        """The active configuration, if this instance leads with a different one."""
        digests = self.active_digests if self._last_inputs else None
        return digests if digests is not None and digests.digest != self._digest else None

    @property
    def missing_names(self) -> Collection[str]:
        """The names and tables that only the active configuration has, if this instance leads
        without it.
        """
        if (digests := self.mismatched_config) is None:
            return self.names.missing_names if self._last_inputs else frozenset()
        missing_keys = digests.by_name.keys() - self._local_digests.keys() - self._invalid_names
        return {name for name in missing_keys if name not in self._settings.by_name}

    def differs(self, name: str) -> bool:
        """Return whether the active configuration of this load balancer differs from ours."""
        digests = self.active_digests
        key = self._key(name)
        return digests is not None and digests.by_name.get(key) != self._local_digests.get(key)

    def lacks_endpoints(self, name: str) -> bool:
        """Return whether this instance leads without some of a load balancer's active endpoints.

        An endpoint with another check or priority counts as missing. A discovered name lacks none,
        because all members use the same discovery results.
        """
        if (digests := self.mismatched_config) is None:
            return False
        own_digests = endpoint_digests(self._local_digests.get(name, b""))
        return not own_digests.issuperset(endpoint_digests(digests.by_name.get(name, b"")))

    def _key(self, name: str) -> str:
        """Return what stands for a name in the active configuration: itself, or its table.

        A name that is discovered here stands for itself while the active one has it in ``[lb]``.
        """
        lb = self._settings.by_name.get(name)
        digests = self.pending_digests or self._stored
        return lb.table if lb and lb.table and name not in digests.by_name else name

    def allowed_part(self, diff: RRsetDifference) -> RRsetDifference:
        """Return ``diff`` without the changes that need configuration approval.

        A change needs approval if it results only from this instance's configuration differing from
        the active one. If there is no such change, ``diff`` itself is returned.
        """
        digests = self.active_digests
        name = diff.balancer.lb.name
        if digests is None or not self.differs(name):
            return diff
        comparison = self._compare(digests, self._key(name), diff.balancer.lb)
        allowed = without_configuration_changes(diff, comparison)
        return diff if (allowed.wanted, allowed.ttl) == (diff.wanted, diff.ttl) else allowed

    def _compare(
        self, digests: ConfigDigests, key: str, lb: LoadBalancer
    ) -> DigestComparison | None:
        if key not in digests.by_name:
            return None
        sources = redact_load_balancer(self._lbs_by_name.get(key, lb)).sources
        lb = redact_load_balancer(lb)
        is_migrated = key in digests.migrated_names
        return DigestComparison(digests.by_name[key], lb, sources, is_migrated=is_migrated)

    def _has_same_addresses(self, digests: ConfigDigests, key: str) -> bool:
        """Return whether a name has the same addresses and priorities here as in ``digests``."""
        comparison = self._compare(digests, key, self._lbs_by_name[key])
        # Each address has a fixed number of digests, so a longer value has an address that we lack.
        has_same_count = len(digests.by_name[key]) == len(self._local_digests[key])
        return has_same_count and comparison is not None and comparison.has_all_our_addresses()

    def digests_after_approving(self, names: Iterable[str]) -> ConfigDigests:
        """Return what the active configuration would be if this instance's version of ``names``
        were approved.
        """
        return self._with_local(self._stored, self._names_to_activate.union(map(self._key, names)))

    def _with_local(self, base_digests: ConfigDigests, names: set[str]) -> ConfigDigests:
        names = names - self._invalid_names
        digests_by_name: Mapping[str, bytes] = {
            **{name: digest for name, digest in base_digests.by_name.items() if name not in names},
            **{name: self._local_digests[name] for name in names & self._local_digests.keys()},
        }
        if digests_by_name == self._local_digests:
            return ConfigDigests(self._digest, digests_by_name)
        migrated_names = base_digests.migrated_names - names
        if digests_by_name == base_digests.by_name:
            return ConfigDigests(base_digests.digest, digests_by_name, migrated_names)
        # No member has this mixture of two configurations, so none may be preferred for having it.
        digest = mixed_digest(base_digests.digest, self._digest)
        return ConfigDigests(digest, digests_by_name, migrated_names)
