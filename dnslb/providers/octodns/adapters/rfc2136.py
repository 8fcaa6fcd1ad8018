"""Keeps the octoDNS class for dynamic updates from writing CNAME records."""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from dnslb.model.dns.readiness import Blocker
from dnslb.providers.common.service_zone import ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter

_CNAME_UNSUPPORTED_BLOCKER = Blocker(
    "dnslb does not write CNAMEs through octodns_bind.Rfc2136Provider. That provider deletes "
    "the old CNAME before it adds the new one, which leaves the name without any record if "
    "Knot signs the zone",
    'use provider = "bind" for this zone',
)


class Rfc2136Adapter(Adapter):
    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        return replace(contents, no_cname=dict.fromkeys(names, _CNAME_UNSUPPORTED_BLOCKER))
