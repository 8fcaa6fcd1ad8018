"""Reads zone data with dnspython, which is independent of dnslb's parsers."""

import dns.rdatatype
import dns.zone

from tests.doubles.hosted.api import RRsets


def rrsets_of(zone: dns.zone.Zone) -> RRsets:
    """Return the records of a zone whose names are absolute."""
    return {
        (owner.to_text(omit_final_dot=True), dns.rdatatype.to_text(rdataset.rdtype)): (
            rdataset.ttl,
            sorted(rdata.to_text() for rdata in rdataset),
        )
        for owner, rdataset in zone.iterate_rdatasets()
    }
