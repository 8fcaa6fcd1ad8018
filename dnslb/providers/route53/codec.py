"""The XML of the Route 53 API (version 2013-04-01). No I/O.

The parsers raise ValueError for a document that is malformed or incomplete.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple
from xml.etree import ElementTree as Xml

_XML_NAMESPACE = "https://route53.amazonaws.com/doc/2013-04-01/"
SIMPLE_FIELDS = frozenset({"Name", "Type", "TTL", "ResourceRecords"})
"""The fields of a record set with simple routing.

AWS keeps adding features, so a record set with any other field counts as special, and the daemon
does not change it.
"""


class HostedZone(NamedTuple):
    """A Route 53 hosted zone."""

    id: str
    name: str
    is_private: bool
    set_count: int
    """The number of record sets."""


class RecordSet(NamedTuple):
    """A Route 53 record set, with its values spelled as the service stores them."""

    name: str
    rtype: str
    ttl: int
    values: tuple[str, ...]
    extra_fields: tuple[str, ...] = ()
    """The names of the fields that a simple record set does not have, such as ``Weight``."""
    alias_target: str = ""
    """The target, if this is an alias record."""
    leaves: tuple[tuple[str, str], ...] = ()
    """For a special set, the XML path and text of each field but the name and type, in order.

    Deleting a set requires all of them, including those that dnslb does not know.
    """


def escape_name(name: str) -> str:
    r"""Return ``name`` as Route 53 stores and sorts it, such as ``\052.example.org.``."""
    return re.sub(r"[^a-z0-9_.-]", lambda match: f"\\{ord(match[0]):03o}", name) + "."


def unescape_name(text: str) -> str:
    """Return a name from the API in dnslb's form. A dot within a label stays escaped."""
    name = text.removesuffix(".").lower()
    return re.sub(r"\\(?!056)([0-7]{3})", lambda match: chr(int(match[1], 8)), name)


def parse_xml(body: bytes, root_tag: str = "") -> Xml.Element:
    """Parse a response whose root must be ``root_tag``, if given, and drop the XML namespaces."""
    try:
        root = Xml.fromstring(body)
    except (Xml.ParseError, LookupError) as error:
        raise ValueError(f"malformed XML ({error})") from error
    for element in root.iter():
        element.tag = element.tag.rpartition("}")[2]
    if root_tag and root.tag != root_tag:
        raise ValueError(f"expected the XML element {root_tag}")
    return root


def _text(parent: Xml.Element, tag: str) -> str:
    if not (text := parent.findtext(tag)):
        raise ValueError(f"{tag} is missing")
    return text


def _require_child(parent: Xml.Element, tag: str) -> Xml.Element:
    if (element := parent.find(tag)) is None:
        raise ValueError(f"{tag} is missing")
    return element


def _next_page_query(page: Xml.Element, tags_by_parameter: Mapping[str, str]) -> dict[str, str]:
    """Return the query for the page after ``page``; empty after the last page.

    ``tags_by_parameter`` maps each query parameter to its XML element. The first one is required.
    """
    if _text(page, "IsTruncated").lower() == "false":
        return {}
    _text(page, next(iter(tags_by_parameter.values())))
    return {param: text for param, tag in tags_by_parameter.items() if (text := page.findtext(tag))}


def _parse_zone(element: Xml.Element) -> HostedZone:
    return HostedZone(
        _text(element, "Id").rpartition("/")[2],
        unescape_name(_text(element, "Name")),
        element.findtext("Config/PrivateZone", "").lower() == "true",
        int(element.findtext("ResourceRecordSetCount", "0")),
    )


def parse_zone(body: bytes) -> HostedZone:
    """Parse the response to GetHostedZone."""
    return _parse_zone(_require_child(parse_xml(body, "GetHostedZoneResponse"), "HostedZone"))


