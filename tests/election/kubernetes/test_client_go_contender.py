"""dnslb and client-go's leader election compete for one Lease on a real API server.

kube-scheduler is the client-go contender: its Lease can be chosen, and it releases it on SIGTERM.
"""

import signal
import subprocess
from collections.abc import Callable

import pytest
import trio

from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.lease import LeaseTiming
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.session import make_connector
from tests.election.kubernetes.elector_harness import Member
from tests.election.kubernetes.memory_api import InMemoryApiServer
from tests.programs import needs_program
from tests.system.kubernetes.kube_namespace import KubeNamespace

CONTENDER_PROGRAM = "kube-scheduler"
LEASE_TIMING = LeaseTiming(6, 4.0, 0.5)
pytestmark = [
    pytest.mark.long,
    needs_program(CONTENDER_PROGRAM),
]


class GoContender:
    """A kube-scheduler process. It has no pods to schedule."""

    def __init__(self, kube_namespace: KubeNamespace, name: str) -> None:
        self._log = kube_namespace.directory / f"{name}.log"
        kubeconfig = kube_namespace.server.write_kubeconfig(
            self._log.with_suffix(".kubeconfig"),
            kube_namespace.server.admin_token,
            kube_namespace.name,
        )
        flags = [
            f"--kubeconfig={kubeconfig}",
            "--secure-port=0",
            "--leader-elect-resource-name=dnslb",
            f"--leader-elect-resource-namespace={kube_namespace.name}",
            f"--leader-elect-lease-duration={LEASE_TIMING.duration_s}s",
            "--leader-elect-renew-deadline=4s",
            "--leader-elect-retry-period=500ms",
        ]
        with self._log.open("wb") as log:
            command = ["setpriv", "--pdeathsig=KILL", CONTENDER_PROGRAM, *flags]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def has_led(self) -> bool:
        return "successfully acquired lease" in self._log.read_text().lower()

    def stop(self, signum: int) -> None:
        self.process.send_signal(signum)
        self.process.wait()


def holder_identity(kube_namespace: KubeNamespace) -> str:
    return kube_namespace.get("Lease", "dnslb")["spec"]["holderIdentity"]


async def wait_for(condition: Callable[[], bool]) -> None:
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110 - another process
            await trio.sleep(0.01)


async def test_lease_passes_between_dnslb_and_client_go_in_both_directions(
    kube_namespace: KubeNamespace,
) -> None:
    """When either releases the Lease the other takes it; when either is killed, the other waits."""
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig()))
    first_contender = GoContender(kube_namespace, "first")
    await wait_for(first_contender.has_led)
    member = Member(InMemoryApiServer(), "ours", timing=LEASE_TIMING, clock=Clock())
    member.use_objects(client)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.run)
        await wait_for(lambda: member.election.holder == holder_identity(kube_namespace))
        await trio.sleep(LEASE_TIMING.duration_s + 1)
        assert not member.holds_lease()
        first_contender.stop(signal.SIGTERM)
        await wait_for(member.holds_lease)
        assert member.lease is not None
        assert member.lease.term == 1
        second_contender = GoContender(kube_namespace, "second")
        await trio.sleep(LEASE_TIMING.duration_s + 1)
        assert member.holds_lease()
        assert not second_contender.has_led()
        await member.elector.leave()
        await wait_for(second_contender.has_led)
        nursery.cancel_scope.cancel()
    successor = Member(InMemoryApiServer(), "heir", timing=LEASE_TIMING, clock=Clock())
    successor.use_objects(client)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(successor.run)
        await wait_for(lambda: successor.election.holder == holder_identity(kube_namespace))
        second_contender.stop(signal.SIGKILL)
        await wait_for(successor.holds_lease)
        assert successor.lease is not None
        assert successor.lease.term == 3
        nursery.cancel_scope.cancel()
    await client.aclose()
