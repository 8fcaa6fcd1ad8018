"""Parses NSD and Knot configurations, which both consist of clauses with ``key: value`` lines."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from dnslb.cli.init.name_servers.local_zone_model import (
    DNS_PORT,
    LocalZone,
    choose_query_address,
    expand_include,
    parse_port,
    read_config_text,
)
from dnslb.errors import DnslbError

INCLUDE_DEPTH_MAX = 10
NSD_CONF = "/etc/nsd/nsd.conf"
NSD_ZONES_DIR = "/etc/nsd"
NSD_ZONE_LIST = "/var/lib/nsd/zone.list"
KNOT_CONF = "/etc/knot/knot.conf"
KNOT_STORAGE_DIR = "/var/lib/knot"
KNOT_FILE_TEMPLATE = "%s.zone"
"""The default paths in Debian's packages."""
_NSD_CLAUSE_NAMES = ("server", "verify", "key", "pattern", "zone", "tls-auth", "remote-control")
_NSD_TOKEN_PATTERN = re.compile(r"""\#.*|"([^"]*)"|'([^']*)'|([^\s"]+)|(")""")
_KNOT_TOKEN_PATTERN = re.compile(r"""\#.*|"([^"]*)"|'([^']*)'|([^\s,\[\]"]+)|(")""")
_SPACE_BEFORE_COLON_PATTERN = re.compile(r"^([ \t-]*+[\w-]++)[ \t]+:(?!\S)")
_PATH_KEYS = ("file", "storage", "zonefile", "zonesdir", "zonelistfile")
_SINGLE_VALUE_KEYS = ("domain", "name", "port", *_PATH_KEYS)
_LISTEN_KEYS = ("listen", "ip-address", "interface")
_KNOT_FORMATTER_PATTERN = re.compile(r"%(?:([%s])|c\[(\d{1,3})(?:-(\d{1,3}))?\]|l\[(\d{1,3})\])")
_KEYWORD_PATTERN = re.compile(r"([a-z][\w-]*):", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Clause:
    """One section or list item of a configuration, such as a ``zone:`` clause."""

    kind: str
    file: Path
    values_by_key: dict[str, list[str]] = field(default_factory=dict)
    """All values given for each key, in order."""

    def get_all(self, key: str) -> list[str]:
        return self.values_by_key.get(key, [])

    def value(self, key: str) -> str | None:
        """Return the last value of ``key``, or None."""
        return self.get_all(key)[-1] if self.get_all(key) else None


def read_clauses(path: Path, *, is_nsd: bool, depth: int = 0) -> Iterator[Clause]:
    """Yield the clauses of an NSD or Knot configuration and its includes.

    ``is_nsd`` selects NSD's syntax, in which certain keywords start a new clause. In Knot's
    syntax, any unindented keyword or a hyphen starts one. Raises `DnslbError` for syntax errors.
    """
    if depth > INCLUDE_DEPTH_MAX:
        raise DnslbError(f"{path} includes itself")
    clause = Clause("", path)
    clause_kind = ""
    key = ""
    value_count = 0
    for location, token, is_unquoted, column in _tokenize(path, is_nsd=is_nsd):
        keyword_match = _KEYWORD_PATTERN.fullmatch(token) if is_unquoted else None
        if token == "-" and is_unquoted and not is_nsd:
            yield clause
            clause = Clause(clause_kind, path)
            key = ""
        elif keyword_match is None and key == "include":
            for file in expand_include(token, path.parent):
                yield from read_clauses(file, is_nsd=is_nsd, depth=depth + 1)
        elif keyword_match is None:
            value_count += 1
            _check_value(clause_kind, key, token, value_count, location)
            clause.values_by_key.setdefault(key, []).append("" if key == "secret" else token)
        else:
            key = keyword_match[1].lower()
            value_count = 0
            starts_clause = key in _NSD_CLAUSE_NAMES if is_nsd else column == 0
            if starts_clause and key != "include":
                yield clause
                clause = Clause(key, path)
                clause_kind = key
    yield clause


def _tokenize(path: Path, *, is_nsd: bool) -> Iterator[tuple[str, str, bool, int]]:
    """Yield each word's file and line, its text, whether it is unquoted, and its column."""
    for line_number, line in enumerate(read_config_text(path).split("\n"), 1):
        text = line if is_nsd else _SPACE_BEFORE_COLON_PATTERN.sub(r"\1:", line)
        for match in (_NSD_TOKEN_PATTERN if is_nsd else _KNOT_TOKEN_PATTERN).finditer(text):
            if match[4]:
                raise DnslbError(f"{path}:{line_number}: a quotation mark is never closed")
            if match.lastindex is not None:
                yield f"{path}:{line_number}", match[match.lastindex], bool(match[3]), match.start()


def _check_value(section: str, key: str, value: str, value_count: int, location: str) -> None:
    """Validate one value of a configuration key that ``dnslb init`` uses; raise `DnslbError` if
    invalid.

    ``value`` is the value, and ``value_count`` is its position among the key's values, starting at
    1.
    """
    is_used_section = section in ("server", "zone", "template", "pattern")
    if is_used_section and key in _SINGLE_VALUE_KEYS and value_count > 1:
        raise DnslbError(f"{location}: {key} takes one value; quote it if it contains spaces")
    if section == "server" and key == "port":
        parse_port(value, location)
    if section == "server" and key in _LISTEN_KEYS and "@" in value and not value.startswith("/"):
        parse_port(value.partition("@")[2], location)


def nsd_zones(path: Path) -> Iterator[LocalZone]:
    """Yield the zones in an NSD configuration.

    Raises `DnslbError` if it is unreadable or invalid.
    """
    clauses = list(read_clauses(path, is_nsd=True))
    patterns = {clause.value("name"): clause for clause in clauses if clause.kind == "pattern"}
    server = _merge_clauses(clauses, "server")
    directory = Path(server.value("zonesdir") or NSD_ZONES_DIR)
    # nsd.conf(5) says that remote control is off by default, but since 4.0 it is on (see
    # nsd-checkconf -o).
    control_enable = _merge_clauses(clauses, "remote-control").value("control-enable") or "yes"
    can_use_control = control_enable.lower() != "no"
    control_cmd = "nsd-control" if str(path) == NSD_CONF else f"nsd-control -c {path}"
    reload_cmd = f"{control_cmd} reload {{zone}}" if can_use_control else "systemctl reload nsd"
    listen_addrs = server.get_all("ip-address") + server.get_all("interface")
    zone_clauses = [clause for clause in clauses if clause.kind == "zone"]
    zone_clauses += _added_zones(directory / (server.value("zonelistfile") or NSD_ZONE_LIST), path)
    for zone_clause in zone_clauses:
        name = (zone_clause.value("name") or "").lower().removesuffix(".")
        if zone_clause.value("name") is None:
            raise DnslbError(f"{zone_clause.file}: a zone has no name")
        zone_files = _inherited_values(zone_clause, "zonefile", patterns)
        xfr_tokens = _inherited_values(zone_clause, "request-xfr", patterns)
        primary_addrs = [token for token in xfr_tokens if token[:1].isdecimal() or ":" in token]
        yield LocalZone(
            name,
            "NSD",
            _choose_listen_address(listen_addrs, server.value("port")),
            directory / _expand_nsd_placeholders(zone_files[-1], name) if zone_files else None,
            reload_command=reload_cmd,
            primaries=tuple(address.partition("@")[0] for address in primary_addrs),
        )


def _added_zones(zone_list_path: Path, config: Path) -> Iterator[Clause]:
    """Yield the zones added with nsd-control, which are listed as "add ZONE PATTERN"."""
    if _is_missing(zone_list_path):
        return
    for line in read_config_text(zone_list_path).split("\n"):
        if len(fields := line.split()) == 3 and fields[0] == "add":
            yield Clause("zone", config, {"name": [fields[1]], "include-pattern": [fields[2]]})


def _is_missing(path: Path) -> bool:
    """Return whether a file is known not to exist. Reading it reports any other problem."""
    try:
        path.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError | NotADirectoryError)
    return False


