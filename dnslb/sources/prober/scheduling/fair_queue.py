"""The order in which waiting checks start."""

from collections import OrderedDict

from dnslb.model.checks.monitor import HostPort
from dnslb.sources.prober.scheduling.probe import Probe


class FairQueue:
    """A queue in which the many checks of one server cannot starve another server's.

    `pop` alternates between the first probe of the whole queue, and the first probe of the server
    (address and port) whose turn it is. Turns alone would let the votes of a server with many
    monitors expire; this way, no probe waits more than twice as long as in order of arrival.
    """

    def __init__(self) -> None:
        # All probes in order, with the time at which each came due. Callers only read it.
        self.probes: OrderedDict[Probe, float] = OrderedDict()
        # The same probes by server. The server that has had its turn most recently is last.
        self._probes_by_server: OrderedDict[HostPort, OrderedDict[Probe, None]] = OrderedDict()
        self._is_server_turn = False

    def append(self, probe: Probe, due_at: float) -> None:
        self.probes[probe] = due_at
        self._probes_by_server.setdefault(probe.host_port, OrderedDict())[probe] = None

    def move_to_front(self, probe: Probe) -> None:
        """Put a queued probe ahead of all others. Other servers keep their turns."""
        self.probes.move_to_end(probe, last=False)
        self._probes_by_server[probe.host_port].move_to_end(probe, last=False)

    def remove(self, probe: Probe) -> float:
        """Remove a queued probe, and return when it came due."""
        server = probe.host_port
        del self._probes_by_server[server][probe]
        if not self._probes_by_server[server]:
            del self._probes_by_server[server]
        return self.probes.pop(probe)

    def pop(self) -> Probe:
        """Remove and return the next probe. The queue must not be empty."""
        next_server_probes = next(iter(self._probes_by_server.values()))
        probe = next(iter(next_server_probes if self._is_server_turn else self.probes))
        self._is_server_turn = not self._is_server_turn
        self._probes_by_server.move_to_end(probe.host_port)
        self.remove(probe)
        return probe
