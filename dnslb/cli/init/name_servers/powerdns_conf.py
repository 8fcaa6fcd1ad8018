"""Parses pdns.conf to find PowerDNS's zone files, or its database backend and how to update it."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_address
from pathlib import Path

from dnslb.cli.init.name_servers.local_zone_model import (
    DNS_PORT,
    LocalZone,
    choose_query_address,
    expand_include,
    parse_port,
    read_config_text,
)
from dnslb.cli.init.name_servers.named_conf import bind_zones

CONFIG_DIRECTORIES = ("/etc/powerdns", "/etc/pdns")
"""The configuration directories of the Debian and Fedora packages."""
DEFAULT_API_ADDRESS = ("127.0.0.1", 8081)
_HOST_PORT_PATTERN = re.compile(r"\[(.*)\](?::(.*))?|([^:]*):([^:]*)")
_COMMENT_PATTERN = re.compile(r"(?<!\S)#.*")


@dataclass(frozen=True, slots=True)
class PowerDnsSettings:
    """The settings of a local PowerDNS server that matter to ``dnslb init``."""

    address: tuple[str, int]
    file_zones: tuple[LocalZone, ...]
    """The zones of the ``bind`` backend."""
    has_database: bool
    """Whether another backend is configured, which may serve more zones."""
    accepts_updates: bool
    has_api: bool
    api_address: tuple[str, int] | None
    """The loopback address of the API, even if it is disabled; None if it does not listen on
    loopback.
    """


def read_powerdns_conf(path: Path) -> PowerDnsSettings:
    """Parse pdns.conf and its includes. Raises `DnslbError` if they are unreadable or invalid."""
    settings = _read_settings(path)
    directory = settings.get("include-dir")
    if directory:
        for file in expand_include("*.conf", Path(directory)):
            settings = _read_settings(file, settings)
    backends = {backend.partition(":")[0] for backend in _split_list(settings.get("launch", ""))}
    port = parse_port(settings.get("local-port") or str(DNS_PORT), str(path))
    listeners = _parse_listen_addresses(settings.get("local-address", ""), port, str(path))
    address = choose_query_address(listeners, port)
    file_zones = []
    control_cmd = "pdns_control"
    if str(path.parent) not in CONFIG_DIRECTORIES:
        control_cmd += f" --config-dir={path.parent}"
    if "bind" in backends and (config := settings.get("bind-config")):
        file_zones = [
            replace(
                zone,
                server="PowerDNS",
                address=address,
                key_files=(),
                is_dynamic=False,
                reload_command=f"{control_cmd} bind-reload-now {{zone}}",
            )
            for zone in bind_zones(Path(config))
        ]
    return PowerDnsSettings(
        address,
        tuple(file_zones),
        has_database=bool(backends - {"bind"}),
        accepts_updates=_is_setting_enabled(settings, "dnsupdate"),
        has_api=_is_setting_enabled(settings, "api"),
        api_address=_parse_api_address(settings, str(path)),
    )


def _is_setting_enabled(settings: dict[str, str], key: str) -> bool:
    return settings.get(key, "no").lower() not in ("no", "off", "0", "")


def _parse_api_address(settings: dict[str, str], location: str) -> tuple[str, int] | None:
    """Return the loopback address of the web server, if it has one. Raises `DnslbError`."""
    text = settings.get("webserver-address") or DEFAULT_API_ADDRESS[0]
    if text.startswith("/"):  # a Unix socket
        return None
    port = parse_port(settings.get("webserver-port") or str(DEFAULT_API_ADDRESS[1]), location)
    host, port = choose_query_address(_parse_listen_addresses(text, port, location), port)
    return (host, port) if ip_address(host).is_loopback else None


def _split_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _parse_listen_addresses(text: str, port: int, location: str) -> list[tuple[str, int]]:
    """Parse ``local-address``, whose addresses may have ports. Raises `DnslbError`."""
    listen_addresses = []
    for address in _split_list(text):
        match = _HOST_PORT_PATTERN.fullmatch(address)
        host = (match[1] or match[3] or "") if match else address
        port_text = (match[2] or match[4]) if match else None
        listen_addresses.append((host, parse_port(port_text, location) if port_text else port))
    return listen_addresses


def _read_settings(path: Path, base_settings: dict[str, str] | None = None) -> dict[str, str]:
    settings = dict(base_settings or {})
    for line_number, key, is_append, value in _parse_setting_lines(read_config_text(path)):
        settings[key] = f"{settings[key]},{value}" if is_append and settings.get(key) else value
        # Validate ports here, so that an error can name the file and line.
        if key in ("local-port", "webserver-port") and value:
            parse_port(settings[key], f"{path}:{line_number}")
        elif key == "local-address":
            _parse_listen_addresses(value, DNS_PORT, f"{path}:{line_number}")
    return settings


def _parse_setting_lines(text: str) -> Iterator[tuple[int, str, bool, str]]:
    """Yield each setting's line, its key, whether it appends (``launch+=bind``), and its value."""
    continuation = ""
    for line_number, line in enumerate(text.split("\n"), 1):
        if line.rstrip().endswith("\\"):
            continuation += line.rstrip()[:-1]
            continue
        key, separator, value = _COMMENT_PATTERN.sub("", continuation + line).partition("=")
        key = key.strip().lower()
        continuation = ""
        if separator and "password" not in key and key != "api-key":
            yield line_number, key.removesuffix("+").strip(), key.endswith("+"), value.strip()
