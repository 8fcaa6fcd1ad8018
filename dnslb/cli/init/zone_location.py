"""Finds where a zone is hosted, and derives the provider settings that dnslb needs to update it."""

import os
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import starmap
from pathlib import Path
from typing import NamedTuple

from dnslb.api.text import join_limited
from dnslb.cli.init.dns_queries import find_zone_on_server
from dnslb.cli.init.hosted_services import HostedDnsService, detect_hosted_service
from dnslb.cli.init.name_servers.local_servers import LocalNameServers
from dnslb.cli.init.name_servers.local_zone_model import LocalZone
from dnslb.cli.init.name_servers.powerdns_conf import DEFAULT_API_ADDRESS, PowerDnsSettings
from dnslb.cli.init.provider_read import PLACEHOLDER_FLAGS, check_write_permission
from dnslb.config.config import FLAGS_BY_TOML_KEY, Config
from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import parse_address
from dnslb.model.names import is_within
from dnslb.net.dns.name_watcher import LookupFailed
from dnslb.net.dns.resolver import SystemResolver
from dnslb.net.system.path_checks import exists
from dnslb.verify.dns_query import NameServer
from dnslb.verify.servers import LOCAL_SERVER

_UPDATE_FLAGS_HINT = "--provider bind --bind-server HOST --bind-key-file FILE"
_LOCAL_NAME_HINT = "For a local name at dnsmasq, use --provider exec (docs/providers/exec.md)"
_EXEC_PROVIDER_HINT = (
    "If the server takes no TSIG updates, like dnsmasq or Active Directory, use --provider exec "
    "(docs/providers/exec.md)"
)


@dataclass(frozen=True, slots=True)
class ZoneLocation:
    """The DNS host of a zone, and the provider settings for updating the zone."""

    zone: str
    """The zone's name; "" until it has been read from the provider."""
    host_label: str
    """Who hosts the zone, as a phrase for messages; "" if the operator chose the provider."""
    servers: tuple[NameServer, ...] = ()
    """The name servers to query for the zone's records."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The provider's TOML settings; empty if the operator must choose a provider."""
    file: Path | None = None
    """The zone file, if dnslb is to edit it directly."""
    octodns: Mapping[str, str] = field(default_factory=dict)
    """The contents of the ``[octodns]`` table."""
    service: HostedDnsService | None = None
    advice: str = ""
    """Instructions for the operator if no provider could be determined."""
    hosts: tuple[str, ...] = ()
    """The host names in the zone's NS records, if they were looked up in DNS."""
    note: str = ""
    """Explains which zone was chosen, if the provider has several for the name."""
    config: Config | None = field(default=None, compare=False, repr=False)
    """The configuration loaded from these settings; None if it is incomplete, for example without a
    password.
    """

    @property
    def provider_key(self) -> object:
        """A key that is equal for all zones that a single provider configuration can update."""
        return self.settings, self.octodns, self.file is None


class ChosenProvider(NamedTuple):
    """The provider that the operator selected with flags.

    ``settings`` has those flags as TOML keys.
    """

    config: Config
    settings: Mapping[str, str]


async def find_location(
    name: str, local_servers: LocalNameServers, chosen_provider: ChosenProvider | None
) -> ZoneLocation:
    """Find where the zone of ``name`` is hosted. Raises `DnslbError` with advice if that fails."""
    if chosen_provider is not None:
        return _location_from_flags(chosen_provider)
    if local_zones := local_servers.zones_for(name):
        return await _local_zone_location(name, local_zones)
    for powerdns_settings in local_servers.database_servers:
        server = NameServer(*powerdns_settings.address)
        if zone := await find_zone_on_server(server, name):
            return _powerdns_database_location(zone, server, powerdns_settings)
    return await _locate_by_dns(name, local_servers)


def _location_from_flags(chosen_provider: ChosenProvider) -> ZoneLocation:
    config = chosen_provider.config
    servers: tuple[NameServer, ...] = (LOCAL_SERVER,) if config.file is not None else ()
    if config.bind is not None and is_address(config.bind.server[0]):
        servers = (NameServer(*config.bind.server),)
    return ZoneLocation("", "", servers, chosen_provider.settings, config=config)


