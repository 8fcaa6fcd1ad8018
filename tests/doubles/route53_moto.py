"""Route 53 on loopback: moto, behind a front that makes the checks that moto lacks.

The front verifies signatures, applies an IAM policy, limits the call rate, and validates each batch
against the current records, as the API reference describes. moto stores, lists and pages them.

To run it by hand: ``python -m tests.doubles.route53_moto --help``.
"""

import argparse
import functools
import hashlib
import hmac
import itertools
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from tests.doubles import route53_routing
from tests.doubles.hosted.api import (
    API_TOKEN,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
)
from tests.doubles.hosted.route53_limit import CALLS_PER_S, CallBucket

ACCESS_KEY_ID = "AKIDEXAMPLE"
XMLNS = "https://route53.amazonaws.com/doc/2013-04-01/"
_AUTHORIZATION_PATTERN = re.compile(
    r"AWS4-HMAC-SHA256 Credential=(\w+)/(\d{8}/us-east-1/route53/aws4_request), ?"
    r"SignedHeaders=([a-z0-9;-]+), ?Signature=([0-9a-f]{64})"
)
_IAM_ACTIONS = {
    ("GET", 1): "ListHostedZones",
    ("GET", 2): "GetHostedZone",
    ("GET", 3): "ListResourceRecordSets",
    ("POST", 3): "ChangeResourceRecordSets",
}
"""The IAM action by method and number of path segments after the API version."""
_account_ids = itertools.count(10**11)


def error(status: int, code: str, message: str) -> Reply:
    error_xml = f"<Type>Sender</Type><Code>{code}</Code><Message>{escape(message)}</Message>"
    return Reply(
        status, f'<ErrorResponse xmlns="{XMLNS}"><Error>{error_xml}</Error></ErrorResponse>'
    )


def _invalid_batch_error(message: str) -> CallRejected:
    return CallRejected(error(400, "InvalidChangeBatch", f"[{message}]"))


def _stored_name(name: str) -> str:
    return name.lower().replace("*", r"\052").removesuffix(".") + "."


@functools.cache
def _moto_client() -> Any:
    from moto.moto_server.werkzeug_app import create_backend_app

    return create_backend_app("route53").test_client()


class _Change(NamedTuple):
    action: str
    name: str
    rtype: str
    ttl: int
    values: list[str]


