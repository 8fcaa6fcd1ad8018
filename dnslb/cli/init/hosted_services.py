"""Recognizes hosted DNS services by their name servers, and lists the settings that dnslb needs for
each.

The arguments of each octoDNS class come from the README of its package.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from dnslb.providers.octodns.installation import requirement_for
from dnslb.providers.octodns.minimum_ttls import minimum_ttl, minimum_ttl_of_any_plan


@dataclass(frozen=True, slots=True)
class HostedDnsService:
    """A hosted DNS service, and how to configure dnslb for it."""

    title: str
    ns_suffixes: tuple[str, ...]
    """The domain suffixes of its name servers, as regular expressions with literal dots."""
    octodns_class_name: str = ""
    """The octoDNS provider class; "" if dnslb uses another provider."""
    class_args: Mapping[str, str] = field(default_factory=dict)
    """The arguments of the octoDNS provider class."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The settings of the provider, if that is not octoDNS."""
    lists_zones: bool = True
    """Whether the provider finds the zones by itself; otherwise the configuration lists them."""
    setup_note: str = ""
    """What the operator must prepare, if the provider is a script."""

    @property
    def provider(self) -> str:
        """The value of the ``provider`` setting for this service."""
        return self.settings.get("provider", "octodns")

    @property
    def requirement(self) -> str:
        """The PyPI package of the octoDNS provider, pinned to the version that dnslb adapts."""
        return requirement_for(self.octodns_class_name)

    @property
    def ttl_min(self) -> int:
        """The lowest TTL that the service is known to accept."""
        return minimum_ttl_of_any_plan(self.octodns_class_name, self.class_args)

    @property
    def sells_lower_ttls(self) -> bool:
        """Whether a paid plan accepts a TTL below `ttl_min`."""
        return minimum_ttl(self.octodns_class_name, self.class_args) < self.ttl_min


_AUTODNS_SETTINGS = {
    "provider": "autodns",
    "autodns-username": "robot",
    "autodns-password": "env:AUTODNS_PASSWORD",
}
_LEXICON_SETTINGS = {
    "provider": "exec",
    "exec-command": "/opt/lexicon/bin/python /usr/local/bin/dnslb-lexicon /etc/dnslb/lexicon.yml",
}
_OVH_VARIABLES = (
    "LEXICON_OVH_AUTH_APPLICATION_KEY",
    "LEXICON_OVH_AUTH_APPLICATION_SECRET",
    "LEXICON_OVH_AUTH_CONSUMER_KEY",
)
DNS_SERVICES = (
    HostedDnsService("AutoDNS", ("ns14.net",), settings=_AUTODNS_SETTINGS),
    HostedDnsService(
        "SchlundTech", ("schlundtech.de",), settings={**_AUTODNS_SETTINGS, "autodns-context": "10"}
    ),
    HostedDnsService("Cloudflare", ("ns.cloudflare.com",), settings={"provider": "cloudflare"}),
    HostedDnsService(
        "Amazon Route 53",
        (r"awsdns-\d+.com", r"awsdns-\d+.net", r"awsdns-\d+.org", r"awsdns-\d+.co.uk"),
        settings={"provider": "route53"},
    ),
    HostedDnsService(
        "Azure",
        ("azure-dns.com", "azure-dns.net", "azure-dns.org", "azure-dns.info"),
        "octodns_azure.AzureProvider",
        {
            "client_id": "env:AZURE_APPLICATION_ID",
            "key": "env:AZURE_AUTHENTICATION_KEY",
            "directory_id": "env:AZURE_DIRECTORY_ID",
            "sub_id": "env:AZURE_SUBSCRIPTION_ID",
            "resource_group": "env:AZURE_RESOURCE_GROUP",
        },
    ),
    HostedDnsService(
        "Google Cloud",
        ("googledomains.com",),
        "octodns_googlecloud.GoogleCloudProvider",
        {"project": "env:GOOGLE_CLOUD_PROJECT", "credentials_file": "/etc/dnslb/google.json"},
        lists_zones=False,
    ),
    HostedDnsService(
        "Hetzner",
        ("ns.hetzner.com", "ns.hetzner.de"),
        "octodns_hetzner.HetznerProvider",
        {"token": "env:HETZNER_TOKEN", "backend": "hcloud"},
    ),
    HostedDnsService(
        "deSEC",
        ("desec.io", "desec.org"),
        "octodns_desec.DesecProvider",
        {"token": "env:DESEC_TOKEN"},
    ),
    HostedDnsService(
        "NS1", ("nsone.net",), "octodns_ns1.Ns1Provider", {"api_key": "env:NS1_API_KEY"}
    ),
    HostedDnsService(
        "Scaleway",
        ("dom.scw.cloud",),
        "octodns_scaleway.ScalewayProvider",
        {"token": "env:SCALEWAY_SECRET_KEY"},
        lists_zones=False,
    ),
    HostedDnsService(
        "Gcore",
        ("gcorelabs.net", "gcdn.services"),
        "octodns_gcore.GCoreProvider",
        {"token": "env:GCORE_TOKEN", "token_type": "APIKey"},
        lists_zones=False,
    ),
    HostedDnsService(
        "DigitalOcean",
        ("digitalocean.com",),
        "octodns_digitalocean.DigitalOceanProvider",
        {"token": "env:DIGITALOCEAN_TOKEN"},
    ),
    HostedDnsService(
        "Gandi", ("gandi.net",), "octodns_gandi.GandiProvider", {"token": "env:GANDI_TOKEN"}
    ),
    # Its octoDNS class leaves a name without addresses during each update, and the script does not.
    HostedDnsService(
        "OVHcloud",
        ("ovh.net", "anycast.me"),
        settings={**_LEXICON_SETTINGS, "exec-environment": ",".join(_OVH_VARIABLES)},
        lists_zones=False,
        setup_note=(
            'install the script as "lexicon" in docs/providers/exec.md describes, with '
            "provider_name: ovh, and auth_entrypoint: ovh-eu (or your region) in the section ovh"
        ),
    ),
    HostedDnsService(
        "bunny.net", ("bunny.net",), "octodns_bunny.BunnyProvider", {"api_key": "env:BUNNY_API_KEY"}
    ),
    HostedDnsService(
        "DNSimple",
        ("dnsimple.com", "dnsimple-edge.net"),
        "octodns_dnsimple.DnsimpleProvider",
        {"token": "env:DNSIMPLE_TOKEN", "account": "env:DNSIMPLE_ACCOUNT"},
    ),
)


def detect_hosted_service(ns_hosts: Iterable[str]) -> HostedDnsService | None:
    """Return the hosted service that all of these name servers belong to, or None."""
    ns_hosts = tuple(ns_hosts)
    for service in DNS_SERVICES:
        suffix_pattern = "|".join(suffix.replace(".", r"\.") for suffix in service.ns_suffixes)
        if ns_hosts and all(re.search(rf"(^|\.)({suffix_pattern})$", host) for host in ns_hosts):
            return service
    return None
