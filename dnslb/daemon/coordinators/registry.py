"""Selects the coordinator of the configured election mode."""

from dnslb.config.config import Config
from dnslb.control.metrics.families import Counters
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.election.interfaces import DaemonServices
from dnslb.net.clock import Clock
lazy from dnslb.daemon.coordinators.kubernetes import KubernetesCoordinator
lazy from dnslb.daemon.coordinators.raft import RaftCoordinator
lazy from dnslb.daemon.coordinators.singleton import SingletonCoordinator


def make_coordinator(
    config: Config, clock: Clock, counters: Counters, daemon: DaemonServices
) -> Coordinator:
    """Create the coordinator for the configured election mode, and lock its state directory.

    Raises `LocalError` if the directory is unusable or locked by another process.
    """
    if config.election == "raft":
        return RaftCoordinator(config, clock, counters, daemon)
    if config.election == "k8s":
        return KubernetesCoordinator(config, clock, counters, daemon)

    return SingletonCoordinator(config, clock, daemon)