@dataclass
class MotoRoute53(FakeHostedApi):
    """One AWS account. `put` and `rrsets` concern the first hosted zone named `ZONE`."""

    credentials_by_key_id: dict[str, tuple[str, str]] = field(
        default_factory=lambda: {ACCESS_KEY_ID: (API_TOKEN, "")}
    )
    """The secret key and the session token of each valid access key."""
    denied_actions: set[str] = field(default_factory=set)
    """The IAM actions that the policy does not allow."""
    writable_names: set[str] | None = None
    """The only names that the policy allows changing; None allows all."""
    unchanged_set: Literal["checked", "rejected", "ignored"] = "checked"
    """What happens to a DELETE and a CREATE of equal values, which AWS does not document."""
    protects_alias_targets: bool = False
    """Whether the target of an alias cannot be deleted, which AWS does not document either."""
    call_bucket: CallBucket | None = None
    """The rate limit; None for tests that would otherwise wait for it in real time."""
    _account_id: str = field(default_factory=lambda: str(next(_account_ids)))
    refusal = error(400, "InvalidInput", "no")

    @property
    def backend(self) -> Any:
        from moto.route53.models import route53_backends

        return route53_backends[self._account_id]["aws"]

    def add_zone(self, name: str, *, private: bool = False) -> str:
        """Create a hosted zone with SOA and NS records, and return its id."""
        return str(self.backend.create_hosted_zone(f"{name}.", private_zone=private).resource_id)

    def _zone(self) -> Any:
        return next(zone for zone in self.backend.zones.values() if zone.name == f"{ZONE}.")

    def add(self, name: str, rtype: str, ttl: int, values: Sequence[str], **fields: object) -> None:
        """Add a record set; ``fields`` are further API fields, such as ``Weight``."""
        simple_fields = {"TTL": ttl, "ResourceRecords": [*values]} if values else {}
        self._zone().add_rrset(
            {"Name": _stored_name(name), "Type": rtype, **simple_fields, **fields}
        )

    def add_routed(self, name: str) -> None:
        self.add(name, "A", 60, ["198.51.100.7"], SetIdentifier="a", Weight=1)

    def add_private_twin(self) -> None:
        self.add_zone(ZONE, private=True)

    def private_addresses(self, name: str) -> list[str]:
        (zone,) = (zone for zone in self.backend.zones.values() if zone.private_zone)
        rrsets = (rrset for rrset in zone.rrsets if (rrset.name, rrset.type) == (f"{name}.", "A"))
        return [address for rrset in rrsets for address in rrset.records]

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        self._zone().delete_rrset({"Name": _stored_name(name), "Type": rtype})
        if values:
            self.add(name, rtype, ttl, values)

    def rrsets(self) -> RRsets:
        zones = (
            hosted_zone
            for hosted_zone in self.backend.zones.values()
            if hosted_zone.name == f"{ZONE}."
        )
        record_sets = [rrset for zone in itertools.islice(zones, 1) for rrset in zone.rrsets]
        return {
            (rrset.name[:-1], rrset.type): (rrset.ttl, sorted(rrset.records))
            for rrset in record_sets
        }

    @contextmanager
    def serving(self, port: int = 0, delay_s: float = 0.0) -> Iterator[None]:
        try:
            with super().serving(port, delay_s):
                yield
        finally:
            self.backend.reset()

    def handle(self, call: Call) -> Reply:
        self._check_signature(call)
        self._check_rate_limit(call)
        path_segments = call.path.strip("/").split("/")[1:]
        action = (
            _IAM_ACTIONS.get((call.method, len(path_segments)))
            if path_segments[:1] == ["hostedzone"]
            else None
        )
        is_change = action == "ChangeResourceRecordSets"
        elements = ElementTree.fromstring(call.body).iterfind(".//{*}Name") if is_change else ()
        names = {
            _stored_name(element.text or "")[:-1].replace(r"\052", "*") for element in elements
        }
        may_write = not self.is_read_only and (
            self.writable_names is None or names <= self.writable_names
        )
        if action is None or action in self.denied_actions or (is_change and not may_write):
            return error(403, "AccessDenied", "User is not authorized to perform this action")
        if is_change and (zone := self.backend.zones.get(path_segments[1])) is not None:
            if self.protects_alias_targets or route53_routing.has_routed_sets(call.body):
                return self._apply_routed_batch(zone, call.body)
            self._check_batch(zone, _parse_changes(call.body))
        response = _moto_client().open(
            call.path,
            method=call.method,
            query_string=dict(call.query),
            data=call.body.replace(b"<Name>*", rb"<Name>\052"),
            headers={"x-moto-account-id": self._account_id},
            base_url="https://route53.amazonaws.com",
        )
        return Reply(response.status_code, response.text)

    def _apply_routed_batch(self, zone: Any, body: bytes) -> Reply:
        try:
            route53_routing.apply_batch(zone, body, protects_targets=self.protects_alias_targets)
        except route53_routing.InvalidBatch as problem:
            raise _invalid_batch_error(str(problem)) from problem
        tag = "ChangeResourceRecordSetsResponse"
        change = "<ChangeInfo><Id>/change/C1</Id><Status>PENDING</Status></ChangeInfo>"
        return Reply(200, f'<{tag} xmlns="{XMLNS}">{change}</{tag}>')

    def _check_signature(self, call: Call) -> None:
        """Verify signature version 4, independently of botocore."""
        headers = {name.lower(): value for name, value in call.headers.items()}
        if (
            auth_match := _AUTHORIZATION_PATTERN.fullmatch(headers.get("authorization", ""))
        ) is None:
            raise CallRejected(
                error(403, "MissingAuthenticationToken", "The request is not signed")
            )
        key_id, scope, signed_headers, signature = auth_match.groups()
        secret, session_token = self.credentials_by_key_id.get(key_id, ("", ""))
        if not secret or headers.get("x-amz-security-token", "") != session_token:
            raise CallRejected(error(403, "InvalidClientTokenId", "The security token is invalid"))
        canonical_request = "\n".join(
            (
                call.method,
                quote(call.path),
                urlencode(sorted(call.query.items()), quote_via=quote),
                "".join(f"{name}:{headers[name]}\n" for name in signed_headers.split(";")),
                signed_headers,
                hashlib.sha256(call.body).hexdigest(),
            )
        )
        timestamp, digest = (
            headers["x-amz-date"],
            hashlib.sha256(canonical_request.encode()).hexdigest(),
        )
        chained_hmac = f"AWS4{secret}".encode()
        for hmac_input in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{timestamp}\n{scope}\n{digest}"):
            chained_hmac = hmac.digest(chained_hmac, hmac_input.encode(), "sha256")
        age = datetime.now(UTC) - datetime.strptime(timestamp, "%Y%m%dT%H%M%S%z")
        required_headers = {
            "host",
            "x-amz-date",
            *(["x-amz-security-token"] if session_token else []),
        }
        if (
            chained_hmac.hex() != signature
            or abs(age.total_seconds()) > 300
            or required_headers - {*signed_headers.split(";")}
        ):
            # AWS echoes the canonical request, and with it the session token.
            message = f"The signature does not match; the canonical request is {canonical_request}"
            raise CallRejected(error(403, "SignatureDoesNotMatch", message))

    def _check_rate_limit(self, call: Call) -> None:
        if self.call_bucket is not None and not self.call_bucket.admit(time.monotonic(), call.body):
            raise CallRejected(error(400, "Throttling", "Rate exceeded"))

    def _check_batch(self, zone: Any, changes: Sequence[_Change]) -> None:
        """Reject the batch unless each change is valid after those before it."""
        values = [
            value
            for change in changes
            for value in change.values * (2 if change.action == "UPSERT" else 1)
        ]
        if len(values) > 1000 or sum(map(len, values)) > 32_000:
            raise _invalid_batch_error(
                "Number of records limit of 1000 or RDATA character limit exceeded"
            )
        sets_by_name: dict[str, dict[str, object]] = {}
        for rrset in zone.rrsets:
            is_simple = not (rrset.set_identifier or rrset.alias_target or rrset.health_check_id)
            current_content = (int(rrset.ttl), sorted(rrset.records)) if is_simple else "special"
            sets_by_name.setdefault(rrset.name, {})[rrset.type] = current_content
        for change in changes:
            inverse_change = change._replace(
                action="CREATE" if change.action == "DELETE" else "DELETE"
            )
            if inverse_change in changes and self.unchanged_set == "rejected":
                raise _invalid_batch_error("The request contains an invalid set of changes")
            if inverse_change not in changes or self.unchanged_set == "checked":
                _apply_change(zone.name, sets_by_name.setdefault(change.name, {}), change)
        # moto compares a DELETE with its journal instead of the records, so supply that journal.
        zone.rr_changes.clear()
        for _, name, rtype, _, _ in changes:
            rrset_fields = {"Name": name, "Type": rtype}
            zone.rr_changes.append({"Action": "UPSERT", "ResourceRecordSet": rrset_fields})


