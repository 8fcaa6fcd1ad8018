"""Replaces the servers and groups in a load balancer's lists with their unparsed endpoints.

The result is what the operator would have written without ``[servers]``, so converting a file
changes no record or drain. Only a URL in ``[servers]`` differs: all names share that check.
"""

import re
import string
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from dnslb.api.text import join_limited
from dnslb.config.syntax.errors import KeyPath, Origin, ProblemCollector
from dnslb.config.syntax.toml import FromFile, TomlDocument
from dnslb.config.tables.endpoint_advice import reject_disabled_check, standby_entry, usual_scheme
from dnslb.config.tables.endpoint_entries import (
    URL_LENGTH_MAX,
    EntryAddress,
    as_table,
    parse_without_options,
    reject_standby_keyword,
    reject_unknown_keys,
)
from dnslb.config.tables.endpoint_limit import enforce_endpoint_limit
from dnslb.config.tables.reference_typos import reject_mistyped_endpoint, reject_mistyped_reference
from dnslb.config.tables.server_groups import ServerEntry, ServerGroups
from dnslb.config.tables.server_references import (
    FAMILIES,
    Reference,
    endpoint_reference,
    fallback_items,
    fallback_reference,
    references_in,
)
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.endpoint_input_parsing import normalize_url
from dnslb.model.checks.monitor import HTTP_PORTS
from dnslb.model.grouping import group_pairs
from dnslb.model.typo_hints import typo_hint

_EXAMPLE_SERVERS_MAX = 7
_BRACE_IN_HOST_RE = re.compile(r"\w+://[^/?#@{}]*[{}][^/?#@]*(?:/.*)?")
_HOST_WITH_PORT_OR_PATH_RE = re.compile(r"\{?([\w-]+(?:\.ipv[46])?)\}?(:\d+|(?::\d+)?/[\w./-]*)")
_LINES_SHOWN_MAX = 50
_TYPO_HINTS_MAX = 5
"""How many unknown names get a suggestion, which takes a comparison with every known name."""


class _Item(NamedTuple):
    """An unparsed endpoint, and the list and position at which its errors are reported."""

    value: object
    origin: Origin
    position: int
    server: str = ""
    has_servers_check: bool = False
    """Whether ``[servers]`` supplies the check, and not only the address."""


class _DerivedTable(NamedTuple):
    """An endpoint that a reference makes of a server's entry. Load balancers share the table."""

    table: dict[str, object]
    server: str


@dataclass(frozen=True, slots=True)
class _ExpandedOrigin:
    """Locates each item of an expanded list where the operator wrote it."""

    parent: Origin
    items: Sequence[_Item]

    def where(self, *subpath: str | int) -> str:
        if not subpath or not isinstance(subpath[0], int):
            return self.parent.where(*subpath)
        item = self.items[subpath[0]]
        return item.origin.where(item.position)


def is_servers_check(list_origin: Origin, position: int) -> bool:
    """Return whether ``[servers]`` supplies the check of an item from `expand_endpoints`."""
    return (
        isinstance(list_origin, _ExpandedOrigin) and list_origin.items[position].has_servers_check
    )


