"""The two resource kinds that the double supports, and errors as the real server words them."""

from dataclasses import dataclass
from typing import Any

type Document = dict[str, Any]


class RequestRefused(Exception):
    """A failure Status."""

    def __init__(
        self, code: int, reason: str | None, message: str, details: Document | None = None
    ) -> None:
        super().__init__(message)
        self.code = code
        self.document = {
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": message,
            **({"reason": reason} if reason else {}),
            "details": details or {},
            "code": code,
        }


@dataclass(frozen=True)
class ResourceType:
    name: str
    kind: str
    group: str
    create_on_update: bool
    allows_unconditional_update: bool

    @property
    def api_version(self) -> str:
        return f"{self.group}/v1" if self.group else "v1"

    @property
    def qualified_name(self) -> str:
        return f"{self.name}.{self.group}" if self.group else self.name

    def bookmark_document(self, version: int) -> Document:
        return {
            "kind": self.kind,
            "apiVersion": self.api_version,
            "metadata": {"resourceVersion": str(version), "creationTimestamp": None},
            **({"spec": {}} if self.kind == "Lease" else {}),
        }

    def details(self, name: str, kind: str = "") -> Document:
        name_field = {"name": name} if name else {}
        group_field = {"group": self.group} if self.group else {}
        return {**name_field, **group_field, "kind": kind or self.name}


LEASES = ResourceType("leases", "Lease", "coordination.k8s.io", True, False)
CONFIG_MAPS = ResourceType("configmaps", "ConfigMap", "", False, True)
RESOURCES_BY_NAME = {resource.name: resource for resource in (LEASES, CONFIG_MAPS)}
