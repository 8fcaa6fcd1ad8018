"""What one instance stores about its own notifications, in a file that no other instance reads."""

from collections.abc import Mapping

from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.table_rows import EndedDrain, FiringTimes, OutageWait
from dnslb.model.state.tables import Tables


class NotifierState(Tables, frozen=True):
    """The notifier's memory across a restart. The field names are stored."""

    incidents: tuple[Incident, ...] = ()
    """The open incidents that are local to this instance."""
    hold_downs: Mapping[str, FiringTimes] = {}
    """The critical alerts that the instance had yet to send when it stopped."""
    ended_drains: Mapping[str, EndedDrain] = {}
    """The addresses that are still out of DNS after a drain, by `failure_key`."""
    outage_waits: Mapping[str, OutageWait] = {}
    """The waits of the last six hours, by alert kind and name."""