def _parse_changes(body: bytes) -> list[_Change]:
    changes = []
    for change in ElementTree.fromstring(body).iterfind("./{*}ChangeBatch/{*}Changes/{*}Change"):
        action, rrset = change
        tags = [child.tag.removeprefix(f"{{{XMLNS}}}") for child in (*change, *rrset)]
        values = [
            element.text or "" for element in rrset.iterfind("./{*}ResourceRecords/*/{*}Value")
        ]
        expected_tags = ["Action", "ResourceRecordSet", "Name", "Type", "TTL", "ResourceRecords"]
        if sorted(tags) != sorted(expected_tags) or not values:
            raise CallRejected(error(400, "InvalidInput", "Invalid XML"))
        name, rtype, ttl = (rrset.findtext(f"{{*}}{tag}", "") for tag in expected_tags[2:5])
        changes.append(
            _Change(action.text or "", _stored_name(name), rtype, int(ttl), sorted(values))
        )
    if not changes:
        raise CallRejected(error(400, "InvalidInput", "Invalid XML: Changes is not complete"))
    return changes


def _apply_change(apex: str, sets_by_type: dict[str, object], change: _Change) -> None:
    action, name, rtype, ttl, values = change
    description = f"resource record set [name='{name}', type='{rtype}']"
    if action == "DELETE":
        if rtype not in sets_by_type:
            raise _invalid_batch_error(f"Tried to delete {description} but it was not found")
        if sets_by_type.pop(rtype) != (ttl, values):
            raise _invalid_batch_error(
                f"Tried to delete {description} but the values provided do not match"
            )
        return
    if rtype in sets_by_type and (action == "CREATE" or sets_by_type[rtype] == "special"):
        raise _invalid_batch_error(f"Tried to create {description} but it already exists")
    if not f".{name}".endswith(f".{apex}") or len({*values}) != len(values):
        raise _invalid_batch_error(f"The {description} is not permitted in zone {apex}")
    if rtype == "TXT" and not all(re.fullmatch(r'("[^"]{0,255}" ?)+', value) for value in values):
        raise _invalid_batch_error("Invalid Resource Record: InvalidCharacterString")
    sets_by_type[rtype] = (ttl, values)
    if "CNAME" in sets_by_type and (len(sets_by_type) > 1 or len(values) > 1):
        raise _invalid_batch_error(
            f"The {description} is not permitted as it conflicts with other records"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=f"Serve Route 53 with the zone {ZONE} on loopback."
    )
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--records", type=int, default=0, help="further record sets in the zone")
    parser.add_argument("--delay", type=float, default=0.0, help="seconds that each call takes")
    parser.add_argument(
        "--calls-per-s", type=int, default=CALLS_PER_S, help="0 switches throttling off"
    )
    parser.add_argument("--deny", action="append", default=[], choices=_IAM_ACTIONS.values())
    parser.add_argument("--seconds", type=float, default=3600.0, help="when to stop")
    options = parser.parse_args()
    call_bucket = CallBucket(options.calls_per_s) if options.calls_per_s else None
    api = MotoRoute53(denied_actions=set(options.deny), call_bucket=call_bucket)
    zone_id = api.add_zone(ZONE)
    api.put_rrset(f"www.{ZONE}", "A", 60, ["127.0.0.1", "127.0.0.2"])
    for index in range(options.records):
        api.add(f"host{index}.{ZONE}", "A", 300, ["198.51.100.1"])
    _moto_client()
    with api.serving(options.port, options.delay), suppress(KeyboardInterrupt):
        print(f'route53-url = "{api.url}"  # {ZONE} has the id {zone_id}')
        print(
            f"export AWS_ACCESS_KEY_ID={ACCESS_KEY_ID} AWS_SECRET_ACCESS_KEY={API_TOKEN}", end=" "
        )
        print("AWS_EC2_METADATA_DISABLED=true", flush=True)
        deadline, printed_count = time.monotonic() + options.seconds, 0
        while time.monotonic() < deadline:
            time.sleep(0.1)
            for call in api.calls[printed_count:]:
                print(call.method, call.path, call.query.get("name", ""), flush=True)
                printed_count += 1


if __name__ == "__main__":
    main()