async def _local_zone_location(name: str, local_zones: Sequence[LocalZone]) -> ZoneLocation:
    zone = local_zones[0]
    if len({local_zone.server for local_zone in local_zones}) > 1:
        server_names = " and ".join(sorted({local_zone.server for local_zone in local_zones}))
        raise DnslbError(
            f"{server_names} on this machine both serve {zone.zone}, so you must choose which to "
            f"update. For dynamic updates, add {_UPDATE_FLAGS_HINT}. To edit the zone file, add "
            "--provider file --file-dir DIRECTORY"
        )
    if len(local_zones) > 1:
        views = join_limited([local_zone.view for local_zone in local_zones])
        raise DnslbError(
            f"{zone.server} serves {zone.zone} in several views ({views}): choose one by "
            f"giving its TSIG key, with {_UPDATE_FLAGS_HINT}"
        )
    if zone.primaries:
        raise DnslbError(
            f"{zone.server} on this machine is only a secondary for {zone.zone}, whose "
            f"primary is {join_limited(zone.primaries, 3)}. Run dnslb init on the primary. "
            "To update the primary from here instead, give its TSIG key with --provider bind "
            f"--bind-server {zone.primaries[0]} --bind-key-file FILE"
        )
    for path in zone.key_files or [zone.file or Path()]:
        if not str(path).isprintable():
            raise DnslbError(f"the file name {str(path)!r} is not printable UTF-8: rename the file")
    server = NameServer(*zone.address)
    host_label = f"{zone.server} on this machine"
    if zone.key_files:
        location = ZoneLocation(zone.zone, host_label, (server,))
        return await _with_working_key(name, location, zone.key_files)
    if zone.file is None or zone.is_dynamic:
        reason = "rewrites the zone file itself" if zone.is_dynamic else "has no zone file for it"
        raise DnslbError(
            f"dnslb cannot update {zone.zone}: no TSIG key is allowed to update it, and "
            f"editing a zone file is not possible because {zone.server} {reason}. Allow updates "
            "with a TSIG key (docs/providers/bind.md), and run this again"
        )
    settings = {
        "provider": "file",
        "file-reload-command": zone.reload_command,
        "verify-servers": str(server),
    }
    location = ZoneLocation(zone.zone, host_label, (server,), settings, file=zone.file)
    return replace(location, config=_load_toml("\n".join(provider_toml_lines([location]))))


async def _with_working_key(
    name: str, location: ZoneLocation, key_files: Sequence[Path]
) -> ZoneLocation:
    """Return ``location`` with the first of ``key_files`` that may update ``name``'s addresses.

    Each TSIG key has to be tried, because some may be meant only for ACME or DHCP. Raises
    `DnslbError` if no key works.
    """
    (server,) = location.servers
    last_error: DnslbError | None = None
    for key_file in key_files:
        settings = {
            "provider": "bind",
            "bind-server": server.address if server.port == 53 else str(server),
            "bind-key-file": str(key_file),
        }
        candidate = replace(location, settings=settings)
        try:
            config = _load_toml("\n".join(provider_toml_lines([candidate])))
            await check_write_permission(config, location.zone, name)
            return replace(candidate, config=config)
        except DnslbError as error:
            last_error = error
    assert last_error is not None
    raise last_error


def load_provider_config(settings: Mapping[str, str]) -> Config:
    """Load a configuration that has only these provider settings. Raises `DnslbError`."""
    return _load_toml("\n".join(starmap(_toml_line, settings.items())))


