"""Stores Leases and ConfigMaps as an API server does, with its validation and resource versions.

Written from the server's own rules (registry `store.go`, the strategies and validations of both
kinds, `format_micro_time.go`), for tests in simulated time and with injected faults. It does no
I/O, and the caller passes the time.
"""

import base64
import binascii
import copy
import json
import re
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from tests.doubles.kubernetes_api.kinds import (
    LEASES,
    Document,
    RequestRefused,
    ResourceType,
)

BODY_BYTES_MAX = 3 * 1024 * 1024
CONFIG_MAP_BYTES_MAX = 1024 * 1024
_SUBDOMAIN_PATTERN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_DATA_KEY_PATTERN = re.compile(r"[-._a-zA-Z0-9]{1,253}")
_MICRO_TIME_PATTERN = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[+-]\d\d:\d\d)")
_METADATA_FIELD_TYPES = {
    "name": str,
    "generateName": str,
    "namespace": str,
    "uid": str,
    "resourceVersion": str,
    "generation": int,
    "creationTimestamp": str,
    "deletionTimestamp": str,
    "deletionGracePeriodSeconds": int,
    "labels": dict,
    "annotations": dict,
    "ownerReferences": list,
    "finalizers": list,
    "managedFields": list,
    "selfLink": str,
}
_SPEC_FIELD_TYPES = {
    "holderIdentity": str,
    "leaseDurationSeconds": int,
    "acquireTime": str,
    "renewTime": str,
    "leaseTransitions": int,
    "strategy": str,
    "preferredHolder": str,
}


@dataclass(frozen=True)
class ChangeEvent:
    """A change. ``document`` is the new state or, for a deletion, the last state with a new
    version.
    """

    version: int
    type: str
    key: tuple[str, str, str]
    document: Document

    def watch_document(self) -> Document:
        """Return the event as a watch delivers it, in which a deletion has its own version."""
        metadata = {**self.document["metadata"], "resourceVersion": str(self.version)}
        return {**self.document, "metadata": metadata}


