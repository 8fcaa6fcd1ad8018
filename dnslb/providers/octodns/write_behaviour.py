"""Classifies how safely each octoDNS provider class writes, based on reading its source code.

octoDNS passes a plan to the class and leaves the writing to it. A class that is not listed here is
assumed to have the riskiest behaviour.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple

from dnslb.errors import ProviderRefusal

type WriteBehaviour = Literal["rrset", "gap", "zone"]
WRITE_BEHAVIOURS: tuple[WriteBehaviour, ...] = ("rrset", "gap", "zone")
"""The write behaviours, from safest to riskiest.

- rrset: writes only the planned changes, and the RRset is never missing in between.
- gap: writes only the planned changes, but deletes the old records first. The name briefly has no
  address, which resolvers may cache for hours (RFC 2308).
- zone: rewrites the whole zone from an earlier read, so concurrent changes are lost.
"""


class WriteBehaviourEntry(NamedTuple):
    """The write behaviour of one octoDNS provider class, as found in its source code."""

    behaviour: WriteBehaviour | None
    """How the class writes.

    None if it ignores a zone's existing records when it writes, and would therefore wipe the zone.
    """
    version: str
    """The package version whose source was examined."""
    remedy: tuple[str, str] | None = None
    """A setting (key, value) that makes the class write safely, one RRset at a time."""
    has_in_place_adapter: bool = False
    """Whether an adapter makes exactly this version write safely."""

    def is_remedied_by(self, settings: Mapping[str, object]) -> bool:
        return self.remedy is not None and self.remedy in settings.items()


def _safe_with_adapter(version: str) -> WriteBehaviourEntry:
    return WriteBehaviourEntry("gap", version, has_in_place_adapter=True)


KNOWN_WRITE_BEHAVIOURS: dict[str, WriteBehaviourEntry] = {
    "octodns.YamlProvider": WriteBehaviourEntry("zone", "1.22.0"),
    "octodns_autodns.AutoDNSProvider": WriteBehaviourEntry("gap", "0.0.2"),
    "octodns_azure.AzureBaseProvider": WriteBehaviourEntry("rrset", "1.2.0"),
    "octodns_bind.Rfc2136Provider": WriteBehaviourEntry("rrset", "1.1.0"),
    "octodns_bind.ZoneFileProvider": WriteBehaviourEntry(None, "1.1.0"),
    "octodns_bunny.BunnyProvider": _safe_with_adapter("1.0.0"),
    "octodns_cloudflare.CloudflareProvider": WriteBehaviourEntry("rrset", "1.2.0"),
    "octodns_constellix.ConstellixProvider": WriteBehaviourEntry("gap", "1.0.1"),
    "octodns_desec.DesecProvider": WriteBehaviourEntry("rrset", "1.3.0"),
    "octodns_digitalocean.DigitalOceanProvider": _safe_with_adapter("1.0.1"),
    "octodns_dnsimple.DnsimpleProvider": _safe_with_adapter("1.0.1"),
    "octodns_dnsmadeeasy.DnsMadeEasyProvider": WriteBehaviourEntry("gap", "1.0.1"),
    "octodns_easydns.EasyDnsProvider": WriteBehaviourEntry("gap", "1.0.1"),
    "octodns_edgedns.AkamaiProvider": WriteBehaviourEntry("rrset", "1.1.0"),
    "octodns_gandi.GandiProvider": _safe_with_adapter("1.2.0"),
    "octodns_gcore._BaseProvider": WriteBehaviourEntry("rrset", "1.0.0"),
    "octodns_googlecloud.GoogleCloudProvider": WriteBehaviourEntry("rrset", "1.1.0"),
    "octodns_hetzner.HetznerProvider": WriteBehaviourEntry("gap", "2.0.0", ("backend", "hcloud")),
    "octodns_ns1.Ns1Provider": WriteBehaviourEntry("rrset", "1.0.2"),
    "octodns_ovh.OvhProvider": WriteBehaviourEntry("gap", "1.2.0"),
    "octodns_powerdns.PowerDnsBaseProvider": WriteBehaviourEntry("rrset", "1.2.0"),
    "octodns_rackspace.RackspaceProvider": WriteBehaviourEntry("gap", "1.0.0"),
    "octodns_route53.Route53Provider": WriteBehaviourEntry("rrset", "1.3.1"),
    "octodns_scaleway.ScalewayProvider": WriteBehaviourEntry("rrset", "0.0.4"),
    "octodns_transip.TransipProvider": WriteBehaviourEntry("zone", "1.0.1"),
    "octodns_ultra.UltraProvider": WriteBehaviourEntry("rrset", "1.1.3"),
}
"""The known write behaviours, by the package and class that implements ``_apply``."""

RISK_TEXTS: dict[WriteBehaviour, str] = {
    "gap": (
        "deletes a name's old records before it writes the new ones, so the name briefly has "
        "no address during each update, and resolvers may cache that for hours"
    ),
    "zone": (
        "rewrites the whole zone from an earlier read, so concurrent changes by others are lost"
    ),
}


def _entry_of_package(class_name: str) -> WriteBehaviourEntry | None:
    """Return the first entry of the package that has this class, which need not be loaded."""
    prefix = f"{class_name.partition('.')[0]}."
    entries = KNOWN_WRITE_BEHAVIOURS.items()
    return next((entry for name, entry in entries if name.startswith(prefix)), None)


def reviewed_version(class_name: str) -> str:
    """Return the reviewed version of the package that has this class; empty if there is none."""
    entry = _entry_of_package(class_name)
    return "" if entry is None else entry.version


def may_delete_first(
    class_name: str, settings: Mapping[str, object], accepted_behaviour: WriteBehaviour
) -> bool:
    """Return whether the class may delete a name's records before it writes the new ones.

    Once a gap is accepted, that includes an unknown class, and one with an in-place adapter, which
    leaves the write to the class if the credentials may not update records.
    """
    if accepted_behaviour == "rrset":
        return False
    if (entry := _entry_of_package(class_name)) is None:
        return True
    return entry.behaviour == "gap" and not entry.is_remedied_by(settings)


def may_rewrite_zone(writer_class: str) -> bool:
    """Return whether the class that implements ``_apply`` may write records outside its plan."""
    entry = KNOWN_WRITE_BEHAVIOURS.get(writer_class)
    return entry is None or entry.behaviour not in ("rrset", "gap")


def check_write_behaviour(
    name: str,
    writer_class: str,
    settings: Mapping[str, object],
    accepted_behaviour: WriteBehaviour,
    version: str = "",
) -> None:
    """Raise `ProviderRefusal` if class ``name``'s writes are riskier than ``accepted_behaviour``.

    ``writer_class`` is the package and class that implements its ``_apply`` method, and ``version``
    is the installed version of that package.
    """
    entry = KNOWN_WRITE_BEHAVIOURS.get(writer_class)
    if entry is None:
        if accepted_behaviour != "zone":
            package, _, cls_name = writer_class.partition(".")
            raise ProviderRefusal(
                f"dnslb does not know how {name} writes; it might rewrite whole zones and lose "
                f"concurrent changes. Review {cls_name}._apply in the package {package}. To accept "
                'the risk, set dnslb-accept-writes = "zone" in [octodns]'
            )
        return
    if entry.behaviour is None:
        raise ProviderRefusal(
            f"{name} is not supported: it treats the target zone as empty and would wipe it; "
            'for zone files, use provider = "file"'
        )
    if WRITE_BEHAVIOURS.index(entry.behaviour) <= WRITE_BEHAVIOURS.index(accepted_behaviour):
        return
    hint = ""
    if entry.has_in_place_adapter:
        if version == entry.version:
            return
        package = writer_class.partition(".")[0].replace("_", "-")
        hint = f" Installing {package}=={entry.version} avoids this."
    if entry.is_remedied_by(settings):
        return
    if entry.remedy is not None:
        key, value = entry.remedy
        hint = f' Setting {key} = "{value}" in [octodns] avoids this.'
    raise ProviderRefusal(
        f"{name} {RISK_TEXTS[entry.behaviour]}.{hint} To accept the risk, set dnslb-accept-writes "
        f'= "{entry.behaviour}" in [octodns]'
    )