def _load_toml(toml_text: str) -> Config:
    """Load a configuration from TOML text. Raises one `DnslbError` that lists all errors."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
        file.write(toml_text)
        file.flush()
        try:
            return load_config([*PLACEHOLDER_FLAGS, "-cfg", file.name], os.environ)
        except ConfigProblems as error:
            raise DnslbError("; ".join(p.sentence for p in error.problems)) from error


def _powerdns_database_location(
    zone: str, server: NameServer, powerdns_settings: PowerDnsSettings
) -> ZoneLocation:
    """Return the location of a zone in a PowerDNS database, with setup steps for the operator.

    The steps use the API, unless only DNS updates are enabled.
    """
    if powerdns_settings.accepts_updates and not powerdns_settings.has_api:
        advice = (
            f"dnslb needs a TSIG key to update {zone}, which PowerDNS stores in a database. "
            "Create the key (docs/providers/bind.md). Then run dnslb init again with "
            f"--provider bind --bind-server {server} --bind-key-file FILE"
        )
    else:
        enable_step = "Set api=yes and api-key in pdns.conf, and restart PowerDNS. "
        steps = "" if powerdns_settings.has_api else enable_step
        url = ""
        if powerdns_settings.api_address is None:
            steps += "The API does not listen on loopback, so put an HTTPS proxy in front of it. "
            url = " --powerdns-url https://HOST"
        elif powerdns_settings.api_address != DEFAULT_API_ADDRESS:
            host, port = powerdns_settings.api_address
            url = f" --powerdns-url http://{f'[{host}]' if ':' in host else host}:{port}"
        advice = (
            f"dnslb needs access to the PowerDNS HTTP API to update {zone} "
            f"(docs/providers/powerdns.md). {steps}Save the api-key value from pdns.conf in a "
            "file. Then run dnslb init again with --provider powerdns --powerdns-key "
            f"file:FILE{url}"
        )
    return ZoneLocation(zone, "PowerDNS on this machine", (server,), advice=advice)


async def _locate_by_dns(name: str, local_dns: LocalNameServers) -> ZoneLocation:
    if local_dns.is_any_running and (zone := await find_zone_on_server(LOCAL_SERVER, name)):
        if local_dns.problems:
            raise DnslbError(
                f"{zone} is served by this machine, but the name server's configuration is "
                f"unreadable: {local_dns.problems[0]}"
            )
        # The zone was added at run time or by a catalog zone, so no file lists it.
        advice = (
            f"{zone} is served by this machine, but dnslb found no name server configuration "
            "that lists it. Give a TSIG key that may update the zone: --provider bind "
            f"--bind-server 127.0.0.1 --bind-key-file FILE. {_EXEC_PROVIDER_HINT}"
        )
        return ZoneLocation(zone, "a name server on this machine", (LOCAL_SERVER,), advice=advice)
    # If a local name server's configuration could not be read, say so in the error. The zone may
    # belong to that server, which may be down because of the same problem.
    note = "".join(f". A local name server was skipped: {text}" for text in local_dns.problems[:1])
    try:
        zone, servers, ns_hosts = await _resolve_name_servers(name)
    except DnslbError as error:
        raise DnslbError(f"{error}{note}") from error
    if (service := detect_hosted_service(ns_hosts)) is not None:
        return replace(hosted_service_location(zone, servers, service), hosts=ns_hosts)
    if all(is_within(host, zone) for host in ns_hosts):
        advice = (
            f"the name servers of {zone} are {join_limited(ns_hosts, 3)}: run dnslb init on the "
            f"primary, or specify the primary with {_UPDATE_FLAGS_HINT}. {_EXEC_PROVIDER_HINT}"
        )
    else:
        advice = (
            f"dnslb does not know how to update {zone}, whose name servers are "
            f"{join_limited(ns_hosts, 3)}. If they are your own, specify the primary with "
            f"{_UPDATE_FLAGS_HINT}. If they belong to a hosted DNS service, look it up in "
            "docs/providers/octodns.md. For any other server or service, such as dnsmasq or Active "
            "Directory, use --provider exec (docs/providers/exec.md)"
        )
    return ZoneLocation(zone, join_limited(ns_hosts, 3), servers, advice=advice + note)


def hosted_service_location(
    zone: str, servers: tuple[NameServer, ...], service: HostedDnsService
) -> ZoneLocation:
    location = ZoneLocation(zone, service.title, servers, service.settings, service=service)
    location = replace(location, note=service.setup_note)
    if not service.octodns_class_name:
        return location
    settings = {"provider": "octodns", "octodns-class": service.octodns_class_name}
    location = replace(location, settings=settings, octodns=service.class_args)
    with suppress(DnslbError):  # Ignore invalid settings here; `dnslb plan` reports them later.
        lines = [*provider_toml_lines([location]), *octodns_lines([location])]
        return replace(location, config=_load_toml("\n".join(lines)))
    return location


async def _resolve_name_servers(name: str) -> tuple[str, tuple[NameServer, ...], tuple[str, ...]]:
    """Resolve the zone of a name, and return it with its name servers and their host names."""
    try:
        zone, ns_hosts = await SystemResolver().find_zone(name.removeprefix("*."))
        if "." not in zone:
            raise DnslbError(
                f"no zone was found for {name}: check that it is spelled correctly and registered. "
                f"{_LOCAL_NAME_HINT}"
            )
        servers: list[NameServer] = []
        for host in ns_hosts:
            try:
                servers += [NameServer(address, name=host) for address in await _resolve_host(host)]
            except LookupFailed:
                if host == ns_hosts[-1] and not servers:
                    raise
    except LookupFailed as error:
        raise DnslbError(
            f"{name} {error}; check the network, or specify the zone's provider with --provider. "
            f"{_LOCAL_NAME_HINT}"
        ) from error
    return zone, tuple(sorted(servers, key=lambda server: ":" in server.address)), ns_hosts


def is_address(text: str) -> bool:
    try:
        parse_address(text)
    except InvalidValue:
        return False
    return True


async def _resolve_host(host: str) -> tuple[str, ...]:
    """Return the IP addresses of a host. Raises `LookupFailed` if it cannot be resolved."""
    if is_address(host):
        return (host,)
    return (await SystemResolver().find_addresses(f"{host}.")).records


def provider_toml_lines(locations: Sequence[ZoneLocation]) -> list[str]:
    """Return the TOML lines that configure the provider shared by all of these zones."""
    first_location = locations[0]
    lines = list(starmap(_toml_line, first_location.settings.items()))
    if first_location.settings.get("provider") == "exec":
        lines += _zone_list_lines("exec-zones", locations)
    if (file := first_location.file) is None or "file-dir" in first_location.settings:
        return lines
    files_by_zone = {location.zone: location.file for location in locations if location.file}
    lines.append(f"file-dir = {toml_value(str(file.parent))}")
    entries = ", ".join(
        f"{toml_value(zone)} = {toml_value(str(zone_file))}"
        for zone, zone_file in files_by_zone.items()
        if not _has_default_file_name(zone, zone_file, file.parent)
    )
    if entries:
        lines.append(f"file-zones = {{ {entries} }}")
    return lines


def _toml_line(key: str, value: str) -> str:
    """Return the TOML line for a setting whose value is given as on the command line."""
    if FLAGS_BY_TOML_KEY[key].kind.is_switch:
        return f"{key} = {toml_value(FLAGS_BY_TOML_KEY[key].kind.read(value or 'true'))}"
    if key not in ("cloudflare-zones", "route53-zones"):
        return f"{key} = {toml_value(value)}"
    zone_ids = dict(pair.strip().partition("=")[::2] for pair in value.split(","))
    return f"{key} = {toml_value(zone_ids)}"


def octodns_lines(locations: Sequence[ZoneLocation]) -> list[str]:
    """Return the ``[octodns]`` table that is shared by all of these zones."""
    arguments = (f"{key} = {toml_value(value)}" for key, value in locations[0].octodns.items())
    return ["[octodns]", *arguments, *_zone_list_lines("dnslb-zones", locations)]


def _zone_list_lines(key: str, locations: Sequence[ZoneLocation]) -> list[str]:
    """Return the setting ``key`` with the zones, if the service's provider cannot list them."""
    service = locations[0].service
    if service is None or service.lists_zones:
        return []
    return [f"{key} = {toml_value(sorted({location.zone for location in locations}))}"]


def _has_default_file_name(zone: str, file: Path, directory: Path) -> bool:
    """Return whether the file provider would find this zone file without a ``file-zones`` entry."""
    default_names = (f"{zone}.zone", f"db.{zone}", f"{zone}.db")
    if file.parent != directory or file.name not in default_names:
        return False
    return not any(exists(directory / name) for name in default_names if name != file.name)