@dataclass
class ObjectStore:
    """The stored objects. ``on_change`` runs after each event; ``warnings`` are the server's."""

    namespaces: set[str] = field(default_factory=lambda: {"default", "dns"})
    version: int = 1000
    compacted_version: int = 0
    documents_by_key: dict[tuple[str, str, str], Document] = field(default_factory=dict)
    events: list[ChangeEvent] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    on_change: Callable[[], None] = lambda: None
    # A server continues from where it was; a reinstalled one counts from another number.

    def get(self, resource: ResourceType, namespace: str, name: str) -> Document:
        document = self.documents_by_key.get((resource.name, namespace, name))
        if document is None:
            raise _not_found_error(resource, name)
        return copy.deepcopy(document)

    def list(self, resource: ResourceType, namespace: str, name: str | None) -> Document:
        items = []
        for (resource_name, item_namespace, item_name), document in sorted(
            self.documents_by_key.items()
        ):
            if (resource_name, item_namespace) == (resource.name, namespace) and name in (
                None,
                item_name,
            ):
                list_item = {k: v for k, v in document.items() if k not in ("kind", "apiVersion")}
                items.append(copy.deepcopy(list_item))
        return {
            "kind": f"{resource.kind}List",
            "apiVersion": resource.api_version,
            "metadata": {"resourceVersion": str(self.version)},
            "items": items,
        }

    def create(
        self, resource: ResourceType, namespace: str, document: Document, now: float
    ) -> Document:
        new_document = self._decode_document(resource, namespace, document)
        metadata = new_document["metadata"]
        if namespace not in self.namespaces:
            raise RequestRefused(
                404,
                "NotFound",
                f'namespaces "{namespace}" not found',
                {"name": namespace, "kind": "namespaces"},
            )
        if metadata.get("resourceVersion"):
            raise RequestRefused(
                500, None, "resourceVersion should not be set on objects to be created"
            )
        _raise_if_invalid(resource, new_document)
        key = (resource.name, namespace, metadata["name"])
        if key in self.documents_by_key:
            raise RequestRefused(
                409,
                "AlreadyExists",
                f'{resource.qualified_name} "{metadata["name"]}" already exists',
                resource.details(metadata["name"]),
            )
        return self._insert(key, new_document, now)

    def replace(
        self, resource: ResourceType, namespace: str, name: str, document: Document, now: float
    ) -> Document:
        new_document = self._decode_document(resource, namespace, document)
        metadata = new_document["metadata"]
        if metadata.get("name") != name:
            raise RequestRefused(
                400,
                "BadRequest",
                f"the name of the object ({metadata.get('name')}) does not match the name on the "
                f"URL ({name})",
            )
        key = (resource.name, namespace, name)
        old_document = self.documents_by_key.get(key)
        _raise_if_uid_differs(resource, name, metadata.get("uid"), old_document)
        if old_document is None:
            if not resource.create_on_update:
                raise _not_found_error(resource, name)
            _raise_if_invalid(resource, new_document)
            return self._insert(key, new_document, now)
        version = metadata.get("resourceVersion")
        if not version and not resource.allows_unconditional_update:
            reason = "metadata.resourceVersion: must be specified for an update"
            raise RequestRefused(422, "Invalid", reason, resource.details(name))
        if version and version != old_document["metadata"]["resourceVersion"]:
            raise _conflict_error(
                resource,
                name,
                "the object has been modified; please apply your changes to the latest version "
                "and try again",
            )
        _raise_if_invalid(resource, new_document)
        _raise_if_immutable(resource, name, old_document, new_document)
        kept_metadata = {
            field_name: old_document["metadata"][field_name]
            for field_name in ("uid", "creationTimestamp", "managedFields")
        }
        new_document["metadata"] = {
            **metadata,
            **kept_metadata,
            "resourceVersion": old_document["metadata"]["resourceVersion"],
        }
        if new_document == old_document:
            return copy.deepcopy(old_document)  # nothing is written, and the version stays
        return self._store_and_notify("MODIFIED", key, new_document)

    def delete(self, resource: ResourceType, namespace: str, name: str) -> None:
        key = (resource.name, namespace, name)
        if key not in self.documents_by_key:
            raise _not_found_error(resource, name)
        self._store_and_notify("DELETED", key, self.documents_by_key[key])
        del self.documents_by_key[key]

    def compact(self) -> None:
        """Discard the history, so that no watch can start before now."""
        self.compacted_version = self.version
        self.events.clear()

    def events_since(
        self, resource: ResourceType, namespace: str, name: str | None, version: int
    ) -> Iterator[ChangeEvent]:
        for event in self.events:
            *collection, object_name = event.key
            is_match = collection == [resource.name, namespace] and name in (None, object_name)
            if is_match and event.version > version:
                yield event

    def _insert(self, key: tuple[str, str, str], document: Document, now: float) -> Document:
        timestamp = datetime.fromtimestamp(now, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        document["metadata"] |= {
            "namespace": key[1],
            "uid": str(uuid.uuid4()),
            "creationTimestamp": timestamp,
            "managedFields": [
                {
                    "manager": "test",
                    "operation": "Update",
                    "apiVersion": document["apiVersion"],
                    "time": timestamp,
                    "fieldsType": "FieldsV1",
                    "fieldsV1": {},
                }
            ],
        }
        return self._store_and_notify("ADDED", key, document)

    def _store_and_notify(
        self, event_type: str, key: tuple[str, str, str], document: Document
    ) -> Document:
        self.version += 1
        stored_document = copy.deepcopy(document)
        stored_document["metadata"]["resourceVersion"] = str(self.version)
        self.documents_by_key[key] = stored_document
        self.events.append(
            ChangeEvent(self.version, event_type, key, copy.deepcopy(stored_document))
        )
        self.on_change()
        return copy.deepcopy(stored_document)

    def _decode_document(
        self, resource: ResourceType, namespace: str, document: Document
    ) -> Document:
        """Decode as Go would: types are checked, and unknown fields are dropped with a warning."""
        gvk = (document.get("apiVersion"), document.get("kind"))
        if gvk != (resource.api_version, resource.kind):
            raise RequestRefused(
                400,
                "BadRequest",
                f"the API version in the data ({gvk[0]}) and kind ({gvk[1]}) do not match the "
                f"expected {resource.api_version} {resource.kind}",
            )
        top_level_types: dict[str, type] = {"apiVersion": str, "kind": str, "metadata": dict}
        if resource is LEASES:
            top_level_types["spec"] = dict
        else:
            top_level_types |= {"data": dict, "binaryData": dict, "immutable": bool}
        decoded_document = self._decode_fields(document, top_level_types, "")
        decoded_document["metadata"] = self._decode_fields(
            decoded_document.get("metadata", {}), _METADATA_FIELD_TYPES, "metadata."
        )
        if resource is LEASES:
            decoded_document["spec"] = self._decode_fields(
                decoded_document.get("spec", {}), _SPEC_FIELD_TYPES, "spec."
            )
            for time_field in ("acquireTime", "renewTime"):
                if time_field in decoded_document["spec"]:
                    decoded_document["spec"][time_field] = _normalize_micro_time(
                        decoded_document["spec"][time_field]
                    )
        for field_name, metadata in (
            ("labels", decoded_document["metadata"]),
            ("annotations", decoded_document["metadata"]),
        ):
            _require_strings(field_name, metadata.get(field_name, {}))
        _require_strings("data", decoded_document.get("data", {}))
        if decoded_document["metadata"].get("namespace", namespace) != namespace:
            raise RequestRefused(
                400,
                "BadRequest",
                "the namespace of the provided object does not match the namespace sent on the "
                "request",
            )
        decoded_document["metadata"]["namespace"] = namespace
        return decoded_document

    def _decode_fields(
        self, document: Document, field_types: dict[str, type], path_prefix: str
    ) -> Document:
        known_fields = {}
        for key, value in document.items():
            if key not in field_types:
                self.warnings.append(f'unknown field "{path_prefix}{key}"')
            elif value is not None:
                overflows_int32 = isinstance(value, int) and abs(value) >= 2**31
                if type(value) is not field_types[key] or overflows_int32:
                    raise RequestRefused(
                        400,
                        "BadRequest",
                        f"json: cannot unmarshal {value!r} into {path_prefix}{key}",
                    )
                known_fields[key] = copy.deepcopy(value)
        return known_fields


def parse_body(body: bytes) -> Document:
    if len(body) > BODY_BYTES_MAX:
        raise RequestRefused(
            413,
            "RequestEntityTooLarge",
            f"Request entity too large: limit is {BODY_BYTES_MAX}",
        )
    try:
        document = json.loads(body)
    except ValueError as error:
        raise RequestRefused(
            400, "BadRequest", f"the object provided is unrecognized: {error}"
        ) from error
    if not isinstance(document, dict):
        raise RequestRefused(400, "BadRequest", "the object provided is unrecognized")
    return document


def _normalize_micro_time(text: str) -> str:
    if not _MICRO_TIME_PATTERN.fullmatch(text):
        raise RequestRefused(
            400,
            "BadRequest",
            f'parsing time "{text}" as "2006-01-02T15:04:05.000000Z07:00": cannot parse',
        )
    return datetime.fromisoformat(text).astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _require_strings(field_path: str, mapping: Document) -> None:
    for key, value in mapping.items():
        if not isinstance(value, str):
            raise RequestRefused(
                400, "BadRequest", f"json: cannot unmarshal {value!r} into {field_path}.{key}"
            )


def _raise_if_invalid(resource: ResourceType, document: Document) -> None:
    name = document["metadata"].get("name", "")
    if not name:
        raise _invalid_error(
            resource, "", "metadata.name: Required value: name or generateName is required"
        )
    if len(name) > 253 or not _SUBDOMAIN_PATTERN.fullmatch(name):
        raise _invalid_error(
            resource, name, "metadata.name: a lowercase RFC 1123 subdomain must consist of …"
        )
    spec = document.get("spec", {})
    if spec.get("leaseDurationSeconds", 1) <= 0:
        raise _invalid_error(resource, name, "spec.leaseDurationSeconds: must be greater than 0")
    if spec.get("leaseTransitions", 0) < 0:
        raise _invalid_error(
            resource, name, "spec.leaseTransitions: must be greater than or equal to 0"
        )
    size_bytes = 0
    for key, value in {**document.get("data", {}), **document.get("binaryData", {})}.items():
        if not _DATA_KEY_PATTERN.fullmatch(key) or key == "." or key.startswith(".."):
            raise _invalid_error(
                resource, name, f"data[{key}]: a valid config key must consist of …"
            )
        size_bytes += len(value.encode())
    for key, value in document.get("binaryData", {}).items():
        if key in document.get("data", {}):
            raise _invalid_error(
                resource, name, f"data[{key}]: duplicate of key present in binaryData"
            )
        try:
            base64.b64decode(value, validate=True)
        except binascii.Error as error:
            raise RequestRefused(
                400, "BadRequest", f"illegal base64 data in {key}: {error}"
            ) from error
    if size_bytes > CONFIG_MAP_BYTES_MAX:
        raise _invalid_error(
            resource, name, f"Too long: must have at most {CONFIG_MAP_BYTES_MAX} bytes"
        )


def _raise_if_immutable(
    resource: ResourceType, name: str, old_document: Document, new_document: Document
) -> None:
    if old_document.get("immutable") and any(
        old_document.get(field_name) != new_document.get(field_name)
        for field_name in ("immutable", "data", "binaryData")
    ):
        raise _invalid_error(resource, name, "field is immutable when `immutable` is set")


def _raise_if_uid_differs(
    resource: ResourceType, name: str, uid: str | None, old_document: Document | None
) -> None:
    actual_uid = "" if old_document is None else old_document["metadata"]["uid"]
    # Checked before the lookup, which returns "not found" for a kind that no update creates.
    if uid and uid != actual_uid:
        raise _conflict_error(
            resource,
            name,
            f"Precondition failed: UID in precondition: {uid}, UID in object meta: {actual_uid}",
        )


def _not_found_error(resource: ResourceType, name: str) -> RequestRefused:
    return RequestRefused(
        404, "NotFound", f'{resource.qualified_name} "{name}" not found', resource.details(name)
    )


def _conflict_error(resource: ResourceType, name: str, reason: str) -> RequestRefused:
    message = f'Operation cannot be fulfilled on {resource.qualified_name} "{name}": {reason}'
    return RequestRefused(409, "Conflict", message, resource.details(name))


def _invalid_error(resource: ResourceType, name: str, reason: str) -> RequestRefused:
    message = f'{resource.kind}.{resource.group} "{name}" is invalid: {reason}'
    return RequestRefused(422, "Invalid", message, resource.details(name, resource.kind))
