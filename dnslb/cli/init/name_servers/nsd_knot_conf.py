"""Parses NSD and Knot configurations, which both consist of clauses with ``key: value`` lines."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from dnslb.cli.init.name_servers.local_zone_model import (
    DNS_PORT,
    LocalZone,
    choose_query_address,
    expand_include,
    read_text,
    to_port,
)
from dnslb.errors import DnslbError

INCLUDE_DEPTH_MAX = 10
NSD_CONF, NSD_ZONES_DIR, NSD_ZONE_LIST = "/etc/nsd/nsd.conf", "/etc/nsd", "/var/lib/nsd/zone.list"
KNOT_CONF, KNOT_STORAGE, KNOT_ZONE_FILE = "/etc/knot/knot.conf", "/var/lib/knot", "%s.zone"
"""The default paths in Debian's packages."""
_NSD_CLAUSES = ("server", "verify", "key", "pattern", "zone", "tls-auth", "remote-control")
_NSD_WORD = re.compile(r"""\#.*|"([^"]*)"|'([^']*)'|([^\s"]+)|(")""")
_KNOT_WORD = re.compile(r"""\#.*|"([^"]*)"|'([^']*)'|([^\s,\[\]"]+)|(")""")
_BLANKS_BEFORE_COLON = re.compile(r"^([ \t-]*+[\w-]++)[ \t]+:(?!\S)")
_SINGLE_VALUE_KEYS = (
    "domain",
    "file",
    "storage",
    "name",
    "zonefile",
    "zonesdir",
    "zonelistfile",
    "port",
)
_LISTEN_KEYS = ("listen", "ip-address", "interface")
_KNOT_FORMATTER = re.compile(r"%(?:([%s])|c\[(\d{1,3})(?:-(\d{1,3}))?\]|l\[(\d{1,3})\])")
_KEYWORD = re.compile(r"([a-z][\w-]*):", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Clause:
    """One section or list item of a configuration, such as a ``zone:`` clause."""

    kind: str
    file: Path
    values: dict[str, list[str]] = field(default_factory=dict)
    """All values given for each key, in order."""

    def get_all(self, key: str) -> list[str]:
        return self.values.get(key, [])

    def value(self, key: str) -> str | None:
        """Return the last value of ``key``, or None."""
        return self.get_all(key)[-1] if self.get_all(key) else None


def read_clauses(path: Path, *, by_name: bool, depth: int = 0) -> Iterator[Clause]:
    """Yield the clauses of an NSD or Knot configuration and its includes.

    ``by_name`` selects NSD's syntax, in which certain keywords start a new clause. In Knot's
    syntax, any unindented keyword or a hyphen starts one. Raises `DnslbError` for syntax errors.
    """
    if depth > INCLUDE_DEPTH_MAX:
        raise DnslbError(f"{path} includes itself")
    clause, kind, key, count = Clause("", path), "", "", 0
    for location, word, is_unquoted, column in _tokenize(path, by_name=by_name):
        keyword = _KEYWORD.fullmatch(word) if is_unquoted else None
        if word == "-" and is_unquoted and not by_name:
            yield clause
            clause, key = Clause(kind, path), ""
        elif keyword is None and key == "include":
            for file in expand_include(word, path.parent):
                yield from read_clauses(file, by_name=by_name, depth=depth + 1)
        elif keyword is None:
            count += 1
            _check_value(kind, key, word, count, location)
            clause.values.setdefault(key, []).append("" if key == "secret" else word)
        else:
            key, count = keyword[1].lower(), 0
            starts_clause = key in _NSD_CLAUSES if by_name else column == 0
            if starts_clause and key != "include":
                yield clause
                clause, kind = Clause(key, path), key
    yield clause


def _tokenize(path: Path, *, by_name: bool) -> Iterator[tuple[str, str, bool, int]]:
    """Yield each word's file and line, its text, whether it is unquoted, and its column."""
    for line_number, line in enumerate(read_text(path).split("\n"), 1):
        text = line if by_name else _BLANKS_BEFORE_COLON.sub(r"\1:", line)
        for match in (_NSD_WORD if by_name else _KNOT_WORD).finditer(text):
            if match[4]:
                raise DnslbError(f"{path}:{line_number}: a quotation mark is never closed")
            if match.lastindex is not None:
                yield f"{path}:{line_number}", match[match.lastindex], bool(match[3]), match.start()


def _check_value(kind: str, key: str, word: str, count: int, location: str) -> None:
    """Validate one value of a configuration key that ``dnslb init`` uses; raise `DnslbError` if
    invalid.

    ``word`` is the value, and ``count`` is its position among the key's values, starting at 1.
    """
    if (
        kind in ("server", "zone", "template", "pattern")
        and key in _SINGLE_VALUE_KEYS
        and count > 1
    ):
        raise DnslbError(f"{location}: {key} takes one value; quote it if it contains spaces")
    if kind == "server" and key == "port":
        to_port(word, location)
    if kind == "server" and key in _LISTEN_KEYS and "@" in word and not word.startswith("/"):
        to_port(word.partition("@")[2], location)


def nsd_zones(path: Path) -> Iterator[LocalZone]:
    """Yield the zones in an NSD configuration.

    Raises `DnslbError` if it is unreadable or invalid.
    """
    clauses = list(read_clauses(path, by_name=True))
    patterns = {clause.value("name"): clause for clause in clauses if clause.kind == "pattern"}
    server = _merge_clauses(clauses, "server")
    directory = Path(server.value("zonesdir") or NSD_ZONES_DIR)
    # nsd.conf(5) says that remote control is off by default, but since 4.0 it is on (see
    # nsd-checkconf -o).
    control_enable = _merge_clauses(clauses, "remote-control").value("control-enable") or "yes"
    is_controlled = control_enable.lower() != "no"
    control_cmd = "nsd-control" if str(path) == NSD_CONF else f"nsd-control -c {path}"
    zones = [clause for clause in clauses if clause.kind == "zone"]
    zones += _added_zones(directory / (server.value("zonelistfile") or NSD_ZONE_LIST), path)
    for zone in zones:
        name = (zone.value("name") or "").lower().removesuffix(".")
        if zone.value("name") is None:
            raise DnslbError(f"{zone.file}: a zone has no name")
        file = _inherited_values(zone, "zonefile", patterns)
        yield LocalZone(
            name,
            "NSD",
            _query_address(
                server.get_all("ip-address") + server.get_all("interface"), server.value("port")
            ),
            directory / _expand_nsd_placeholders(file[-1], name) if file else None,
            reload=f"{control_cmd} reload {{zone}}" if is_controlled else "systemctl reload nsd",
            primaries=tuple(
                word.partition("@")[0]
                for word in _inherited_values(zone, "request-xfr", patterns)
                if word[:1].isdecimal() or ":" in word
            ),
        )


def _added_zones(zone_list: Path, config: Path) -> Iterator[Clause]:
    """Yield the zones added with nsd-control, which are listed as "add ZONE PATTERN"."""
    for line in () if _is_missing(zone_list) else read_text(zone_list).split("\n"):
        if len(words := line.split()) == 3 and words[0] == "add":
            yield Clause("zone", config, {"name": [words[1]], "include-pattern": [words[2]]})


def _is_missing(path: Path) -> bool:
    """Return whether a file is known not to exist. Reading it reports any other problem."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return False


def _merge_clauses(clauses: list[Clause], kind: str) -> Clause:
    """Merge all clauses of one kind, such as ``server``, into a single clause."""
    merged_clause = Clause(kind, Path())
    for clause in clauses:
        if clause.kind == kind:
            for key, values in clause.values.items():
                merged_clause.values.setdefault(key, []).extend(values)
    return merged_clause


def _inherited_values(
    clause: Clause, key: str, patterns: Mapping[str | None, Clause], depth: int = 0
) -> list[str]:
    """Return the values of ``key`` in a clause, or else in the NSD patterns that it includes."""
    values = clause.get_all(key)
    for name in () if values or depth > INCLUDE_DEPTH_MAX else clause.get_all("include-pattern"):
        if name in patterns:
            values = _inherited_values(patterns[name], key, patterns, depth + 1) or values
    return values


def _expand_nsd_placeholders(file: str, zone: str) -> str:
    """Expand the placeholders in the name of an NSD zone file (nsd.conf(5))."""
    labels = zone.split(".")
    for placeholder, position in (("%z", 1), ("%y", 2), ("%x", 3)):
        file = file.replace(placeholder, labels[-position] if position <= len(labels) else ".")
    for position in (1, 2, 3):
        file = file.replace(f"%{position}", zone[position - 1 : position] or ".")
    return file.replace("%s", zone)


def knot_zones(path: Path) -> Iterator[LocalZone]:
    """Yield the zones in a Knot configuration.

    Raises `DnslbError` if it is unreadable or invalid.
    """
    clauses = list(read_clauses(path, by_name=False))
    server = _merge_clauses(clauses, "server")
    control_cmd = "knotc" if str(path) == KNOT_CONF else f"knotc -c {path}"
    by_id = {(clause.kind, clause.value("id")): clause for clause in clauses if clause.value("id")}
    default_template = by_id.get(("template", "default"), Clause("template", path))
    for zone in clauses:
        if zone.kind != "zone" or not (name := zone.value("domain")):
            continue
        name = name.lower().removesuffix(".")
        template = by_id.get(("template", zone.value("template")), default_template)
        settings = {**template.values, **zone.values}
        acls = [by_id[key] for id_ in settings.get("acl", ()) if (key := ("acl", id_)) in by_id]
        update_acls = list(filter(_allows_updates, acls))
        keys = [key for acl in update_acls for key in acl.get_all("key")]
        files = [by_id["key", key].file for key in keys if ("key", key) in by_id]
        storage = settings.get("storage", [KNOT_STORAGE])[-1]
        file = settings.get("file", [KNOT_ZONE_FILE])[-1]
        primaries = [by_id.get(("remote", remote_id)) for remote_id in settings.get("master", ())]
        yield LocalZone(
            name,
            "Knot",
            _query_address(server.get_all("listen"), None),
            Path(storage) / _expand_knot_formatters(file, name),
            keys=tuple(dict.fromkeys(files)),
            is_dynamic=bool(update_acls),
            reload=f"{control_cmd} zone-reload {{zone}}",
            primaries=tuple(
                address.partition("@")[0]
                for primary in primaries
                if primary
                for address in primary.get_all("address")
            ),
        )


def _allows_updates(acl: Clause) -> bool:
    is_denied = (acl.value("deny") or "").lower() in ("on", "true")
    return "update" in map(str.lower, acl.get_all("action")) and not is_denied


def _expand_knot_formatters(file: str, zone: str) -> str:
    """Expand the formatters in the name of a zone file (knot.conf(5))."""

    def expand(match: re.Match[str]) -> str:
        specifier, first_index, last_index, label = match.groups()
        if specifier:
            return zone if specifier == "s" else "%"
        if label:
            return "".join(zone.split(".")[::-1][int(label) : int(label) + 1])
        return f"{zone}."[int(first_index) : int(last_index or first_index) + 1]

    return _KNOT_FORMATTER.sub(expand, file)


def _query_address(listeners: list[str], port: str | None) -> tuple[str, int]:
    """Return the address and port at which to query the name server.

    ``listeners`` has the server's listen addresses, each with or without ``@PORT``.
    """
    default = int(port or 0) or DNS_PORT
    parts = (listener.partition("@") for listener in listeners if not listener.startswith("/"))
    return choose_query_address([(host, int(at or 0) or default) for host, _, at in parts], default)