@dataclass
class ServerExpander:
    """Expands the references of one configuration, and records their errors in ``problems``.

    An error that several load balancers share is added as the same `Problem` for each of them. It
    is then reported once, but fails them all.
    """

    groups: ServerGroups
    problems: ProblemCollector
    document: TomlDocument | None = None
    _entries_by_reference: dict[str, list[ServerEntry]] = field(default_factory=dict)
    _tables_by_reference: dict[str, list[_DerivedTable]] = field(default_factory=dict)
    _errors_by_unknown_name: dict[str, Problem] = field(default_factory=dict)
    _fallback_count: int = 0

    def count_endpoints(self, value: object) -> int:
        """Return how many endpoints an entry of a list selects, without expanding it."""
        reference = endpoint_reference(value, self.groups.names)
        if reference is None or reference.name not in self.groups.names:
            return 1
        with suppress(InvalidValue):  # `expand_endpoints` reports it.
            return len(self._select(reference))
        return 1

    def expand_endpoints(
        self, values: list[object], origin: Origin, *, is_cname: bool
    ) -> tuple[list[object], Origin]:
        """Replace each reference in ``endpoints`` with its endpoints, in their order."""
        references = [endpoint_reference(value, self.groups.names) for value in values]
        if not (self.groups.names or any(references)):
            return values, origin
        items: list[_Item] = []
        earlier_by_check: dict[str, _Item] = {}
        for position, (value, reference) in enumerate(zip(values, references, strict=True)):
            with self.problems.recording_errors(origin, position):
                if not is_cname:
                    reject_standby_keyword(value)
                    reject_mistyped_endpoint(value, self.groups.names)
                if reference is None:
                    self._reject_misplaced_name(value)
                    self._reject_malformed_reference(value)
                    new_items = [_Item(value, origin, position)]
                elif is_cname:
                    raise InvalidValue(
                        "a CNAME needs a name, not a server or group; write a URL with a host "
                        'name, such as "https://a.cdn.example/"'
                    )
                else:
                    new_items = self._expand(reference, origin, position)
                    _reject_repetition(reference, new_items, earlier_by_check, references)
                items += new_items
                earlier_by_check.update((_check_key(item), item) for item in new_items)
        return [item.value for item in items], _ExpandedOrigin(origin, items)

    def expand_fallback(self, fallback: object, provider: str, origin: Origin) -> object:
        """Replace each reference in ``fallback`` with its addresses at ``provider``."""
        items = fallback_items(fallback)
        if not any(map(fallback_reference, items)):
            return fallback
        expanded: list[object] = []
        for item in items:
            if (reference := fallback_reference(item)) is None:
                expanded.append(item)
                continue
            with self.problems.recording_errors(origin, "fallback"):
                reject_mistyped_reference(reference.text, self.groups.names, needs_braces=True)
                expanded += self._fallback_addresses(reference, provider, origin)
        return expanded

    def _fallback_addresses(self, reference: Reference, provider: str, origin: Origin) -> list[str]:
        entries = self._resolve(reference, origin)
        self._fallback_count += len(entries)
        enforce_endpoint_limit(self._fallback_count, self.problems, "fallback addresses")
        addresses = dict.fromkeys(
            address.published
            for entry in entries
            for address in entry.addresses
            if address.provider in (None, provider)
        )
        if entries and not addresses:
            label = f"the provider {provider}" if provider else "this name's provider"
            raise InvalidValue(f"{reference.text} has no address at {label}")
        return list(addresses)

    def _expand(self, reference: Reference, origin: Origin, position: int) -> list[_Item]:
        """Return the endpoints of one reference, or raise `InvalidValue`."""
        entries = self._resolve(reference, origin)
        if not (reference.family or reference.url or reference.keys):
            return [
                _Item(e.value, e.origin, e.position, e.server, has_servers_check=True)
                for e in entries
            ]
        if (key := repr(reference)) not in self._tables_by_reference:
            _validate(reference, entries)
            self._tables_by_reference[key] = _distinct_tables(reference, entries)
        return [
            _Item(table, origin, position, server, has_servers_check=not reference.url)
            for table, server in self._tables_by_reference[key]
        ]

    def _resolve(self, reference: Reference, origin: Origin) -> list[ServerEntry]:
        """Return the entries that a reference selects, or none after adding a shared error.

        Raises `InvalidValue` for an error of this reference alone.
        """
        name = reference.name
        if name not in self.groups.names:
            if not isinstance(origin, FromFile):
                raise InvalidValue(self._describe_unknown_name(name))
            self.problems.add(self._unknown_name_error(name, origin.document))
            return []
        if error := self.groups.error_by_name.get(name):
            self.problems.add(error)
            return []
        if not (entries := self._select(reference)):
            family = "IPv4" if reference.family == "ipv4" else "IPv6"
            raise InvalidValue(f"{name} has no {family} address")
        return entries

    def _select(self, reference: Reference) -> list[ServerEntry]:
        """Return a known name's entries, with only the addresses of the selected family."""
        name = reference.name
        if reference.family is None:
            return self.groups.entries_of(name)
        if reference.family not in FAMILIES:
            raise InvalidValue(
                f"expected {name}, {name}.ipv4 or {name}.ipv6; a host name goes in a URL, "
                "without braces"
            )
        if reference.text not in self._entries_by_reference:
            is_ipv6 = reference.family == "ipv6"
            entries = []
            for entry in self.groups.entries_of(name):
                addresses = [a for a in entry.addresses if (":" in a.published) == is_ipv6]
                if addresses:
                    entries.append(entry._replace(addresses=addresses))
            self._entries_by_reference[reference.text] = entries
        return self._entries_by_reference[reference.text]

    def _reject_misplaced_name(self, value: object) -> None:
        """Raise `InvalidValue` if an endpoint's table has a name where none is expanded."""
        if not isinstance(value, dict):
            return
        if self._is_known_name(monitor := value.get("monitor")):
            raise InvalidValue(
                f'monitor takes a URL; for a server or group, write address = "{monitor}"'
            )
        addresses = value.get("address")
        if isinstance(addresses, dict) and any(map(self._is_known_name, addresses.values())):
            raise InvalidValue(
                "expected an IP address for each provider; move this table to the server's line "
                "in [servers], and list the server here"
            )

    def _reject_malformed_reference(self, value: object) -> None:
        """Raise `InvalidValue` with the correct form if an endpoint is almost a reference."""
        text = value.get("monitor") if isinstance(value, dict) else value
        if not isinstance(text, str) or len(text) > URL_LENGTH_MAX:
            return
        if _BRACE_IN_HOST_RE.fullmatch(text):
            raise InvalidValue(
                "to refer to a server or group, the whole host must be one name in braces, as in "
                "tcp://{NAME}:443 or tcp://{NAME.ipv6}:443"
            )
        if text.lower() in self.groups.names:
            raise InvalidValue(self._describe_unknown_name(text))
        match = _HOST_WITH_PORT_OR_PATH_RE.fullmatch(text)
        if match and Reference(match[1]).name in self.groups.names:
            port, has_path, _ = match[2].removeprefix(":").partition("/")
            scheme = usual_scheme(port)
            if has_path and scheme not in HTTP_PORTS:
                scheme = "http"
            raise InvalidValue(
                f"a port or path needs a URL, such as {scheme}://{{{match[1]}}}{match[2]}"
            )

    def _is_known_name(self, value: object) -> bool:
        return isinstance(value, str) and value.strip("{}") in self.groups.names

    def _describe_unknown_name(self, name: str, lines_note: str = "") -> str:
        text = f"[servers] has no server or group {name}{lines_note}"
        if len(self._errors_by_unknown_name) < _TYPO_HINTS_MAX:
            # A missing web3 was probably retired, and web or web2 would publish other machines.
            stem = name.rstrip(string.digits)
            candidates = [n for n in self.groups.names if n.rstrip(string.digits) != stem]
            text += typo_hint(name, candidates)
        return text

    def _unknown_name_error(self, name: str, document: TomlDocument) -> Problem:
        """Return the one error for all lines of the file that use an unknown name."""
        if name not in self._errors_by_unknown_name:
            paths = self._paths_by_name[name]
            uses = sorted({(document.file_of(path).name, document.line_of(path)) for path in paths})
            lines = [str(line) for _, line in uses]
            note = f" (used on lines {join_limited(lines, _LINES_SHOWN_MAX)})" if lines[1:] else ""
            if len({file for file, _ in uses}) > 1:
                positions = [f"{file}:{line}" for file, line in uses]
                note = f" (used in {join_limited(positions, _LINES_SHOWN_MAX)})"
            message = self._describe_unknown_name(name, note)
            self._errors_by_unknown_name[name] = Problem(document.where(paths[0]), message)
        return self._errors_by_unknown_name[name]

    @cached_property
    def _paths_by_name(self) -> dict[str, list[KeyPath]]:
        """The places in the file that refer to each name."""
        values = self.document.values if self.document else {}
        return group_pairs(
            (reference.name, (section, key, *path))
            for section in ("lb", "discover")
            if isinstance(tables := values.get(section), dict)
            for key, lb_value in tables.items()
            for path, reference in references_in(lb_value, self.groups.names)
        )


