"""Sums up the websites on each port, as a substitute for a name's own results."""

from collections.abc import Mapping, Sequence

from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.auto_checks.kinds import is_options_check, is_port_check
from dnslb.model.balancers.auto_checks.rates import CONTRAST_COUNT, is_infrequent_page_check
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.grouping import group_pairs
from dnslb.model.votes.health import DOWN, UP

type HostPort = tuple[str, int | None]


class PortHealth:
    """The health of the ports that have many websites, by the agents' majority."""

    def __init__(self) -> None:
        self.serving: frozenset[HostPort] = frozenset()
        """The open ports on which at least `CONTRAST_COUNT` websites pass, and fewer fail."""
        self.presumed_down: frozenset[HostPort] = frozenset()
        """The ports on which the agents presume websites down."""
        self._website_indexes: Mapping[HostPort, Sequence[int]] = {}
        self._port_indexes: Mapping[HostPort, Sequence[int]] = {}
        self._port_states = b""
        # The tally of the last `update`.
        self._tally: VoteTally | None = None

    def set_monitors(self, monitors: MonitorList) -> None:
        self._tally = None
        checks = list(enumerate(monitors.monitors))
        self._website_indexes = group_pairs(
            ((monitor.host, monitor.port), index)
            for index, monitor in checks
            if is_infrequent_page_check(monitor) and not is_options_check(monitor)
        )
        self._port_indexes = group_pairs(
            ((monitor.host, monitor.port), index)
            for index, monitor in checks
            if is_port_check(monitor)
        )

    def update(self, tally: VoteTally) -> bool:
        """Apply new votes, and return whether the health of a port has changed."""
        if tally is self._tally:
            return False
        self._tally = tally
        old_health = self.serving, self.presumed_down, self._port_states
        ports = self._website_indexes.keys()
        self.serving = frozenset(port for port in ports if self._is_serving(port, tally))
        self.presumed_down = frozenset(port for port in ports if self._is_presumed(port, tally))
        self._port_states = bytes(
            tally.states[index] for port in ports for index in self._port_indexes.get(port, ())
        )
        return (self.serving, self.presumed_down, self._port_states) != old_health

    def _is_presumed(self, port: HostPort, tally: VoteTally) -> bool:
        if (checked := tally.without_presumptions) is None:
            return False
        return any(
            tally.states[i] == DOWN != checked.states[i] for i in self._website_indexes[port]
        )

    def _is_serving(self, port: HostPort, tally: VoteTally) -> bool:
        if {tally.states[index] for index in self._port_indexes.get(port, ())} != {UP}:
            return False
        states = bytes(map(tally.states.__getitem__, self._website_indexes[port]))
        return states.count(UP) >= max(CONTRAST_COUNT, states.count(DOWN) + 1)
