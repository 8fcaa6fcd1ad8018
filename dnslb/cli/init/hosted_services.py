"""Recognizes hosted DNS services by their name servers, and lists the settings that dnslb needs for
each.

The arguments of each octoDNS class come from the README of its package.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from dnslb.providers.octodns.write_behaviour import KNOWN_WRITE_BEHAVIOURS, WriteBehaviour


@dataclass(frozen=True, slots=True)
class HostedDnsService:
    """A hosted DNS service, and how to configure dnslb for it."""

    title: str
    ns_suffixes: tuple[str, ...]
    """The domain suffixes of its name servers, as regular expressions with literal dots."""
    octodns_class_name: str = ""
    """The octoDNS provider class; "" if dnslb has a native provider."""
    class_args: Mapping[str, str] = field(default_factory=dict)
    """The arguments of the octoDNS provider class."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The settings of dnslb's native provider."""

    @property
    def provider(self) -> str:
        """The value of the ``provider`` setting for this service."""
        return self.settings.get("provider", "octodns")

    @property
    def package_name(self) -> str:
        """The name of the PyPI package that contains the octoDNS provider."""
        return self.octodns_class_name.partition(".")[0].replace("_", "-")

    @property
    def unsafe_write_behaviour(self) -> WriteBehaviour | None:
        """The way in which this service's octoDNS class writes unsafely, which the operator must
        accept in the configuration; None if it writes safely.
        """
        traits = KNOWN_WRITE_BEHAVIOURS.get(self.octodns_class_name)
        if traits is None or traits.behaviour is None or traits.behaviour == "rrset":
            return None
        if traits.remedy is not None and self.class_args.get(traits.remedy[0]) == traits.remedy[1]:
            return None
        return traits.behaviour


_AUTODNS_SETTINGS = {
    "provider": "autodns",
    "autodns-username": "robot",
    "autodns-password": "env:AUTODNS_PASSWORD",
}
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
    ),
    HostedDnsService(
        "Gcore",
        ("gcorelabs.net", "gcdn.services"),
        "octodns_gcore.GCoreProvider",
        {"token": "env:GCORE_TOKEN", "token_type": "APIKey"},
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
    HostedDnsService(
        "OVHcloud",
        ("ovh.net", "anycast.me"),
        "octodns_ovh.OvhProvider",
        {
            "endpoint": "ovh-eu",
            "application_key": "env:OVH_APPLICATION_KEY",
            "application_secret": "env:OVH_APPLICATION_SECRET",
            "consumer_key": "env:OVH_CONSUMER_KEY",
        },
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