def _validate(reference: Reference, entries: Sequence[ServerEntry]) -> None:
    """Raise `InvalidValue` for a bad URL or key, once instead of for each address."""
    if "address" in reference.keys:
        # A drain of the server would not cover that address.
        raise InvalidValue(f"{reference.name} supplies the address; set it in [servers] instead")
    written = {**reference.keys, "address": reference.text}
    if reference.url:
        written["monitor"] = reference.url
    reject_unknown_keys(written)
    reject_disabled_check(written)
    if 0 < len(reference.url) <= URL_LENGTH_MAX:
        normalize_url(reference.url)  # Its advice on a missing port then has the name.
    for entry in entries:
        if not entry.addresses:
            raise InvalidValue(f"{entry.server} has an empty table of addresses in [servers]")
    if entries:
        parse_without_options(_derive_table(reference, entries[0], entries[0].addresses[0]))


def _distinct_tables(reference: Reference, entries: Sequence[ServerEntry]) -> list[_DerivedTable]:
    # A server's checks of one address become equal once a URL replaces them.
    tables_by_text = {
        repr(sorted(table.items())): _DerivedTable(table, entry.server)
        for entry in entries
        for table in _derive_tables(reference, entry)
    }
    return list(tables_by_text.values())


def _derive_tables(reference: Reference, entry: ServerEntry) -> Iterator[dict[str, object]]:
    """Yield the endpoints that a reference makes of an entry: one, or one for each provider."""
    for address in entry.addresses:
        table = _derive_table(reference, entry, address)
        if address.provider is not None:
            table["address"] = {address.provider: address.published}
        yield table