def parse_zones(body: bytes) -> tuple[list[HostedZone], dict[str, str]]:
    """Parse a page of ListHostedZones into its zones and the query for the next page."""
    page = parse_xml(body, "ListHostedZonesResponse")
    zones = [_parse_zone(element) for element in _require_child(page, "HostedZones")]
    return zones, _next_page_query(page, {"marker": "NextMarker"})


def parse_record_sets(body: bytes) -> tuple[list[RecordSet], dict[str, str]]:
    """Parse a page of ListResourceRecordSets into its sets and the query for the next page."""
    page = parse_xml(body, "ListResourceRecordSetsResponse")
    record_sets = [_parse_rrset(element) for element in _require_child(page, "ResourceRecordSets")]
    tags_by_parameter = {key: f"NextRecord{key.title()}" for key in ("name", "type", "identifier")}
    return record_sets, _next_page_query(page, tags_by_parameter)


def _parse_rrset(element: Xml.Element) -> RecordSet:
    values = tuple(_text(record, "Value") for record in element.iterfind("ResourceRecords/*"))
    extra_fields = tuple(sorted({child.tag for child in element} - SIMPLE_FIELDS))
    if not values and not extra_fields:
        raise ValueError("a record set has no records")
    return RecordSet(
        unescape_name(_text(element, "Name")),
        _text(element, "Type"),
        int(element.findtext("TTL", "0") if extra_fields else _text(element, "TTL")),
        values,
        extra_fields,
        element.findtext("AliasTarget/DNSName", "").removesuffix("."),
        tuple(_leaves(element)) if extra_fields else (),
    )


def _leaves(parent: Xml.Element, prefix: str = "") -> Iterator[tuple[str, str]]:
    for child in parent:
        path = prefix + child.tag
        if len(child):
            yield from _leaves(child, f"{path}/")
        elif child.text and path not in ("Name", "Type"):
            yield path, child.text


def parse_error(body: bytes) -> tuple[str, str]:
    """Return the code and the message of an error response."""
    root = parse_xml(body)
    # InvalidChangeBatch may come as the root element, with one message for each failed change.
    code = root.findtext(".//Code") or (root.tag if root.tag == "InvalidChangeBatch" else "")
    return code, " ".join(element.text or "" for element in root.iter("Message"))


def encode_change_batch(changes: Iterable[tuple[str, RecordSet]]) -> bytes:
    """Return the body of ChangeResourceRecordSets for pairs of an action and a record set."""
    root = Xml.Element("ChangeResourceRecordSetsRequest", xmlns=_XML_NAMESPACE)
    changes_element = _add_child(_add_child(root, "ChangeBatch"), "Changes")
    for action, record_set in changes:
        change_element = _add_child(changes_element, "Change")
        _add_child(change_element, "Action", action)
        rrset_element = _add_child(change_element, "ResourceRecordSet")
        _add_child(rrset_element, "Name", escape_name(record_set.name))
        _add_child(rrset_element, "Type", record_set.rtype)
        if record_set.leaves:
            _add_leaves(rrset_element, record_set.leaves)
            continue
        _add_child(rrset_element, "TTL", str(record_set.ttl))
        records_element = _add_child(rrset_element, "ResourceRecords")
        for value in record_set.values:
            _add_child(_add_child(records_element, "ResourceRecord"), "Value", value)
    return Xml.tostring(root, encoding="unicode").encode()


def _add_leaves(rrset_element: Xml.Element, leaves: Iterable[tuple[str, str]]) -> None:
    for path, text in leaves:
        element = rrset_element
        for tag in path.split("/"):
            # ResourceRecord is the only element that repeats.
            existing = None if tag == "ResourceRecord" else element.find(tag)
            element = _add_child(element, tag) if existing is None else existing
        element.text = text


def _add_child(parent: Xml.Element, tag: str, text: str | None = None) -> Xml.Element:
    child = Xml.SubElement(parent, tag)
    child.text = text
    return child
