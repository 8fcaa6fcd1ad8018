"""Keeps a record that an octoDNS class cannot parse from making the whole zone unreadable.

By convention, a class converts each RRset in a method named ``_data_for_TYPE``.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

lazy from octodns.record import Record
lazy from octodns.zone import Zone

from dnslb.model.cname import ADDRESS_RTYPES


def tolerate_unparsable_records(provider: Any) -> None:
    """Have ``provider`` read such an RRset as one without values, which blocks only its own name.

    This must not be used with a class that writes back whole zones.
    """
    for rtype in provider.SUPPORTS:
        method_name = f"_data_for_{rtype}"
        if (convert := getattr(provider, method_name, None)) is not None:
            setattr(provider, method_name, partial(_convert_leniently, convert, rtype))


def _convert_leniently(convert: Callable[..., Any], rtype: str, *args: Any, **options: Any) -> Any:
    try:
        data = convert(*args, **options)
        if rtype not in ADDRESS_RTYPES:
            # octoDNS parses structured values only when it creates the record.
            trial_data = {"type": rtype, "ttl": 0, **data}
            Record.new(Zone("invalid.", []), "_trial._tcp", trial_data, lenient=True)
    except Exception:  # noqa: BLE001 - `to_zone_contents` reports it if the record concerns dnslb
        return {"type": rtype, "ttl": 0, "values": [], "value": None}
    return data