def _merge_clauses(clauses: list[Clause], clause_kind: str) -> Clause:
    """Merge all clauses of one kind, such as ``server``, into a single clause."""
    merged_clause = Clause(clause_kind, Path())
    for clause in clauses:
        if clause.kind == clause_kind:
            for key, values in clause.values_by_key.items():
                merged_clause.values_by_key.setdefault(key, []).extend(values)
    return merged_clause


def _inherited_values(
    clause: Clause, key: str, patterns: Mapping[str | None, Clause], depth: int = 0
) -> list[str]:
    """Return the values of ``key`` in a clause, or else in the NSD patterns that it includes."""
    values = clause.get_all(key)
    if values or depth > INCLUDE_DEPTH_MAX:
        return values
    for name in clause.get_all("include-pattern"):
        if name in patterns:
            values = _inherited_values(patterns[name], key, patterns, depth + 1) or values
    return values


def _expand_nsd_placeholders(path: str, zone: str) -> str:
    """Expand the placeholders in the name of an NSD zone file (nsd.conf(5))."""
    labels = zone.split(".")
    for placeholder, position in (("%z", 1), ("%y", 2), ("%x", 3)):
        path = path.replace(placeholder, labels[-position] if position <= len(labels) else ".")
    for position in (1, 2, 3):
        path = path.replace(f"%{position}", zone[position - 1 : position] or ".")
    return path.replace("%s", zone)


