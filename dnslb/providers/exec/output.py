"""Parses the output of ``COMMAND get``: one ``NAME TTL [IN] TYPE VALUE`` per line. No I/O.

Any line that is not understood fails the whole read, because a skipped line would look like a
record that does not exist.
"""

import re
from collections.abc import Callable

from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import ADDRESS_RTYPES
from dnslb.model.names import is_within
from dnslb.model.sanitize_text import sanitize_message
from dnslb.providers.common.service_zone import ServiceRecord

_RECORD_LINE_PATTERN = re.compile(r"(\S+)\s+([0-9]{1,10})\s+(?:IN\s+)?+([A-Z][A-Z0-9-]*)\s+(.+)")


def parse_records(output: bytes, zone: str, scrub: Callable[[str], str]) -> list[ServiceRecord]:
    """Return the records in ``output``, or raise `InvalidValue`.

    ``scrub`` removes secrets from the line that the error quotes.
    """
    records = []
    for line_number, line in enumerate(output.decode(errors="replace").split("\n"), 1):
        try:
            if line.strip():
                records.append(_parse_line(line.strip(), zone))
        except InvalidValue as error:
            excerpt = sanitize_message(scrub(line))
            raise InvalidValue(f"line {line_number} is {excerpt!r}; {error}") from None
    return records


def non_record_lines(output: bytes, zone: str) -> bytes:
    """Return the lines of ``output`` that are not records of ``zone``, such as an error message."""
    other_lines = []
    for line in output.split(b"\n"):
        try:
            _parse_line(line.decode(errors="replace").strip(), zone)
        except InvalidValue:
            other_lines.append(line)
    return b"\n".join(other_lines)


def _parse_line(line: str, zone: str) -> ServiceRecord:
    if (match := _RECORD_LINE_PATTERN.fullmatch(line)) is None:
        raise InvalidValue("expected NAME TTL TYPE VALUE")
    name = match[1].lower().removesuffix(".")
    rtype = match[3]
    value = match[4]
    if not is_within(name, zone):
        raise InvalidValue(f"expected a fully qualified name in {zone}")
    if rtype in ADDRESS_RTYPES and address_of(value, rtype) is None:
        raise InvalidValue(f"expected one IPv{4 if rtype == 'A' else 6} address")
    return ServiceRecord(name, rtype, int(match[2]), value)
