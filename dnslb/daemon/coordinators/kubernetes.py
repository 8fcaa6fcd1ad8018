"""The coordinator for ``--election k8s``: replicas compete for a Lease and keep state in a
ConfigMap.
"""

import secrets
from random import SystemRandom

from dnslb import __version__
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.config.config import Config
from dnslb.control.metrics.families import Counters
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.election.interfaces import DaemonServices
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.cluster_status import KubernetesClusterStatus
from dnslb.election.kubernetes.elector import ElectorContext, KubernetesElector, LeaseIdentity
from dnslb.election.kubernetes.lease import LeaseElection, LeaseTiming
from dnslb.election.kubernetes.state_store import KubernetesStateStore
from dnslb.election.kubernetes.successor_probes import LeaseSuccessorProber
from dnslb.errors import CommandRefused
from dnslb.model.election.lease import Lease
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.session import make_connector

_HOLDER_ALERT_KINDS = (
    Kind.ENDPOINTS_FROM,
    Kind.DECLARATION_REFUSED,
    Kind.SERVER_SILENT,
    Kind.DEAD_HINT,
    Kind.MONITOR_LIST,
    Kind.MONITOR_LIST_CONTESTED,
)
"""The kinds that only the holder checks, besides those about a zone. They can outlast its lease."""


class KubernetesCoordinator(Coordinator):
    """Coordinates replicas through a Kubernetes Lease and a ConfigMap."""

    def __init__(
        self, config: Config, clock: Clock, counters: Counters, daemon: DaemonServices
    ) -> None:
        k8s_config = config.kubernetes
        assert k8s_config is not None
        self._config = config
        namespace = k8s_config.lock_namespace
        name = k8s_config.lock_name
        self._client = client = KubernetesClient(namespace, make_connector(k8s_config.kubeconfig))
        store = KubernetesStateStore(
            client,
            namespace,
            name,
            clock,
            alerts=daemon.alerts,
            get_lease=self._lease,
            get_newest_epoch=daemon.get_newest_epoch,
            record_event=daemon.record_event,
            hand_over=self._step_down,
            is_dry_run=config.dry_run,
        )
        identity = LeaseIdentity(
            namespace=namespace,
            name=name,
            instance_id=config.instance_id,
            owner_id=config.owner_id or config.instance_id,
            nonce=secrets.token_hex(8),
        )
        timing = LeaseTiming(
            duration_s=int(k8s_config.lease_duration_s),
            renew_deadline_s=k8s_config.renew_deadline_s,
            retry_s=k8s_config.retry_period_s,
        )
        election = self._election = LeaseElection(identity.holder, timing, SystemRandom().random)

        def count_error() -> None:
            counters.kubernetes_errors += 1

        context = ElectorContext(
            client, store, daemon.dns_writers, daemon.record_event, daemon.alerts, count_error
        )
        elector = self._elector = KubernetesElector(identity, election, context, clock)
        cluster = self._cluster = KubernetesClusterStatus(
            identity, __version__, election, clock, self._lease, is_participant=not config.dry_run
        )
        self._identity = identity
        super().__init__(daemon, store, elector, cluster)
        self.successors = self._successors = LeaseSuccessorProber(
            identity, client, elector, daemon.probe_providers
        )

    def _lease(self) -> Lease | None:
        return self._elector.lease

    async def _step_down(self, reason: str) -> None:
        await self._elector.step_down(reason)

    async def open(self) -> None:
        """Load the API server's connection settings, without contacting it yet.

        Raises `ConfigError`.
        """
        await self._client.load_config()
        self.reload(self._config)

    async def _run(self) -> None:
        await self._successors.serve()

    def reload(self, config: Config) -> None:
        """Raise an alert if this replica's own health checks are its only source of votes."""
        self._daemon.alerts.clear(Kind.DECIDES_ALONE)
        if config.agents == (config.instance_id,):
            self._daemon.alerts.put(
                "info",
                Kind.DECIDES_ALONE,
                config.instance_id,
                "this replica relies only on its own health checks: it treats endpoints that "
                "it cannot reach as down, even if other replicas reach them",
                "make all replicas use the same health reports: use --etcd, or run standalone "
                "agents that report to every replica (docs/install/kubernetes.md)",
            )

    async def leave(self, *, clean: bool) -> None:
        """Release the Lease.

        ``clean`` is ignored: the Lease is only released when no write is in progress, so the next
        leader needs no separate record of a clean shutdown.
        """
        await self._elector.leave()

    async def aclose(self) -> None:
        await self._client.aclose()

    @property
    def could_lead(self) -> bool:
        return self._election.is_candidate

    def unchecked_alert_reason(self, kind: str, subject: str) -> str:
        """Return a reason if only the holder checks the alert, since replicas share no alerts."""
        needs_lease = kind in _HOLDER_ALERT_KINDS or entry_of(kind).scope == "zone"
        if needs_lease and self._lease() is None and not self._config.dry_run:
            return "the Lease holder raises it again if it still applies"
        return ""

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        """Run an operator command on this replica.

        Raises `CommandRefused` if another replica holds the Lease, since replicas cannot forward
        commands.
        """
        leader = self._cluster.leader_name()
        identity = self._identity
        if leader and leader != identity.instance_id:
            raise CommandRefused(
                f"nothing was changed: this command must run on the leader, {leader} (holder "
                f"of the Lease {identity.subject}); use kubectl exec -n {identity.namespace} "
                f"{leader} -- dnslbctl ..."
            )
        return await self._daemon.execute_command(command, timeout_s)
