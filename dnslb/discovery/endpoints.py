"""Discovers endpoints from host names, SRV records, Kubernetes and files of other programs.

Only the leader polls these discovery sources. It passes new results to the controller, which stores
them for all members. A failed or empty lookup changes nothing: the last good result stays in use,
and an alert is raised.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.discovery import own_wildcard
from dnslb.discovery.file_sd.target_file import UNUSED_S_MAX, TargetFile, parse_endpoints
from dnslb.discovery.kubernetes.advice import address_advice
from dnslb.discovery.kubernetes.objects import is_publishable
from dnslb.discovery.kubernetes.source_url import K8S, parse_url
from dnslb.discovery.kubernetes.watch import SourceWatch
from dnslb.discovery.leader_alerts import LeaderAlerts
from dnslb.discovery.names.capacity import ReleasedRRsets
from dnslb.discovery.names.discovery import ControllerLink, NameDiscovery
from dnslb.errors import DnslbError
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.endpoint_count import EndpointCount
from dnslb.model.balancers.host_names import SRV
from dnslb.model.balancers.limits import ENDPOINTS_MAX
from dnslb.model.balancers.loadbalancer import PRIORITY_MAX, LoadBalancer, address_limit
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, ListedTarget, Target
from dnslb.model.caches import CacheKey
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.table_rows import Reservation
from dnslb.model.views.status import AlertFacts
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import RecordTracker, Resolver, SrvRecord
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

ALERT = Kind.ENDPOINTS_FROM
POLL_INTERVAL_S = 1.0
BATCH_INTERVAL_S = 0.2
"""The shortest interval between two polls of a Kubernetes source, which batches its changes."""
CONCURRENT_LOOKUPS_MAX = 20
"""The maximum number of concurrent DNS lookups."""


class _TargetIndex:
    """An index of the discovered endpoints, so that thousands of sources need not each scan all of
    them.
    """

    def __init__(self, discovered: Discovered, configured: EndpointCount) -> None:
        names = (*discovered.declarations.values(), *discovered.claims.values())
        declared_lists = [declaration.targets for group in names for declaration in group]
        target_lists = [*discovered.endpoints.values(), *declared_lists]
        self.count = configured.total(discovered.endpoints) + sum(map(len, declared_lists))
        # The discovered addresses of each host name.
        self.addresses_by_name: dict[str, list[str]] = {}
        for targets in target_lists:
            for target in targets:
                self.addresses_by_name.setdefault(target.name, []).append(target.host)


class EndpointDiscovery:
    """A background task that polls each discovery source and reports changed endpoints.

    - ``report_targets``: receives a changed list of endpoints, again after every poll until the
      list has been stored.
    - ``resolver``: creates a resolver; it is called once for each DNS name that is tracked.
    - ``get_down_addresses``: returns the unhealthy addresses of a load balancer.
    - ``kubeconfig``: the default for Kubernetes sources; None means the pod's service account,
      or outside a pod the variable ``KUBECONFIG``.
    - ``report_readable``: receives the sources of names that can be read, whenever they change.
    - ``released``: returns the released names that take room in a ConfigMap.
    - ``report_contested``: receives the names whose addresses in DNS `set_published` must supply.
    - ``controller``: without it, no Kubernetes Events are recorded.
    """

    def __init__(
        self,
        clock: Clock,
        alerts: Alerts,
        report_targets: Callable[[Discovered], None],
        resolver: Callable[[], Resolver],
        get_down_addresses: Callable[[str], Collection[str]] = lambda name: (),
        kubeconfig: Path | None = None,
        report_readable: Callable[[tuple[str, ...]], None] = lambda sources: None,
        released: Callable[[], ReleasedRRsets] = lambda: None,
        report_contested: Callable[[tuple[str, ...]], None] | None = None,
        controller: ControllerLink | None = None,
    ) -> None:
        self._clock = clock
        self._alerts = LeaderAlerts(alerts)
        self._report_targets = report_targets
        self._get_resolver = resolver
        self._get_down_addresses = get_down_addresses
        self._kubeconfigs = KubeconfigSelector(kubeconfig)
        self._loadbalancers: Sequence[LoadBalancer] = ()
        self._watches: dict[str, SourceWatch] = {}
        self._sources: frozenset[str] = frozenset()
        self._lb_names_by_source: dict[str, list[str]] = {}
        self._is_leader = False
        self._watched_sources: Watchable[frozenset[str]] = Watchable(frozenset())
        self._ip_lookups: dict[str, dict[str, RecordTracker[str]]] = {}
        self._wildcard_tests: dict[str, dict[str, own_wildcard.WildcardDetector]] = {}
        self._srv_lookups: dict[str, RecordTracker[SrvRecord]] = {}
        self._files: dict[str, TargetFile[ListedTarget]] = {}
        self._lookup_limiter = trio.CapacityLimiter(CONCURRENT_LOOKUPS_MAX)
        self._responded_sources: set[str] = set()
        self._response_waiters = trio.lowlevel.ParkingLot()
        self._name_discovery = NameDiscovery(
            clock=clock,
            alerts=self._alerts,
            report_targets=report_targets,
            get_resolver=resolver,
            get_down_addresses=get_down_addresses,
            kubeconfigs=self._kubeconfigs,
            report_readable_sources=report_readable,
            get_released=released,
            report_contested_names=report_contested,
            controller=controller or ControllerLink(),
        )
        self._stored = Discovered()
        self._stored_at_lease_loss = self._stored
        self._count = EndpointCount(())
        self._oversized_sources: set[str] = set()
        self._index_cache = _TargetIndex(self._stored, self._count)
        self._index_key = CacheKey()

    @property
    def targets(self) -> DiscoveredTargets:
        """The discovered endpoints that are stored and in effect, by discovery source."""
        return self._stored.endpoints

    def use_stored(
        self, discovered: Discovered, reservations: Mapping[str, Reservation] | None = None
    ) -> None:
        self._stored = discovered
        self._name_discovery.use_stored(discovered, reservations or {})

    def set_published(self, addresses_by_name: Mapping[str, frozenset[str]]) -> None:
        self._name_discovery.set_published(addresses_by_name)

    def explain_refusals(self, name: str) -> list[str]:
        return self._name_discovery.explain_refusals(name)

    async def wait_for_sources(self) -> None:
        """Wait until every discovery source has failed, or its results are in effect."""
        await self._name_discovery.is_settled.wait_value(bool)
        while not self._sources <= self._responded_sources:
            await self._response_waiters.park()

    def configure(self, settings: Settings) -> None:
        self._name_discovery.configure(settings)
        self._sources = settings.endpoint_sources
        self._lb_names_by_source = {source: [] for source in self._sources}
        for lb in settings.loadbalancers:
            for source in lb.places:
                self._lb_names_by_source[source].append(lb.name)
        self._loadbalancers = settings.loadbalancers
        self._count = EndpointCount(settings.loadbalancers)
        for watch in self._watches.values():
            watch.set_loadbalancers(self._loadbalancers)
        self._response_waiters.unpark_all()
        self._update_watched_sources()

    def set_leading(self, is_leader: bool) -> None:
        """Start or stop polling as this instance gains or loses leadership.

        The lookups count the responses that lacked an address. They outlast a lapse of the lease,
        unless another leader has stored other endpoints meanwhile.
        """
        if is_leader == self._is_leader:
            return
        self._is_leader = is_leader
        self._alerts.is_leader = is_leader
        self._name_discovery.set_leading(is_leader)
        self._files = {}
        self._wildcard_tests = {}
        if not is_leader:
            self._stored_at_lease_loss = self._stored
        elif self._stored != self._stored_at_lease_loss:
            self._ip_lookups = {}
            self._srv_lookups = {}
            self._name_discovery.forget_lookups()
        self._update_watched_sources()

    def _update_watched_sources(self) -> None:
        sources = self._sources if self._is_leader else frozenset()
        for source in self._watched_sources.value - sources:
            self._alerts.clear(ALERT, source)
        if sources != self._watched_sources.value:
            self._watched_sources.set(sources)

    async def run(self) -> None:
        """Poll the configured discovery sources until cancelled.

        A reload starts and stops only the sources that it adds and removes.
        """
        scopes_by_source: dict[str, trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._remember_kube_contexts)
            nursery.start_soon(self._name_discovery.run)
            nursery.start_soon(self._alerts.run)
            while True:
                revision = self._watched_sources.revision
                sources = self._watched_sources.value
                for source in scopes_by_source.keys() - sources:
                    scopes_by_source.pop(source).cancel()
                    self._watches.pop(source, None)
                for source in sources - scopes_by_source.keys():
                    if source.startswith(K8S):
                        self._watches[source] = SourceWatch(parse_url(source), self._kubeconfigs)
                        self._watches[source].set_loadbalancers(self._loadbalancers)
                    scopes_by_source[source] = trio.CancelScope()
                    nursery.start_soon(self._run_source, source, scopes_by_source[source])
                await self._watched_sources.wait_changed(revision)

    async def _remember_kube_contexts(self) -> None:
        """Note the current contexts at startup, also on a member that leads only much later."""
        sources = self._sources | self._name_discovery.source_keys
        for path in {parse_url(source).kubeconfig for source in sources if source.startswith(K8S)}:
            remember_context = self._kubeconfigs.remember_context
            await trio.to_thread.run_sync(remember_context, path, abandon_on_cancel=True)

    async def _run_source(self, source: str, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as nursery:
                if (watch := self._watches.get(source)) is not None:
                    nursery.start_soon(watch.run)
                await self._follow_source(source)

    async def _follow_source(self, source: str) -> None:
        watch = self._watches.get(source)
        pending_since_mono: float | None = None
        known_targets: tuple[Target, ...] = ()
        while True:
            revision = watch.change_signal.revision if watch else 0
            targets, problems = await self._poll_source(source)
            if self.targets.get(source, ()) != known_targets:
                # An earlier result was stored, so the store works although the source changes.
                pending_since_mono = None
            known_targets = self.targets.get(source, ())
            is_save_overdue = False
            if targets and set(targets) != set(known_targets):
                now_mono = self._clock.now().mono
                pending_since_mono = pending_since_mono or now_mono
                is_save_overdue = now_mono >= pending_since_mono + UNUSED_S_MAX
                self._report_targets(Discovered(endpoints={source: targets}))
            else:
                pending_since_mono = None
            stored_count = len(self.targets.get(source, ()))
            if is_save_overdue:
                text = (
                    f"the new endpoint list from {source} is not in effect yet, because dnslb "
                    f"could not save it within {UNUSED_S_MAX:g} s"
                )
                next_step = "run dnslbctl events to see why saving fails; dnslb keeps retrying"
                self._raise_alert(source, text, stored_count, next_step)
            else:
                self._report_problems(source, problems, stored_count)
            if problems or is_save_overdue or (targets and pending_since_mono is None):
                self._responded_sources.add(source)
                if self._sources <= self._responded_sources:
                    self._response_waiters.unpark_all()
            if watch is None:
                await trio.sleep(POLL_INTERVAL_S)
                continue
            with trio.move_on_after(POLL_INTERVAL_S):
                await trio.sleep(BATCH_INTERVAL_S)
                await watch.change_signal.wait_changed(revision)

    async def _poll_source(self, source: str) -> tuple[tuple[Target, ...], list[str]]:
        """Poll one discovery source, and return its targets and any errors.

        No targets means that there is no usable result.
        """
        self._oversized_sources.discard(source)
        try:
            items, problems = await self._list_entries(source)
        except DnslbError as error:
            return (), [str(error)]
        addrs_of = await self._resolve_names(source, items, problems)
        ips_of = {item: addrs_of[item.name] if item.name else (item.target.host,) for item in items}
        # Check the limits on the number of endpoints first, so that an oversized list is never
        # built.
        if problem := self._exceeded_limit(source, sum(map(len, ips_of.values()))):
            return self._with_current_cordons(source, items), [problem]
        targets = (row.target._replace(host=host) for row, ips in ips_of.items() for host in ips)
        return tuple(dict.fromkeys(targets)), problems

    def _exceeded_limit(self, source: str, target_count: int) -> str:
        """Return why a source cannot have this many targets, or else ""."""
        if target_count > (limit := address_limit([source])):
            return (
                f"the endpoint list from {source} is ignored: it would bring the total to "
                f"{target_count} endpoints, above the limit of {limit}"
            )
        added_count = target_count - len(self.targets.get(source, ()))
        total = self._target_index().count + self._count.of_source(source, added_count)
        if total <= ENDPOINTS_MAX or not target_count:
            return ""
        self._oversized_sources.add(source)
        return self._count.describe_excess(source, target_count, total)

    async def _resolve_names(
        self, source: str, entries: Sequence[ListedTarget], problems: list[str]
    ) -> dict[str, tuple[str, ...]]:
        """Return the addresses of each host name in ``entries``, and add errors to ``problems``."""
        old_lookups = self._ip_lookups.get(source, {})
        names = dict.fromkeys(entry.name for entry in entries if entry.name)
        lookups = {name: old_lookups.get(name) or self._make_lookup(source, name) for name in names}
        self._ip_lookups[source] = lookups
        tests = self._update_wildcard_tests(source, names)
        addrs_of: dict[str, tuple[str, ...]] = {}

        async def resolve_name(name: str, tracker: RecordTracker[str]) -> None:
            async with self._lookup_limiter:
                addrs_of[name] = await tracker.poll_records()
                if test := tests.get(name):
                    await test.refresh()
            if test and test.response_origin != "other":
                problems.insert(0, test.problem)
                addrs = self._target_index().addresses_by_name.get(name.removesuffix("."), ())
                is_own = test.response_origin == "wildcard"
                addrs_of[name] = () if is_own else tuple(dict.fromkeys((*addrs, *addrs_of[name])))
            elif tracker.problem:
                problems.append(f"{name.removesuffix('.')} {tracker.problem}")
            if addrs_of[name] and (watch := self._watches.get(source)) is not None:
                addrs_of[name] = tuple(
                    address for address in addrs_of[name] if is_publishable(watch.source, address)
                )
                if not addrs_of[name] and len(entries) == len(names):
                    mode = watch.source.publish
                    problems.append(f"{name.removesuffix('.')} has no address for publish={mode}")

        async with trio.open_nursery() as nursery:
            for name, tracker in lookups.items():
                nursery.start_soon(resolve_name, name, tracker)
        return addrs_of

    def _update_wildcard_tests(
        self, source: str, names: Collection[str]
    ) -> dict[str, own_wildcard.WildcardDetector]:
        """Return a test for each host name that lies below a wildcard which uses this source."""
        old_tests_by_name = self._wildcard_tests.get(source, {})
        tests = {}
        wildcards = [lb for lb in self._lb_names_by_source.get(source, ()) if lb.startswith("*.")]
        if not wildcards:
            self._wildcard_tests[source] = {}
            return self._wildcard_tests[source]
        for name in names:
            if wildcard := own_wildcard.covering_wildcard(name, wildcards):
                test = old_tests_by_name.get(name)
                if test is None or test.wildcard != wildcard:
                    resolver = self._get_resolver()
                    test = own_wildcard.WildcardDetector(name, wildcard, resolver, self._clock)
                tests[name] = test
        self._wildcard_tests[source] = tests
        return tests

    def _with_current_cordons(
        self, source: str, entries: Sequence[ListedTarget]
    ) -> tuple[Target, ...]:
        """Return a Kubernetes source's stored targets with the cordons in ``entries``; else ()."""
        if source not in self._watches:
            return ()
        current = {entry.target._replace(cordoned_node=""): entry.target for entry in entries}
        targets = self.targets.get(source, ())
        return tuple(current.get(target._replace(cordoned_node=""), target) for target in targets)

    async def _list_entries(self, source: str) -> tuple[Sequence[ListedTarget], list[str]]:
        """Return a source's entries, with host names still unresolved, and any errors.

        Raises `DnslbError`.
        """
        if source.startswith("/"):
            file = self._files.setdefault(source, TargetFile(source, parse_endpoints))
            return await file.poll_entries() or (), []
        if (watch := self._watches.get(source)) is not None:
            if (problem := watch.problem) is None:
                return watch.listing.rows, []
            known_entries = watch.listing.rows or self._stored_entries(source, watch.own_names)
            return known_entries, [problem.sentence]
        if not source.startswith(SRV):
            return [ListedTarget(source, Target("", name=source.removesuffix(".")))], []
        name = source.removeprefix(SRV)
        if (lookup := self._srv_lookups.get(source)) is None:
            records = [SrvRecord(t.name, t.port, t.priority) for t in self.targets.get(source, ())]
            query = partial(self._get_resolver().find_services, name)
            is_down = partial(self._is_srv_target_down, source)
            lookup = self._srv_lookups[source] = RecordTracker(query, records, self._clock, is_down)
        async with self._lookup_limiter:
            srv_records = await lookup.poll_records()
        entries = []
        for srv in srv_records:
            target = Target("", srv.port, name=srv.host, priority=min(srv.priority, PRIORITY_MAX))
            entries.append(ListedTarget(f"{srv.host}.", target))
        return entries, [f"{name} {lookup.problem}"] if lookup.problem else []

    def _stored_entries(self, source: str, own_names: Collection[str]) -> list[ListedTarget]:
        """Rebuild a source's last list of addresses and host names from its stored endpoints.

        With it, dnslb keeps looking up those host names while the source itself is unavailable.
        """
        entries = (
            ListedTarget(f"{target.name}.", target._replace(host=""))
            if target.name and target.name not in own_names
            else ListedTarget("", target)
            for target in self.targets.get(source, ())
        )
        return list(dict.fromkeys(entries))

    def _make_lookup(self, source: str, name: str) -> RecordTracker[str]:
        """Create the address lookup for a host name, seeded with the addresses in effect."""
        known_hosts = list(self._target_index().addresses_by_name.get(name.removesuffix("."), ()))
        query = partial(self._get_resolver().find_addresses, name)
        is_down = partial(self._is_unhealthy_everywhere, source)
        return RecordTracker(query, known_hosts, self._clock, is_down)

    def _target_index(self) -> _TargetIndex:
        if self._index_key.update(self._stored, self._count):
            self._index_cache = _TargetIndex(self._stored, self._count)
        return self._index_cache

    def _is_unhealthy_everywhere(self, source: str, address: str) -> bool:
        """Return whether the address is unhealthy in every load balancer that uses this discovery
        source.
        """
        lb_names = self._lb_names_by_source.get(source, ())
        return all(address in self._get_down_addresses(name) for name in lb_names)

    def _is_srv_target_down(self, source: str, srv_record: SrvRecord) -> bool:
        """Return whether all addresses of an SRV target are unhealthy."""
        tracker = self._ip_lookups.get(source, {}).get(f"{srv_record.host}.")
        return tracker is not None and all(
            self._is_unhealthy_everywhere(source, address) for address in tracker.known_records
        )

    def _report_problems(self, source: str, problems: Collection[str], known_count: int) -> None:
        if not problems:
            self._report_warnings(source)
            return
        message, *other_problems = problems
        if other_problems:
            message += f" (and {plural(len(other_problems), 'more problem')})"
        # `getent` and `dig +search` use the search domains in /etc/resolv.conf, as dnslb does.
        step = f"run `getent ahosts {source}` on this machine to check the lookup"
        tests = self._wildcard_tests.get(source, {}).values()
        if source in self._oversized_sources:
            step = "list fewer targets, or move some of the names to another dnslb"
        elif any(test.response_origin != "other" for test in tests):
            step = own_wildcard.WILDCARD_ADVICE
        elif source.startswith(SRV):
            srv_name = source.removeprefix(SRV)
            step = f"run `dig +search {srv_name} SRV` on this machine to check the lookup"
        elif source in self._files:
            step = self._files[source].advice
        elif (watch := self._watches.get(source)) is not None:
            step = watch.problem.step if watch.problem else address_advice(watch.effective_source)
        self._raise_alert(source, message, known_count, step)

    def _report_warnings(self, source: str) -> None:
        """Raise an alert for the warnings of a discovery source that works, or clear its alert if
        it has no warnings.
        """
        if source in self._watches and (warnings := self._watches[source].warnings(self._watches)):
            other_texts = (warning.sentence.removeprefix(f"{source}: ") for warning in warnings[1:])
            text = "; ".join([warnings[0].sentence, *other_texts])
            self._alerts.put(warnings[0].severity, ALERT, source, text, warnings[0].step)
        elif source in self._files and (warning := self._files[source].warning):
            facts = self._incomplete_names(source)
            self._alerts.put(warning.severity, ALERT, source, warning.sentence, warning.step, facts)
        else:
            self._alerts.clear(ALERT, source)

    def _raise_alert(self, source: str, message: str, known_count: int, next_step: str) -> None:
        impact = "this source has not provided any endpoints yet, so DNS is unchanged"
        if known_count:
            impact = plural(known_count, "previously discovered endpoint")
            impact = f"dnslb keeps using and health-checking {impact}"
        if known_count and self._target_index().count > ENDPOINTS_MAX:
            impact += ", but names beyond the limit get none and do not fail over"
        facts = self._incomplete_names(source)
        self._alerts.put("warning", ALERT, source, f"{message}; {impact}", next_step, facts)

    def _incomplete_names(self, source: str) -> AlertFacts:
        """Return the facts of an alert about a source whose endpoints are not all known."""
        return AlertFacts(names=tuple(self._lb_names_by_source.get(source, ())))
