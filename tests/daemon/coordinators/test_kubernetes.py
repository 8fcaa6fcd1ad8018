"""The Kubernetes coordinator is wired as configured. No test here contacts a server."""

import secrets
from pathlib import Path

import pytest

from dnslb.control.metrics.families import Counters
from dnslb.daemon.coordinators.kubernetes import KubernetesCoordinator
from dnslb.election.interfaces import DaemonServices
from dnslb.errors import CommandRefused, ConfigError
from dnslb.model.operator_commands import Command, CommandReply
from tests.config.loading import ConfigLoader
from tests.daemon.sample_data import lease
from tests.election.kubernetes.elector_harness import AlertRecorder, FakeWorkers
from tests.election.kubernetes.lease_steps import foreign_lease
from tests.fake_clock import FakeClock

K8S_FLAGS = ["-election=k8s", "-instance-id=dnslb-0", "-k8s-lock-namespace=dns", "-owner-id=ours"]
DRAIN_COMMAND = Command("drain", ("192.0.2.1",), "root", reason="x")


def make_coordinator(
    loader: ConfigLoader, alerts: AlertRecorder, *flags: str
) -> KubernetesCoordinator:
    async def perform(command: Command, timeout_s: float) -> CommandReply:
        return CommandReply(True, (f"done: {command.kind}",))

    async def read(path: str, parameters: object) -> bytes:
        raise AssertionError("nobody asks")

    services = DaemonServices(
        FakeWorkers(),
        perform,
        read,
        request_stop=lambda: None,
        record_event=lambda kind, message, **fields: None,
        alerts=alerts,
        on_voters_changed=lambda voters: None,
        on_digest=lambda digest: None,
    )
    config = loader.load(argv=[*K8S_FLAGS, *flags])
    return KubernetesCoordinator(config, FakeClock(), Counters(), services)


async def test_timings_and_names_are_those_of_the_configuration(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secrets, "token_hex", lambda size: "9f" * size)
    timing_flags = ("-k8s-lease-duration=30", "-k8s-renew-deadline=15", "-k8s-retry-period=5")
    coordinator = make_coordinator(loader, AlertRecorder(), *timing_flags)
    election = coordinator.elector._election
    assert election.identity == f"dnslb-0_{'9f' * 8}"
    assert (
        election.timing.duration_s,
        election.timing.renew_deadline_s,
        election.timing.retry_s,
    ) == (
        30,
        15.0,
        5.0,
    )
    assert coordinator._client.namespace == "dns"
    assert coordinator.cluster.view().role == "candidate"


async def test_replica_that_gave_up_the_lease_is_not_a_successor(loader: ConfigLoader) -> None:
    coordinator = make_coordinator(loader, AlertRecorder())
    assert coordinator.could_lead
    await coordinator.leave(clean=True)
    assert not coordinator.could_lead


async def test_dry_run_stays_standby_instead_of_candidate(loader: ConfigLoader) -> None:
    assert make_coordinator(loader, AlertRecorder(), "-dry-run").cluster.view().role == "standby"


async def test_command_is_refused_with_name_of_other_lease_holder(loader: ConfigLoader) -> None:
    coordinator = make_coordinator(loader, AlertRecorder())
    assert (await coordinator.perform(DRAIN_COMMAND, 1.0)).sentences == ("done: drain",)
    now = FakeClock().now()
    coordinator.elector._election.on_read(foreign_lease(holderIdentity="dnslb-1_77"), now)
    with pytest.raises(CommandRefused, match="kubectl exec -n dns dnslb-1 -- dnslbctl"):
        await coordinator.perform(DRAIN_COMMAND, 1.0)


@pytest.mark.parametrize(
    ("agent_flags", "is_only_agent"),
    [((), True), (("-agent=dnslb-0",), True), (("-agent=a,b,c",), False)],
)
def test_replica_that_is_the_only_agent_raises_alert(
    loader: ConfigLoader, agent_flags: tuple[str, ...], is_only_agent: bool
) -> None:
    alerts = AlertRecorder()
    coordinator = make_coordinator(loader, alerts, *agent_flags)
    coordinator.reload(coordinator._config)
    assert ("decides-alone" in alerts.active_alerts_by_kind) is is_only_agent


@pytest.mark.slow
async def test_invalid_kubeconfig_fails_startup(loader: ConfigLoader, tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").write_text("clusters: 7")
    coordinator = make_coordinator(
        loader, AlertRecorder(), f"-k8s-kubeconfig={tmp_path / 'kubeconfig'}"
    )
    with pytest.raises(ConfigError, match=r"kubeconfig .* cannot be used"):
        await coordinator.open()


@pytest.mark.parametrize(
    "kind", ["endpoints-from", "declaration-refused", "delegated-elsewhere", "server-silent"]
)
async def test_alert_that_only_the_holder_checks_does_not_resolve_without_the_lease(
    kind: str, loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    coordinator = make_coordinator(loader, AlertRecorder())
    assert "raises it again" in coordinator.unchecked_alert_reason(kind, "example.org")
    assert not coordinator.unchecked_alert_reason("agent-silent", "a1")
    dry_run = make_coordinator(loader, AlertRecorder(), "-dry-run")
    assert not dry_run.unchecked_alert_reason(kind, "example.org")
    monkeypatch.setattr(coordinator, "_lease", lease)
    assert not coordinator.unchecked_alert_reason(kind, "example.org")
