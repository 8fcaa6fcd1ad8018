"""CNAME targets: host names that a load balancer publishes instead of addresses.

Wherever dnslb keeps a record value, a target is a normalized DNS name *with* its final dot, such as
``a.cdn.example.``. No address ends with a dot, so each value determines its record type.
"""

from dataclasses import dataclass

from dnslb.errors import InvalidValue
from dnslb.model.caches import clearable_cache
from dnslb.model.fingerprint import fingerprint_fields
from dnslb.model.names import to_name
from dnslb.model.sanitize_text import without_arguments

CNAME = "CNAME"
APEX_ADVICE = (
    'remove record = "CNAME" to publish addresses instead; at Cloudflare, you can also proxy the '
    "record (proxied = true creates it that way)"
)
ADDRESS_RTYPES = ("A", "AAAA")
MANAGED_RTYPES = (*ADDRESS_RTYPES, CNAME)
"""All record types that a load balancer can publish."""


def is_cname_target(value: str) -> bool:
    """Return whether a canonical record value is a CNAME target rather than an address."""
    return value.endswith(".")


@clearable_cache(4096)
def to_target(text: str) -> str:
    """Return the host name ``text`` as a canonical CNAME target, or raise `InvalidValue`."""
    if ":" not in text:
        name = to_name(text)
        if name.startswith("*"):
            raise InvalidValue(f"{text!r} is a wildcard, which cannot be the target of a CNAME")
        if not name.rpartition(".")[2].isdigit():
            return f"{name}."
    raise InvalidValue(
        f"{without_arguments(text)!r} is not a host name; a CNAME cannot point to an address or a "
        "URL"
    )


@dataclass(frozen=True, slots=True)
class CnameCheck:
    """The extra condition in the health check of a CNAME target.

    ``target`` must resolve, and must not lead back to ``name``.
    """

    name: str
    """The published name, without a final dot or a provider."""
    target: str

    def __post_init__(self) -> None:
        if to_name(self.name) != self.name or to_target(self.target) != self.target:
            raise InvalidValue(
                f"the CNAME name {self.name!r} or its target {self.target!r} is not in canonical "
                "form"
            )

    def fingerprint(self) -> str:
        """Return the text that cluster digests hash; see `dnslb.model.fingerprint`."""
        return fingerprint_fields("CnameCheck", {"name": self.name, "target": self.target})