def _derive_table(
    reference: Reference, entry: ServerEntry, address: EntryAddress
) -> dict[str, object]:
    written = as_table(entry.value)
    for key in ("priority", "site"):
        if key in written and reference.keys.get(key, written[key]) != written[key]:
            raise InvalidValue(f"{entry.server} has another {key} in [servers]; set only one")
    table = {**written, **reference.keys, "address": address.published}
    if reference.url:
        table["monitor"] = reference.url_for(address.checked)
    return table


def _check_key(item: _Item) -> str:
    """Return the check and address of an item, which a load balancer may have only once."""
    table = as_table(item.value)
    return repr((table.get("monitor"), table.get("address")))


def _reject_repetition(
    reference: Reference,
    items: list[_Item],
    earlier_by_check: dict[str, _Item],
    all_references: Sequence[Reference | None],
) -> None:
    """Raise `InvalidValue` if the load balancer already has one of a reference's endpoints."""
    if repeated := [item for item in items if _check_key(item) in earlier_by_check]:
        name = reference.text if len(repeated) == len(items) else repeated[0].server
        hint = ""
        if _priority(repeated[0]) != _priority(earlier_by_check[_check_key(repeated[0])]):
            hint = _standby_hint(
                all_references, repeated[0].server, [*earlier_by_check.values(), *items]
            )
        raise InvalidValue(f"{name} is listed twice: here, and earlier in this list{hint}")


def _priority(item: _Item) -> object:
    return as_table(item.value).get("priority", 0)


def _standby_hint(references: Sequence[Reference | None], server: str, items: list[_Item]) -> str:
    """Return how to give ``server`` another priority than its group; "" if it is the only one."""
    others = {item.server: _priority(item) for item in items if item.server not in ("", server)}
    if not others:
        return ""
    hint = "; for a standby, list the group's servers one by one instead of the group"
    # The operator may paste the example, so it must select the same endpoints as the whole list.
    is_plain_pair = len(references) == 2 and all(r and not (r.url or r.family) for r in references)
    if not is_plain_pair or any(others.values()) or len(others) > _EXAMPLE_SERVERS_MAX:
        return hint
    primaries = ", ".join(f'"{name}"' for name in others)
    return f"{hint}, as in [{primaries}, {standby_entry(server)}]"