def knot_zones(path: Path) -> Iterator[LocalZone]:
    """Yield the zones in a Knot configuration.

    Raises `DnslbError` if it is unreadable or invalid.
    """
    clauses = list(read_clauses(path, is_nsd=False))
    server_clause = _merge_clauses(clauses, "server")
    control_cmd = "knotc" if str(path) == KNOT_CONF else f"knotc -c {path}"
    by_id = {(clause.kind, clause.value("id")): clause for clause in clauses if clause.value("id")}
    default_template = by_id.get(("template", "default"), Clause("template", path))
    for zone_clause in clauses:
        if zone_clause.kind != "zone" or not (name := zone_clause.value("domain")):
            continue
        name = name.lower().removesuffix(".")
        template = by_id.get(("template", zone_clause.value("template")), default_template)
        settings = {**template.values_by_key, **zone_clause.values_by_key}
        acls = [by_id[key] for id_ in settings.get("acl", ()) if (key := ("acl", id_)) in by_id]
        update_acls = list(filter(_allows_updates, acls))
        key_names = [key_name for acl in update_acls for key_name in acl.get_all("key")]
        key_files = [by_id["key", key].file for key in key_names if ("key", key) in by_id]
        storage_dir = settings.get("storage", [KNOT_STORAGE_DIR])[-1]
        file_template = settings.get("file", [KNOT_FILE_TEMPLATE])[-1]
        remotes = [by_id.get(("remote", remote_id)) for remote_id in settings.get("master", ())]
        primary_addrs = [addr for remote in remotes if remote for addr in remote.get_all("address")]
        yield LocalZone(
            name,
            "Knot",
            _choose_listen_address(server_clause.get_all("listen"), None),
            Path(storage_dir) / _expand_knot_formatters(file_template, name),
            key_files=tuple(dict.fromkeys(key_files)),
            is_dynamic=bool(update_acls),
            reload_command=f"{control_cmd} zone-reload {{zone}}",
            primaries=tuple(address.partition("@")[0] for address in primary_addrs),
        )


def _allows_updates(acl: Clause) -> bool:
    is_denied = (acl.value("deny") or "").lower() in ("on", "true")
    return "update" in map(str.lower, acl.get_all("action")) and not is_denied


def _expand_knot_formatters(file_template: str, zone: str) -> str:
    """Expand the formatters in the name of a zone file (knot.conf(5))."""

    def expand_formatter(match: re.Match[str]) -> str:
        specifier, first_index, last_index, label_index = match.groups()
        if specifier:
            return zone if specifier == "s" else "%"
        if label_index:
            return "".join(zone.split(".")[::-1][int(label_index) : int(label_index) + 1])
        return f"{zone}."[int(first_index) : int(last_index or first_index) + 1]

    return _KNOT_FORMATTER_PATTERN.sub(expand_formatter, file_template)


def _choose_listen_address(listen_addrs: list[str], port: str | None) -> tuple[str, int]:
    """Return the address and port at which to query the name server.

    ``listen_addrs`` has the server's listen addresses, each with or without ``@PORT``.
    """
    default_port = int(port or 0) or DNS_PORT
    addrs = (listener.partition("@") for listener in listen_addrs if not listener.startswith("/"))
    listeners = [(host, int(p or 0) or default_port) for host, _, p in addrs]
    return choose_query_address(listeners, default_port)
