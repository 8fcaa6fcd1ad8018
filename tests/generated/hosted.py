"""The HTTP APIs of Cloudflare and Route 53 on the in-memory network, with injected faults."""

import json
import re
from collections.abc import Iterable, Mapping
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from tests.doubles.hosted import cloudflare, route53
from tests.doubles.hosted.api import ZONE, Call, CallRejected, Reply
from tests.doubles.hosted.cloudflare_server import RateLimitedCloudflare
from tests.doubles.hosted.route53_limit import CallBucket
from tests.generated.ground_truth import GroundTruth, ProviderFaults
from tests.generated.name_servers import MANAGED_TYPES, RRsets, Zone
from tests.generated.network import InMemorySocket
from tests.generated.scenario import HOSTS_ZONE, Provider

_ADDRESS_CHANGE_PATTERN = re.compile(
    rb"192\.0\.2\.\d+\b(?<!255)|2001:db8::\d|hosts\.test|\"deletes\""
)


class HostedService:
    """Parses HTTP requests, injects faults, and passes the rest to `handle`."""

    error_replies: Mapping[str, Reply]

    def __init__(self, truth: GroundTruth, provider: Provider) -> None:
        self.truth, self._provider = truth, provider

    @property
    def faults(self) -> ProviderFaults:
        return self.truth.faults_by_provider[self._provider]

    def zone_of(self, call: Call) -> str:
        return ZONE

    def handle(self, call: Call) -> Reply:
        raise AssertionError("a subclass serves the API")

    def respond(self, sock: InMemorySocket, buffer: bytearray) -> bytes | None:
        if (call := _take_request(buffer)) is None:
            return None
        faults, is_write = self.faults, call.method != "GET"
        zone = self.zone_of(call)
        fault = self.truth.on_request(self._provider, sock.member, zone, is_write=is_write)
        if faults.next_write_fault and not fault and _ADDRESS_CHANGE_PATTERN.search(call.body):
            fault, faults.next_write_fault = faults.next_write_fault, ""
        if fault == "down":
            sock.deliver(b"")
        if fault in ("down", "hang"):
            return b""
        try:
            reply = self.error_replies[fault] if fault else self.handle(call)
        except CallRejected as rejection:
            reply = rejection.reply
        body = (reply.body if isinstance(reply.body, str) else json.dumps(reply.body)).encode()
        headers = {**reply.headers, "Content-Length": len(body)}
        header_text = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        return f"HTTP/1.1 {reply.status} -\r\n{header_text}\r\n".encode() + body


def _take_request(buffer: bytearray) -> Call | None:
    head, separator, remainder = bytes(buffer).partition(b"\r\n\r\n")
    request_line, *lines = head.decode().split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines)
    body_size = int(headers.get("Content-Length", 0))
    if not separator or len(remainder) < body_size:
        return None
    del buffer[: len(head) + len(separator) + body_size]
    method, target, _ = request_line.split()
    url = urlsplit(target)
    return Call(
        method, unquote(url.path), dict(parse_qsl(url.query)), headers, remainder[:body_size]
    )


class Cloudflare(HostedService):
    """The shared Cloudflare double, whose records are copied to a `Zone` after each write."""

    error_replies = {  # noqa: RUF012 - never changed
        "deny": cloudflare.FORBIDDEN_REPLY,
        "error": cloudflare.error(500, 10001, "Internal server error"),
    }

    def __init__(self, truth: GroundTruth, provider: Provider, zone: Zone) -> None:
        super().__init__(truth, provider)
        name_servers = [f"ns1.{HOSTS_ZONE}", f"ns2.{HOSTS_ZONE}"]
        zone_json = {"id": cloudflare.ZONE_ID, "name": ZONE, "name_servers": name_servers}
        self._api = RateLimitedCloudflare(zones=[zone_json], clock=truth.now)
        self._zone = zone
        self.sync_from_zone({}, zone.rrsets)

    def sync_from_zone(self, old_rrsets: RRsets, new_rrsets: RRsets) -> None:
        """Apply a change that was made to the `Zone` instead of through the API."""
        for key in sorted(old_rrsets.keys() | new_rrsets):
            if key[1] in MANAGED_TYPES and old_rrsets.get(key) != new_rrsets.get(key):
                ttl, values = new_rrsets.get(key, (0, ()))
                self._api.put_rrset(*key, ttl, sorted(values))

    def handle(self, call: Call) -> Reply:
        for value in self.faults.refused_values:
            if f'"{value}"'.encode() in call.body:
                return cloudflare.error(400, 9003, f"Target {value} is not allowed.")
        reply = self._api.reply_to(call)
        if call.method != "GET":
            rrsets_by_key = {
                key: rrset for key, rrset in self._zone.rrsets.items() if key[1] in ("SOA", "NS")
            }
            for (name, rtype), (ttl, values) in self._api.rrsets().items():
                record_values = (f"{value}." if rtype == "CNAME" else value for value in values)
                rrsets_by_key[name, rtype] = (300 if ttl == 1 else ttl, frozenset(record_values))
            self._zone.replace(rrsets_by_key)
            del self._api.snapshots[:], self._api.history[:]
        return reply


