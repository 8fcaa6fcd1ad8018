"""Warns of the shared settings that point to loopback, and so to another host on each member."""

import ipaddress
from collections.abc import Iterable, Iterator
from typing import NamedTuple
from urllib.parse import parse_qs, urlsplit

from dnslb.api.host_port import split_host_port
from dnslb.api.text import join_limited
from dnslb.config.config import Config
from dnslb.config.syntax.flag_types import URL, Address, flags_of
from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.notify import NotifyConfig
from dnslb.net.local_address import is_loopback

_NAMES_SHOWN_MAX = 3
_DNS_UPDATES = "each member would send DNS updates to its own host"
_NOTIFICATIONS = "each member would send notifications to its own host"
_CHECKS = "each member would check its own host"


class _Setting(NamedTuple):
    label: str
    host: str
    effect: str
    """What happens if the host is loopback."""


def loopback_warnings(config: Config, member_addresses: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each setting that points to loopback, unless all members share a host."""
    hosts = {split_host_port(address)[0] for address in member_addresses}
    if len(hosts) == 1 or all(map(is_loopback, hosts)):
        return
    for label, host, effect in dict.fromkeys(_settings(config)):
        if _reaches_own_host(host):
            yield (
                f"Warning: {label} points to {host}, so {effect}. Unless each such host runs "
                "that service, use an address that all of them can reach."
            )


def _reaches_own_host(host: str) -> bool:
    """Return whether a host usually means the sender's own, even if that is not guaranteed."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return is_loopback(host) or host.endswith(".localhost") or host == "localhost.localdomain"
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return (mapped or address).is_loopback or address.is_unspecified


def _settings(config: Config) -> Iterator[_Setting]:
    """Yield the settings that locate a server, apart from those of Raft, which each member sets."""
    for provider in config.provider_configs:
        yield from _provider_settings(provider)
    for url in config.etcd.urls if config.etcd else ():
        yield _Setting("etcd", _host_of(url), "each member would read votes from its own host")
    for anchor in config.anchors:
        yield _Setting("anchors", anchor.host, _CHECKS)
    if config.notify is not None:
        yield from _notify_settings(config.notify)
    yield from _loopback_checks(config)


def _provider_settings(config: Config) -> Iterator[_Setting]:
    table = f" of the provider {config.provider_name}" if config.provider_name else ""
    for flag in flags_of(type(config.section)) if config.section else ():
        value = getattr(config.section, flag.field_name)
        if isinstance(value, Address):
            yield _Setting(flag.key + table, value.host, _DNS_UPDATES)
        elif flag.kind is URL:
            yield _Setting(flag.key + table, _host_of(value), _DNS_UPDATES)
    for key, value in config.octodns.table.settings.items() if config.octodns else ():
        if isinstance(value, str):
            yield _Setting(f"the octoDNS argument {key}{table}", _host_of(value), _DNS_UPDATES)
    for server in config.verify.servers:
        effect = "each member would verify DNS changes at its own host, also for drain --wait"
        yield _Setting(f"verify-servers{table}", server.host, effect)


def _notify_settings(config: NotifyConfig) -> Iterator[_Setting]:
    for receiver in config.receivers:
        if receiver.url is not None:
            label = str(receiver) if receiver.position else "webhook"
            yield _Setting(label, _receiver_host(receiver.url), _NOTIFICATIONS)
    if config.heartbeat is not None:
        effect = "each member would send heartbeats to its own host"
        yield _Setting("heartbeat", _host_of(config.heartbeat.reveal()), effect)
    if config.manual_url is not None:
        effect = "the links in messages would lead to the reader's own host"
        yield _Setting("manual-url", _host_of(config.manual_url), effect)


def _loopback_checks(config: Config) -> Iterator[_Setting]:
    """Yield one setting for all the load balancers whose checks go to a loopback address."""
    names_by_host: dict[str, set[str]] = {}
    for lb in config.lbs_and_templates:
        for host in filter(_reaches_own_host, (e.monitor.host for e in lb.configured_endpoints)):
            names_by_host.setdefault(host, set()).add(lb.name)
    for host, names in names_by_host.items():
        label = f"a health check of {join_limited(sorted(names), _NAMES_SHOWN_MAX)}"
        yield _Setting(label, host, _CHECKS)


def _receiver_host(url: Secret) -> str:
    """Return the server of a receiver. A mail URL may name it in the option ``smtp``."""
    text = url.reveal().strip()
    smtp_hosts = parse_qs(text.partition("?")[2].lower()).get("smtp", [text])
    return _host_of(smtp_hosts[-1])


def _host_of(location: str) -> str:
    """Return the host in a URL, or in HOST or HOST:PORT; "" if the text is none of those."""
    if is_loopback(location):
        return location
    try:
        return urlsplit(location if "://" in location else f"//{location}").hostname or ""
    except ValueError:
        return ""
