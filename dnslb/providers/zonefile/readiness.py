"""The readiness check for zone files: dry-runs withdrawals on the file's text. No I/O."""

from collections.abc import Iterator
from dataclasses import replace

from dnslb.errors import ProviderRefusal
from dnslb.model.cname import CNAME
from dnslb.model.dns.readiness import Blocker, blocker_of
from dnslb.model.dns.records import RRsetChange, RRsetKey
from dnslb.providers.common.readiness_trial import block_names, find_blockers, trial_withdrawal
from dnslb.providers.zonefile.edit import ZoneTextEditor

ADDRESSES_TRIED_MAX = 8
"""The number of addresses per RRset to try withdrawing.

They are tried individually, because whether a line can be removed depends on its neighbours.
"""


def find_zone_text_blockers(editor: ZoneTextEditor) -> dict[RRsetKey, Blocker]:
    """Return the RRsets that could not fail over because of how the zone file is written."""
    try:
        editor.check_file_editable()
    except ProviderRefusal as refusal:
        return block_names(editor.names, blocker_of(refusal))
    return find_blockers(_trial_changes(editor), lambda change: editor.edit([change]))


def _trial_changes(editor: ZoneTextEditor) -> Iterator[RRsetChange]:
    rrsets_by_key = editor.rrsets
    for key, rrset in rrsets_by_key.items():
        if not editor.may_refuse_withdrawal(key):
            continue
        if key.name in editor.cnames:
            if key.rtype == CNAME and not editor.cname_conflict(key.name):
                yield trial_withdrawal(rrset)
            continue
        trial_change = trial_withdrawal(rrset)
        yield trial_change
        for address in rrset.values[1:ADDRESSES_TRIED_MAX]:
            values = tuple(value for value in rrset.values if value != address)
            yield replace(trial_change, after=replace(rrset, values=values))
        if RRsetKey(key.name, "A" if key.rtype == "AAAA" else "AAAA") in rrsets_by_key:
            # Also try deleting the RRset, as happens when only one address family fails.
            yield replace(trial_change, after=None)