class Route53Service(HostedService):
    """Route 53 with several zones, paging, atomic batches and the documented rate limit.

    moto, which the provider's own tests use, is too slow for thousands of runs.
    """

    error_replies = {  # noqa: RUF012 - never changed
        "deny": route53.DENIED_REPLY,
        "error": route53.error(500, "InternalFailure", "an internal error occurred"),
    }

    def __init__(self, truth: GroundTruth, provider: Provider, zones: Iterable[Zone]) -> None:
        super().__init__(truth, provider)
        self.zones_by_id = {f"Z{index}": zone for index, zone in enumerate(zones)}
        self._call_bucket = CallBucket()

    def zone_of(self, call: Call) -> str:
        zone = self.zones_by_id.get([*call.path.split("/"), ""][3])
        return zone.name if zone else "-"

    def handle(self, call: Call) -> Reply:
        if not self._call_bucket.admit(self.truth.now(), call.body):
            return route53.error(400, "Throttling", "Rate exceeded")
        match call.method, call.path.strip("/").split("/")[2:]:
            case "GET", []:
                zones_xml = "".join(map(self._zone_xml, self.zones_by_id))
                return _xml_reply(
                    "ListHostedZones", f"<HostedZones>{zones_xml}</HostedZones>{_LAST_PAGE_XML}"
                )
            case _, [zone_id, *_] if zone_id not in self.zones_by_id:
                return route53.error(404, "NoSuchHostedZone", f"No hosted zone with ID: {zone_id}")
            case "GET", [zone_id]:
                return _xml_reply("GetHostedZone", self._zone_xml(zone_id))
            case "GET", [zone_id, "rrset"]:
                return _list_record_sets(self.zones_by_id[zone_id].rrsets, call.query)
            case "POST", [zone_id, "rrset"]:
                return self._apply_change_batch(self.zones_by_id[zone_id], call.body)
        return route53.DENIED_REPLY

    def _zone_xml(self, zone_id: str) -> str:
        zone = self.zones_by_id[zone_id]
        return (
            f"<HostedZone><Id>/hostedzone/{zone_id}</Id><Name>{zone.name}.</Name>"
            f"<Config><PrivateZone>{str(zone.is_private).lower()}</PrivateZone></Config>"
            f"<ResourceRecordSetCount>{len(zone.rrsets)}</ResourceRecordSetCount></HostedZone>"
        )

    def _apply_change_batch(self, zone: Zone, body: bytes) -> Reply:
        rrsets_by_key = dict(zone.rrsets)
        for change in ElementTree.fromstring(body).iterfind(".//{*}Change"):
            action, name, rtype, ttl = (
                change.findtext(f".//{{*}}{tag}") for tag in ("Action", "Name", "Type", "TTL")
            )
            values = frozenset(
                value_element.text for value_element in change.iterfind(".//{*}Value")
            )
            key, new_rrset = (name.removesuffix("."), rtype), (int(ttl), values)
            old_rrset = rrsets_by_key.pop(key, None)
            is_refused = action == "CREATE" and values & self.faults.refused_values
            if is_refused or old_rrset != (new_rrset if action == "DELETE" else None):
                return route53.error(400, "InvalidChangeBatch", f"[cannot {action} {name} {rtype}]")
            if action == "CREATE":
                rrsets_by_key[key] = new_rrset
        zone.replace(rrsets_by_key, increments_serial=False)
        change_info = "<ChangeInfo><Id>/change/C</Id><Status>PENDING</Status></ChangeInfo>"
        return _xml_reply("ChangeResourceRecordSets", change_info)


_LAST_PAGE_XML = "<IsTruncated>false</IsTruncated>"


def _xml_reply(operation: str, content: str) -> Reply:
    return Reply(200, f"<{operation}Response>{content}</{operation}Response>")


def _list_record_sets(rrsets: RRsets, query: Mapping[str, str]) -> Reply:
    def sort_key(key: tuple[str, str]) -> tuple[str, str]:
        return ".".join(reversed(key[0].removesuffix(".").split("."))) + ".", key[1]

    start_key = sort_key((query["name"], query.get("type", ""))) if "name" in query else ("", "")
    keys = sorted((key for key in rrsets if sort_key(key) >= start_key), key=sort_key)
    page_size = min(300, int(query.get("maxitems", 300)))
    rrsets_xml = "".join(
        f"<ResourceRecordSet><Name>{name}.</Name><Type>{rtype}</Type>"
        f"<TTL>{rrsets[name, rtype][0]}</TTL><ResourceRecords>"
        + "".join(
            f"<ResourceRecord><Value>{escape(value)}</Value></ResourceRecord>"
            for value in sorted(rrsets[name, rtype][1])
        )
        + "</ResourceRecords></ResourceRecordSet>"
        for name, rtype in keys[:page_size]
    )
    paging_xml = _LAST_PAGE_XML
    for name, rtype in keys[page_size : page_size + 1]:
        paging_xml = (
            f"<IsTruncated>true</IsTruncated><NextRecordName>{name}.</NextRecordName>"
            f"<NextRecordType>{rtype}</NextRecordType>"
        )
    return _xml_reply(
        "ListResourceRecordSets",
        f"<ResourceRecordSets>{rrsets_xml}</ResourceRecordSets>{paging_xml}",
    )
