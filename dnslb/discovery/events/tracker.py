"""Keeps a cluster's `Outbox` up to date with its objects, their refusals and the status. No I/O."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.name_text import (
    NameContext,
    find_obstacles,
    name_reports,
    released_report,
)
from dnslb.discovery.events.outbox import Outbox, Reports
from dnslb.discovery.events.refusal_text import ignored_report, refusal_report
from dnslb.discovery.events.report import Report
from dnslb.discovery.refusal import Refusal
from dnslb.model.balancers.discovered_names import (
    DeclaredNames,
    NameTable,
    source_id,
)
from dnslb.model.caches import CacheKey
from dnslb.model.names import plain_name
from dnslb.model.views.status import ControllerStatus, LoadBalancerView, changed_views

type HostKey = tuple[str, str]
"""An object's label, and one of its hosts."""


class ReportTracker:
    """Follows the hosts of one Kubernetes source, and recomputes only those that have changed."""

    def __init__(self, source: str, declarations: DeclaredNames) -> None:
        self.outbox = Outbox()
        # The UID of each object, by label. It outlasts the object until its last Event is written.
        self.uids: dict[str, str] = {}
        self._source = source
        self._objects: Sequence[DeclaringObject] | None = None
        self._tables: Sequence[NameTable] = ()
        # The hosts outside all domains with their reports, for each object's hosts and by object.
        self._ignored_by_hosts: dict[tuple[str, ...], dict[str, Report]] = {}
        self._ignored: dict[HostKey, Report] = {}
        self._refusals: Sequence[Refusal] = ()
        self._refusals_by_host: dict[HostKey, list[Refusal]] = {}
        # The hosts that an object outside their namespace lists, in any cluster.
        self._copied_hosts: set[str] = set()
        # `NameContext.withdrawn`, for each load balancer that has such addresses.
        self._withdrawn: dict[str, frozenset[str]] = {}
        self._views: Mapping[str, LoadBalancerView] = {}
        self._views_by_name: dict[str, dict[str, LoadBalancerView]] = {}
        self._obstacles: dict[str, Report] = {}
        self._obstacle_inputs = CacheKey()
        self._pauses: object = None
        # The hosts that have had a load balancer since their last `released_report`.
        self._declared = set(_stored_hosts(source, declarations))
        # The objects that were there at the first reading, and so may have had Events already.
        self._initial_labels: set[str] = set()
        # Their hosts that an earlier leader published, until their first report. dnslb may not
        # read Events, so it must confirm even these: the newest could be about a past failure.
        self._already_published: set[HostKey] = set()

    def update(
        self,
        objects: Sequence[DeclaringObject],
        refusals: Sequence[Refusal],
        status: ControllerStatus,
        now_s: float,
    ) -> Iterator[None]:
        """Update the outbox, and yield after each host."""
        changed_keys = self._update_ignored_hosts(objects, status.name_tables)
        if self._objects is None:
            changed_keys |= self._declared
        self._update_objects(objects, now_s)
        changed_keys |= self._update_refusals(refusals)
        changed_keys |= self._update_views(status)
        changed_keys |= self._update_obstacles(status)
        for key in sorted(changed_keys):
            self._update_host(key, status, now_s)
            yield

    def _update_ignored_hosts(
        self, objects: Sequence[DeclaringObject], tables: Sequence[NameTable]
    ) -> set[HostKey]:
        if objects is self._objects and tables is self._tables:
            return set()
        cache = self._ignored_by_hosts if tables == self._tables else {}
        self._tables = tables
        self._ignored_by_hosts = {}
        old = self._ignored
        self._ignored = {}
        for obj in objects:
            if not obj.hosts and (obj.error or obj.host_problems):
                continue
            reports = cache.get(obj.hosts)
            if reports is None:
                hosts = (host.strip().lower().removesuffix(".") for host in obj.hosts or [""])
                reports = {h: r for h in hosts if (r := ignored_report(h, self._source, tables))}
            self._ignored_by_hosts[obj.hosts] = reports
            self._ignored.update(((obj.label, host), report) for host, report in reports.items())
        return {key for key, _ in old.items() ^ self._ignored.items()}

    def _update_objects(self, objects: Sequence[DeclaringObject], now_s: float) -> None:
        if objects is self._objects:
            return
        uids = {obj.label: obj.uid for obj in objects}
        if self._objects is None:
            self._initial_labels = set(uids)
        self._objects = objects
        for label, uid in uids.items() - self.uids.items():
            if label in self.uids:
                self._initial_labels.discard(label)
                self.outbox.repeat_reports(label, now_s)
            self.uids[label] = uid
        for label in self.uids.keys() - uids.keys():
            self._initial_labels.discard(label)
            if not self.outbox.has_object(label):
                del self.uids[label]

    def _update_refusals(self, refusals: Sequence[Refusal]) -> set[HostKey]:
        if refusals is self._refusals:
            return set()
        self._refusals = refusals
        old = self._refusals_by_host
        new: dict[HostKey, list[Refusal]] = {}
        for refusal in refusals:
            if refusal.place == self._source:
                new.setdefault((refusal.label, refusal.name), []).append(refusal)
        self._refusals_by_host = new
        changed_keys = {key for key in old.keys() | new.keys() if old.get(key) != new.get(key)}
        copied_hosts = {r.name for r in refusals if r.is_rival_claim and r.label}
        for host in copied_hosts ^ self._copied_hosts:
            changed_keys.update(self._keys_of(self._views_by_name.get(host, {}).values()))
        self._copied_hosts = copied_hosts
        return changed_keys

    def _update_views(self, status: ControllerStatus) -> set[HostKey]:
        views = status.loadbalancers
        old_views = self._views
        if views is old_views:
            return set()
        written_names = {change.key.name for change in status.changes if change.plan_id}
        self._views = views
        removed_views = [old_views[name] for name in old_views.keys() - views.keys()]
        changed_keys = set(self._keys_of(removed_views))
        for view in removed_views:
            by_provider = self._views_by_name[plain_name(view.name)]
            del by_provider[view.name]
            self._withdrawn.pop(view.name, None)
            if not by_provider:
                del self._views_by_name[plain_name(view.name)]
        for view in changed_views(views, old_views):
            self._views_by_name.setdefault(plain_name(view.name), {})[view.name] = view
            keys = set(self._keys_of([view]))
            changed_keys |= keys
            if view.name in old_views:
                changed_keys.update(self._keys_of([old_views[view.name]]))
                self._track_withdrawals(old_views[view.name], view)
            elif view.published and view.name not in written_names:
                self._already_published.update(k for k in keys if k[0] in self._initial_labels)
        return changed_keys

    def _track_withdrawals(self, old_view: LoadBalancerView, view: LoadBalancerView) -> None:
        earlier = self._withdrawn.pop(view.name, frozenset()).union(old_view.published or ())
        absent = (down.address for down in view.down_addresses if not down.published)
        if withdrawn := earlier.intersection(absent):
            self._withdrawn[view.name] = withdrawn

    def _update_obstacles(self, status: ControllerStatus) -> set[HostKey]:
        inputs = (status.attention, status.changes, status.operator.pauses)
        if not self._obstacle_inputs.update(*inputs):
            return set()
        old = self._obstacles
        self._obstacles = find_obstacles(status)
        subjects = {subject for subject, _ in old.items() ^ self._obstacles.items()}
        are_pauses_changed = status.operator.pauses != self._pauses
        self._pauses = status.operator.pauses
        if not (subjects or are_pauses_changed):
            return set()
        affected_views = (
            view
            for view in self._views.values()
            if are_pauses_changed or view.name in subjects or view.zone in subjects
        )
        return set(self._keys_of(affected_views))

    def _keys_of(self, views: Iterable[LoadBalancerView]) -> Iterator[HostKey]:
        for view in views:
            for label, source in view.declared_by:
                if source == self._source:
                    yield label, plain_name(view.name)

    def _update_host(self, key: HostKey, status: ControllerStatus, now_s: float) -> None:
        label, host = key
        views = list(self._views_by_name.get(host, {}).values())
        own_views = [view for view in views if (label, self._source) in view.declared_by]
        reports = [refusal_report(refusal) for refusal in self._refusals_by_host.get(key, ())]
        if key in self._ignored:
            reports.append(self._ignored[key])
        for view in own_views:
            withdrawn = self._withdrawn.get(view.name, frozenset())
            context = NameContext(withdrawn, has_rival=host in self._copied_hosts)
            reports += name_reports(view, context, self._obstacles, status)
        if own_views:
            self._declared.add(key)
        elif key in self._declared:
            self._declared.remove(key)
            self._already_published.discard(key)
            reports = reports or [released_report(host, views, status)]
        if label not in self.uids:
            return
        can_wait = key in self._already_published and not any(r.is_unresolved for r in reports)
        if not any(report.is_transient for report in reports):
            self._already_published.discard(key)
        self.outbox.set_reports(label, host, _most_important(reports), now_s, can_wait=can_wait)


def _stored_hosts(source: str, declarations: DeclaredNames) -> Iterator[HostKey]:
    own_id = source_id(source)
    for name, entries in declarations.items():
        yield from ((d.label, name) for d in entries if d.source == own_id)


def _most_important(reports: Sequence[Report]) -> Reports:
    """Return the distinct reports. Good news is left out beside a warning, and follows its end."""
    warnings = [report for report in reports if report.is_warning]
    return tuple(dict.fromkeys(warnings or reports))
