"""Finds this member's health checks in the list of a peer, whose configuration may differ.

Members exchange only the IDs of their checks. The interval is part of an ID, so a check with
another configured ``interval`` counts as an edited check, on which the peer has no vote.

Once a member has run its own checks, its report is a full round for the startup gate (`checks.md`
3.2), even if it lacks some of ours. That is not enough for a new voter's first round (`votes.md`
4.1).
"""

from collections.abc import Sequence
from itertools import chain

from dnslb.model.balancers.auto_checks.rates import ids_at_other_page_intervals
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.balancers.paced_urls import ids_at_other_paces


def find_peer_positions(monitors: MonitorList, peer_ids: Sequence[str]) -> tuple[int | None, ...]:
    """Return the position of each of our checks in a peer's list, or None if the peer lacks it.

    An HTTP check also matches the same check at another default interval, because that depends
    on how many names each member has. Adding one name would otherwise cost all names their votes.
    """
    position_by_id = {id_: position for position, id_ in enumerate(peer_ids)}
    positions = [position_by_id.get(id_) for id_ in monitors.ids]
    # Other ids are costly to compute, so they are tried only while the peer has checks left over.
    unmatched_ids = set(peer_ids).difference(monitors.ids)
    for index, monitor in enumerate(monitors.monitors):
        if positions[index] is None and unmatched_ids:
            other_ids = chain(ids_at_other_page_intervals(monitor), ids_at_other_paces(monitor))
            if peer_id := next((id_ for id_ in other_ids if id_ in unmatched_ids), None):
                positions[index] = position_by_id[peer_id]
                unmatched_ids.remove(peer_id)
    return tuple(positions)
