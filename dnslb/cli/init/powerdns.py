"""Reads the configuration of PowerDNS: zone files, or a database that takes updates."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from dnslb.cli.init.kept import DNS_PORT, KeptZone, included, local_address, read_text, to_port
from dnslb.cli.init.named_conf import named_zones

CONFIG_DIRECTORIES = ("/etc/powerdns", "/etc/pdns")
"""Of the packages of Debian and Fedora."""
_WITH_PORT = re.compile(r"\[(.*)\](?::(.*))?|([^:]*):([^:]*)")
_COMMENT = re.compile(r"(?<!\S)#.*")


@dataclass(frozen=True, slots=True)
class PowerDns:
    """``files``: zones of the backend ``bind``. ``has_database``: whether there may be more."""

    address: tuple[str, int]
    files: tuple[KeptZone, ...]
    has_database: bool
    takes_updates: bool


def read_powerdns(path: Path) -> PowerDns:
    """Raises `DnslbError`."""
    settings = _read(path)
    directory = settings.get("include-dir")
    for file in included("*.conf", Path(directory)) if directory else ():
        settings = _read(file, settings)
    backends = {one.partition(":")[0] for one in _words(settings.get("launch", ""))}
    port = to_port(settings.get("local-port") or str(DNS_PORT), str(path))
    address = local_address(_listens(settings.get("local-address", ""), port, str(path)), port)
    files = []
    control = "pdns_control"
    if str(path.parent) not in CONFIG_DIRECTORIES:
        control += f" --config-dir={path.parent}"
    if "bind" in backends and (config := settings.get("bind-config")):
        files = [
            replace(
                zone,
                server="PowerDNS",
                address=address,
                keys=(),
                is_dynamic=False,
                reload=f"{control} bind-reload-now {{zone}}",
            )
            for zone in named_zones(Path(config))
        ]
    takes_updates = settings.get("dnsupdate", "no").lower() not in ("no", "off", "0", "")
    return PowerDns(address, tuple(files), bool(backends - {"bind"}), takes_updates)


def _words(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _listens(text: str, port: int, place: str) -> list[tuple[str, int]]:
    """Parse ``local-address``, whose addresses may have ports. Raises `DnslbError`."""
    listens = []
    for word in _words(text):
        found = _WITH_PORT.fullmatch(word)
        host, own = (found[1] or found[3] or "", found[2] or found[4]) if found else (word, None)
        listens.append((host, to_port(own, place) if own else port))
    return listens


def _read(path: Path, known: dict[str, str] | None = None) -> dict[str, str]:
    settings = dict(known or {})
    for number, key, is_more, value in _lines(read_text(path)):
        settings[key] = f"{settings[key]},{value}" if is_more and settings.get(key) else value
        # Checked here, where the file and the line are known.
        if key == "local-port" and value:
            to_port(settings[key], f"{path}:{number}")
        elif key == "local-address":
            _listens(value, DNS_PORT, f"{path}:{number}")
    return settings


def _lines(text: str) -> Iterator[tuple[int, str, bool, str]]:
    """Yield each setting's line, its key, whether it appends (``launch+=bind``), and its value."""
    continued = ""
    for number, line in enumerate(text.split("\n"), 1):
        if line.rstrip().endswith("\\"):
            continued += line.rstrip()[:-1]
            continue
        key, equals, value = _COMMENT.sub("", continued + line).partition("=")
        key, continued = key.strip().lower(), ""
        if equals and "password" not in key and key != "api-key":
            yield number, key.removesuffix("+").strip(), key.endswith("+"), value.strip()
