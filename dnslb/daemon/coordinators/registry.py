"""Selects the coordinator of the configured election mode."""

# ruff: noqa: PLC0415 - lazy: a daemon loads only the components that it uses

from dnslb.config.config import Config
from dnslb.control.metrics.families import Counters
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.election.interfaces import DaemonServices
from dnslb.net.clock import Clock


def make_coordinator(
    config: Config, clock: Clock, counters: Counters, daemon: DaemonServices
) -> Coordinator:
    """Create the coordinator for the configured election mode, and lock its state directory.

    Raises `LocalError` if the directory is unusable or locked by another process.
    """
    if config.election == "raft":
        from dnslb.daemon.coordinators.raft import RaftCoordinator

        return RaftCoordinator(config, clock, counters, daemon)
    if config.election == "k8s":
        from dnslb.daemon.coordinators.kubernetes import KubernetesCoordinator

        return KubernetesCoordinator(config, clock, counters, daemon)
    from dnslb.daemon.coordinators.singleton import SingletonCoordinator

    return SingletonCoordinator(config, clock, daemon)
