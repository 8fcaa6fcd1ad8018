"""Parses a zone file (RFC 1035) into records at the requested names and blocks of other text.

Other records are never validated. Where name servers differ, the parser follows `named` (BIND 9.18:
lib/isc/lex.c, lib/dns/master.c). It does no I/O. Input is decoded as Latin-1, so one character is
one byte, and joining the texts of all entries reproduces the file exactly.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Literal, NamedTuple, NoReturn

lazy import dns.exception
lazy import dns.rdata

from dnslb.errors import InvalidValue, ProviderRefusal
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.checks.monitor import to_address
from dnslb.model.typo_hints import lookalike_hint

INCLUDE_DEPTH_MAX = 8
TTL_MAX = 2**31 - 1
ADDRESS_TYPES = ("A", "AAAA")
NO_TTL = -1
"""The value of `ZoneFileEntry.inherited_ttl` for a record that states no TTL and has no earlier
record to inherit one from.
"""
DEFAULT_TTL = -2
"""The value of `ZoneFileEntry.stated_ttl` if later records take their TTL from a $TTL directive
rather than from this entry.
"""

_ZONE_CUT_TYPES = frozenset({"NS", "DNAME"})
_SIGNED_TYPES = frozenset({"RRSIG", "NSEC", "NSEC3", "ZONEMD"})
_INSPECTED_TYPES = _ZONE_CUT_TYPES | _SIGNED_TYPES | {"SOA", "TYPE2", "TYPE6", "TYPE39"}
_GENERATED_TYPES = frozenset({"A", "AAAA", "CNAME"})
_RTYPE_BY_GENERIC_NAME = {
    "TYPE1": "A",
    "TYPE2": "NS",
    "TYPE5": "CNAME",
    "TYPE6": "SOA",
    "TYPE28": "AAAA",
    "TYPE39": "DNAME",
}
_IN_CLASS_NAMES = ("IN", "CLASS1")

# The patterns below avoid \s, which would match the bytes 0x85 and 0xA0 within UTF-8 names.
_QUOTED = r'"(?>(?:[^"\\\r\n]++|\\.)*)"'
_PAREN_GROUP = rf'\((?>(?:[^;()"\\]++|{_QUOTED}|\\.|;[^\n]*+)*)\)'
_REST = rf'(?>(?:[^;()"\\\r\n]++|{_QUOTED}|\\[^\r\n]?+|;[^\n]*+|{_PAREN_GROUP})*)(?:\r\n?+|\n|\Z)'
_TTL = r"(?>(?:(\d[0-9A-Za-z]*+)[ \t]++)?)"
_ENTRY_PATTERN = re.compile(
    # Blank lines and comments, which set no capture group.
    r"(?>(?:[ \t]*+(?>(?:;[^\n]*+)?)(?:\r\n?+|\n))+)"
    # A record in simple form, with its name (group 1), TTL (2 or 3) and type (4).
    r'|(?>([^ \t\r\n;()"\\$][^ \t\r\n;()"\\]*+)?)[ \t]++'
    rf'{_TTL}(?>(?:(?i:IN|CLASS1)[ \t]++)?){_TTL}([A-Za-z][0-9A-Za-z-]*+)(?=[ \t;("]){_REST}'
    # Any other entry (group 5). If the entry is too complex for this pattern, only its first
    # character matches (group 6), and slower code finds its end.
    rf"|((?!\Z){_REST})|(.)",
    re.DOTALL,
)
_SIMPLE_ENTRY_GROUP_INDEX = 4
_COMPLEX_ENTRY_GROUP_INDEX = 6
_SYNTAX_TOKEN = re.compile(r'"(?>(?:[^"\\]++|\\.)*)"|;[^\n]*+|\\[^\r\n]|["()]|\r\n?+|\n', re.DOTALL)
_WORD = re.compile(r'"(?>(?:[^"\\]++|\\.)*)"|;[^\n]*+|(?>(?:[^ \t\r\n;()"\\]++|\\.)+)', re.DOTALL)
_ESCAPE_PATTERN = re.compile(r"\\(\d{3}|.)", re.DOTALL)
_TTL_PATTERN = re.compile(r"\d+|(?:\d+[wdhms])+", re.IGNORECASE)
_TTL_PART_RE = re.compile(r"(\d+)([wdhms]?)", re.IGNORECASE)
_SECONDS_PER_UNIT = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
_BYTE_ORDER_MARK = "\xef\xbb\xbf"
_UTF_16_BOMS = ("\xff\xfe", "\xfe\xff")

type ReadInclude = Callable[[str], str]
"""Returns the text of an included file, given its name. Raises `ProviderRefusal` on failure."""


class IndirectRecord(NamedTuple):
    """A record that comes from $GENERATE or $INCLUDE, and so has no line in the zone file."""

    owner: str
    rtype: str
    ttl: int
    value: str
    source: str
    """The record's source, for messages: "$GENERATE" or the included file."""


class ZoneFileEntry(NamedTuple):
    """One piece of a zone file: a parsed record, or a block of text that is passed through.

    Without a $TTL directive, a record that has no TTL inherits the last explicit one;
    ``inherited_ttl`` and ``stated_ttl`` track this. (If the SOA record has no TTL either, `named`
    uses the SOA minimum for all; other servers differ.)
    """

    text: str
    kind: Literal["record", "others", "gap"]
    """What the entry holds: one parsed "record", a block of "others" that are not parsed, or a
    "gap" without any record.
    """
    owner: str = ""
    """The owner name, in lower case and without a trailing dot."""
    rtype: str = ""
    ttl: int = 0
    value: str = ""
    """The canonical address for A and AAAA, the target for CNAME, or the serial for SOA."""
    origin: str = ""
    """The $ORIGIN that is in effect after this entry."""
    inherited_ttl: int | None = None
    """The TTL that this entry inherits from earlier records, if any."""
    stated_ttl: int | None = None
    """The TTL that later records inherit from this entry, if any."""

    @property
    def inherits_owner(self) -> bool:
        return self.kind == "record" and self.text[0] in " \t"


class ZoneText(NamedTuple):
    """A parsed zone file, in which each record at ``names`` is a separate entry."""

    zone: str
    names: frozenset[str]
    entries: tuple[ZoneFileEntry, ...]
    indirect: tuple[IndirectRecord, ...]
    """The records that $GENERATE and $INCLUDE add at ``names``."""
    newline: str
    zone_cuts: Mapping[str, str]
    """The record type (NS or DNAME) at each name that is delegated or redirected."""
    dnssec_rtype: str
    """A record type that shows that the file is already signed, or ""."""
    name_servers: tuple[str, ...] = ()
    """The host names in the zone's own NS records."""

    @property
    def text(self) -> str:
        return "".join([entry.text for entry in self.entries])

    @property
    def records(self) -> list[ZoneFileEntry]:
        return [entry for entry in self.entries if entry.kind == "record"]

    def line_of(self, position: int) -> int:
        """Return the line number of the first record in the entry at ``position``."""
        text = self.entries[position].text
        gap = _ENTRY_PATTERN.match(text)
        lines_before = sum(entry.text.count("\n") for entry in self.entries[:position])
        return 1 + lines_before + (gap[0].count("\n") if gap and gap.lastindex is None else 0)


def parse_zone_file(
    text: str,
    zone: str,
    path: str,
    names: Collection[str] = (),
    include: ReadInclude | None = None,
    previous: ZoneText | None = None,
) -> ZoneText:
    """Parse a zone file, with a separate entry for each record at ``names``.

    Raises `ProviderRefusal` if the file has no SOA record at ``zone`` or two that differ, or if a
    record at ``names`` is invalid. The error gives the line, and uses ``path`` as the file's name.
    ``previous`` is another version of the file. It only saves time, for the lines that both have.
    """
    scan = _ZoneScanner(zone, frozenset(names), path, include)
    if previous is not None:
        scan.known_records = {e.text: e for e in previous.entries if e.rtype in ADDRESS_TYPES}
    return _scan_file(scan, text)


def parse_all(text: str, zone: str, path: str, read_include: ReadInclude | None = None) -> ZoneText:
    """Parse a zone file, with an entry for every record and its raw data as the ``value``.

    Lines without a record type stay in entries of the kind ``others``. Raises `ProviderRefusal` if
    the file cannot be parsed.
    """
    return _scan_file(_RecordScanner(zone, _AnyName(), path, read_include), text)


def owners_and_types(
    text: str, zone: str, path: str, names: Collection[str], read_include: ReadInclude
) -> set[tuple[str, str]]:
    """Return the name and type of every record in a zone file.

    Records that $GENERATE produces are included only if they are at one of ``names``.
    """
    scan = _OwnerScanner(zone, frozenset(names), path, read_include)
    scan.read(text)
    return scan.rrset_keys | {(record.owner, record.rtype) for record in scan.indirect_records}


def _scan_file(scan: _ZoneScanner, text: str) -> ZoneText:
    scan.read(text)
    if scan.soa_data is None:
        if "\0" in text:
            scan.raise_utf16_error()
        raise ProviderRefusal(
            f"{scan.path} has no SOA record; expected exactly one at {scan.zone}"
            f"{_unreadable_soa_hint(text)}"
        )
    return ZoneText(
        zone=scan.zone,
        names=scan.names,
        entries=tuple(scan.entries),
        indirect=tuple(scan.indirect_records),
        newline="\r\n" if "\r\n" in text else "\n",
        zone_cuts=scan.zone_cuts,
        dnssec_rtype=scan.dnssec_rtype,
        name_servers=tuple(scan.ns_hosts),
    )


def _unreadable_soa_hint(text: str) -> str:
    """Name a character that hides the SOA record from name servers too, or return ""."""
    line = next((line for line in text.split("\n") if "SOA" in line.upper()), "")
    if match := re.search(r"[\x00-\x08\x0b-\x1f]", line.removesuffix("\r")):
        return f"; its line contains the control character {match[0]!r}"
    return lookalike_hint(line.encode("latin-1", "replace").decode(errors="replace"))


def parse_line(line: str, origin: str, zone: str, path: str) -> ZoneFileEntry:
    """Parse a single record line, resolving relative names against ``origin``."""
    tokens = [line[start:end] for start, end in word_spans(line)]
    name = _to_fqdn(tokens[0], f"{origin}.") if tokens else "."
    scan = _ZoneScanner(zone, frozenset({name[:-1]}), path, None, f"{origin}.")
    scan.read(line)
    if [entry.kind for entry in scan.entries] != ["record"]:
        raise ProviderRefusal(f"{path}: {line.strip()[:80]!r} does not parse as a single record")
    return scan.entries[0]


def word_spans(text: str) -> list[tuple[int, int]]:
    """Return the span of each word in an entry, skipping comments and parentheses."""
    return [m.span() for m in _WORD.finditer(text) if m[0][0] != ";"]


class _ZoneScanner:
    """The state of one pass over the text of a zone file.

    Names keep their trailing dot in this class, so that absolute names can be looked up as they are
    written.
    """

    tracks_owners = False
    """Whether to collect all owner names in ``rrset_keys``, which slows the scan down."""

    def __init__(
        self,
        zone: str,
        names: frozenset[str],
        path: str,
        read_include: ReadInclude | None,
        origin: str | None = None,
        depth: int = 0,
    ) -> None:
        self.zone = zone
        self.names = names
        self.path = path
        self.entries: list[ZoneFileEntry] = []
        self.indirect_records: list[IndirectRecord] = []
        self.zone_cuts: dict[str, str] = {}
        self.ns_hosts: list[str] = []
        self.rrset_keys: set[tuple[str, str]] = set()
        self.known_records: Mapping[str, ZoneFileEntry] = {}
        """Address records that have been parsed before, by their text."""
        self.dnssec_rtype = ""
        self.soa_data: tuple[str, ...] | None = None
        """The fields of the zone's SOA record, in a form that can be compared."""
        self.owner = f"{zone}."
        self.default_ttl: int | None = None
        self.inherits_ttl = True
        self.last_ttl = NO_TTL
        self._origin = f"{zone}." if origin is None else origin
        self._include = read_include
        self._depth = depth
        absolute_names = (f"{name}." for name in names)
        self._wanted_names = names if isinstance(names, _AnyName) else frozenset(absolute_names)
        self._text = ""
        self._is_after_generate = False
        # The fields below describe the current block of unmanaged text, which is copied unchanged.
        self._block_start = 0
        self._block_has_records = False
        self._inherited_ttl: int | None = None
        self._explicit_ttl: int | None = None

    def read(self, text: str) -> None:
        """Scan the whole ``text``, appending to ``entries``."""
        if text.startswith(_UTF_16_BOMS):
            self.raise_utf16_error()
        self._text = text
        position = len(_BYTE_ORDER_MARK) if text.startswith(_BYTE_ORDER_MARK) else 0
        while position < len(text):
            position = self._scan_from(position)
        self._flush_text_block(len(text))

    def _scan_from(self, position: int) -> int:
        """Scan entries from ``position`` until just after one that is too complex for the regular
        expression, and return the offset at which to continue.

        This is the hot loop, which runs for every record of a large zone.
        """
        wanted_names = self._wanted_names
        owner = self.owner
        tracks_owners = self.tracks_owners
        suffix = "." + self._origin.removeprefix(".")
        is_ours = owner in wanted_names
        for match in _ENTRY_PATTERN.finditer(self._text, position):
            group_index = match.lastindex
            if group_index == _SIMPLE_ENTRY_GROUP_INDEX:
                name, first_ttl, second_ttl, rtype, _, _ = match.groups()
                if name is not None:
                    if name == "@":
                        owner = self._origin
                    else:
                        owner = (name if name[-1] == "." else name + suffix).lower()
                    is_ours = owner in wanted_names
                    if is_ours and (first_ttl or second_ttl) and self._reuse_record(match, owner):
                        continue
                if (
                    is_ours
                    or self.inherits_ttl
                    or tracks_owners
                    or rtype.upper() in _INSPECTED_TYPES
                ):
                    self.owner = owner
                    ttl = first_ttl or second_ttl
                    self._add_record(match.start(), match.end(), ttl, rtype, match.end(4))
                else:
                    self._block_has_records = True
            elif group_index is not None:
                self.owner = owner
                start, end = match.span()
                if group_index == _COMPLEX_ENTRY_GROUP_INDEX:
                    end = self._end_of_entry(start)
                self._read_complex_entry(start, end)
                if group_index == _COMPLEX_ENTRY_GROUP_INDEX:
                    return end
                owner = self.owner
                suffix = "." + self._origin.removeprefix(".")
                is_ours = owner in wanted_names
        self.owner = owner
        return len(self._text)

    def _end_of_entry(self, start: int) -> int:
        """Find the end of an entry that has nested parentheses or a multi-line string."""
        open_parens: list[int] = []
        for token in _SYNTAX_TOKEN.finditer(self._text, start):
            match token[0][0]:
                case "(":
                    open_parens.append(token.start())
                case ")" if open_parens:
                    open_parens.pop()
                case '"':
                    self._check_quoted(token.start(), token[0])
                case "\r" | "\n" if not open_parens:
                    return token.end()
        if open_parens:
            self._raise_at(open_parens[0], "this parenthesis is not closed")
        return len(self._text)

    def _check_quoted(self, start: int, quoted_text: str) -> None:
        """Reject an unclosed quotation mark that would hide managed records inside a string."""
        lines = re.split(r"\r\n?|\n", quoted_text)
        hidden_names = (_to_fqdn(m[0], self._origin) for m in map(_WORD.match, lines[1:]) if m)
        if quoted_text == '"' or not self._wanted_names.isdisjoint(hidden_names):
            self._raise_at(start, "this quotation mark is not closed on its line")

    def raise_utf16_error(self) -> NoReturn:
        """Raise the error for a file saved as UTF-16, as some Windows editors do."""
        raise ProviderRefusal(
            f"{self.path} is encoded as UTF-16, which name servers cannot read; save it as UTF-8"
        )

    def _raise_at(self, position: int, reason: str) -> NoReturn:
        line_number = self._text.count("\n", 0, position) + 1
        raise ProviderRefusal(f"{self.path}, line {line_number}: {reason}")

    # ------------------------------------------------------------------------- single entries

    def _reuse_record(self, match: re.Match[str], owner: str) -> bool:
        """Add a known line that has its own name and TTL, if it means the same here."""
        entry = self.known_records.get(match[0])
        if entry is None or entry.owner != owner[:-1] or entry.origin != self._origin[:-1]:
            return False
        if entry.stated_ttl != (entry.ttl if self.inherits_ttl else DEFAULT_TTL):
            return False
        if self.inherits_ttl:
            self.last_ttl = entry.ttl
        start, end = match.span()
        if start > self._block_start:
            self._flush_text_block(start)
        self._is_after_generate = False
        self.entries.append(entry)
        self._block_start = end
        return True

    def _add_record(self, start: int, end: int, ttl: str | None, rtype: str, pos: int) -> None:
        """Process a record that may matter to dnslb, such as an SOA, a delegation or a record at a
        requested name.

        ``pos`` is the offset in the text at which the record's data begins.
        """
        rtype = _RTYPE_BY_GENERIC_NAME.get(rtype.upper(), rtype.upper())
        owner = self.owner[:-1]
        if self.tracks_owners:
            self.rrset_keys.add((owner, rtype))
        own_ttl = None if ttl is None else _parse_ttl(ttl)
        is_wanted = self.owner in self._wanted_names
        is_soa = rtype == "SOA" and owner == self.zone
        if is_wanted:
            self._check_owner(start)
        self._note_zone_structure(owner, rtype, pos, end)
        if not (is_wanted or is_soa):
            self._block_has_records = True
            self._track_skipped_ttl(*self._track_ttl(own_ttl))
            return
        self._flush_text_block(start)
        tokens = [self._text[pos + a : pos + b] for a, b in word_spans(self._text[pos:end])]
        if is_soa:
            self._note_soa(start, tokens)
            if own_ttl is None and self.default_ttl is None and self.last_ttl == NO_TTL:
                self.default_ttl = (_parse_ttl(tokens[6]) if len(tokens) > 6 else None) or 0
        inherited_ttl, stated_ttl = self._track_ttl(own_ttl)
        effective_ttl = self.last_ttl if self.default_ttl is None else self.default_ttl
        effective_ttl = effective_ttl if own_ttl is None else own_ttl
        if effective_ttl == NO_TTL or (ttl is not None and own_ttl is None):
            self._raise_at(start, f"this {rtype} record has no valid TTL")
        text = self._text[start:end]
        origin = self._origin[:-1]
        value = self._parse_value(start, rtype, tokens)
        entry = ZoneFileEntry(
            text, "record", owner, rtype, effective_ttl, value, origin, inherited_ttl, stated_ttl
        )
        self.entries.append(entry)
        self._block_start = end
        self._block_has_records = False

    def _note_soa(self, start: int, words: list[str]) -> None:
        """Note the zone's SOA record. It may be repeated, as at the end of a zone transfer."""
        names = (_to_fqdn(word, self._origin) for word in words[:2])
        serial = (word.lstrip("0") for word in words[2:3])
        timers = (str(_parse_ttl(word) or word) for word in words[3:])
        data = (*names, *serial, *timers)
        if self.soa_data not in (None, data):
            self._raise_at(start, "this SOA record differs from the first one; delete one of them")
        self.soa_data = data

    def _note_zone_structure(self, owner: str, rtype: str, pos: int, end: int) -> None:
        """Note a delegation, a name server of the zone, or a sign that the zone is signed."""
        if rtype in _ZONE_CUT_TYPES and (owner != self.zone or rtype == "DNAME"):
            self.zone_cuts[owner] = rtype
        elif rtype == "NS":
            for lo, hi in word_spans(self._text[pos:end])[:1]:
                self.ns_hosts.append(_to_fqdn(self._text[pos + lo : pos + hi], self._origin)[:-1])
        if rtype in _SIGNED_TYPES:
            self.dnssec_rtype = self.dnssec_rtype or rtype

    def _check_owner(self, start: int) -> None:
        """Reject a record that inherits its owner after $GENERATE, because servers disagree.

        Some use the last generated name, while `named` uses the owner before the directive.
        """
        if self._text[start] not in " \t":
            self._is_after_generate = False
        elif self._is_after_generate:
            reason = "the record's name is ambiguous after $GENERATE; start the line with its name"
            self._raise_at(start, reason)

    def _track_ttl(self, own_ttl: int | None) -> tuple[int | None, int | None]:
        """Track TTL inheritance for one record, whose explicit TTL is ``own_ttl`` (None if it has
        none).

        Returns the record's ``inherited_ttl`` and ``stated_ttl``: the TTL that it inherits, and the
        TTL that it passes on to later records.
        """
        if not self.inherits_ttl:
            return None, DEFAULT_TTL
        if own_ttl is None:
            return self.last_ttl, None
        self.last_ttl = own_ttl
        return None, own_ttl

    def _track_skipped_ttl(self, inherited_ttl: int | None, stated_ttl: int | None) -> None:
        if self._inherited_ttl is None and self._explicit_ttl is None:
            self._inherited_ttl = inherited_ttl
        self._explicit_ttl = self._explicit_ttl if stated_ttl is None else stated_ttl

    def _flush_text_block(self, end: int) -> None:
        if end > self._block_start:
            entry = ZoneFileEntry(
                self._text[self._block_start : end],
                kind="others" if self._block_has_records else "gap",
                origin=self._origin[:-1],
                inherited_ttl=self._inherited_ttl,
                stated_ttl=self._explicit_ttl if self.inherits_ttl else DEFAULT_TTL,
            )
            self.entries.append(entry)
        self._block_start = end
        self._block_has_records = False
        self._inherited_ttl = self._explicit_ttl = None

    def _parse_value(self, start: int, rtype: str, words: list[str]) -> str:
        if rtype == "SOA":
            return words[2] if len(words) > 2 else ""
        if rtype == "CNAME" and len(words) == 1:
            return _to_fqdn(words[0], self._origin)[:-1]
        if rtype not in _GENERATED_TYPES:
            return ""
        try:
            return _canonical_rdata(rtype, words)
        except InvalidValue, ValueError:
            self._raise_at(start, f"invalid {rtype} record: {' '.join(words)[:80]}")

    def _read_complex_entry(self, start: int, end: int) -> None:
        """Process a directive, or a record that is not in the simple form."""
        text = self._text[start:end]
        spans = word_spans(text)
        tokens = [text[a:b] for a, b in spans]
        if not tokens:
            return
        if text[0] == "$":
            self._read_directive(start, tokens)
            return
        first_index = 0
        if text[0] not in " \t":
            self.owner = _to_fqdn(tokens[0], self._origin)
            first_index = 1
        type_index, ttl = _find_type_and_ttl(tokens, first_index)
        if type_index < len(tokens):
            self._add_record(start, end, ttl, tokens[type_index], start + spans[type_index][1])
        else:
            self._block_has_records = True

    # ----------------------------------------------------------------------------- directives

    def _read_directive(self, start: int, tokens: list[str]) -> None:
        """Process a $ directive. Unknown directives are passed through unchanged."""
        match tokens[0].upper():
            case "$ORIGIN" if len(tokens) > 1:
                self._origin = _to_fqdn(tokens[1], self._origin)
            case "$TTL" if len(tokens) > 1:
                self.default_ttl = _parse_ttl(tokens[1]) or 0
                self.inherits_ttl = False
            case "$INCLUDE" if len(tokens) > 1:
                self._scan_include(start, tokens)
            case "$GENERATE":
                self._read_generate(start, tokens)
            case _:
                pass

    def _scan_include(self, start: int, tokens: list[str]) -> None:
        """Scan an included file for records at the requested names. It is never written to."""
        file = _unquote(tokens[1])
        if self._include is None or self._depth == INCLUDE_DEPTH_MAX:
            reason = f"cannot follow $INCLUDE {file} (the nesting limit is {INCLUDE_DEPTH_MAX})"
            self._raise_at(start, reason)
        origin = _to_fqdn(tokens[2], self._origin) if len(tokens) > 2 else self._origin
        child_scan = type(self)(self.zone, self.names, file, self._include, origin, self._depth + 1)
        child_scan.owner = self.owner
        child_scan.inherits_ttl = self.inherits_ttl
        child_scan.default_ttl = self.default_ttl
        child_scan.last_ttl = self.last_ttl
        child_scan.read(self._include(file))
        if child_scan.soa_data is not None:
            reason = f"the SOA record is in {file}; it must be in the zone file itself"
            self._raise_at(start, reason)
        for entry in child_scan.entries:
            self._track_skipped_ttl(entry.inherited_ttl, entry.stated_ttl)
            if entry.kind == "record":
                fields = (entry.owner, entry.rtype, entry.ttl, entry.value)
                self.indirect_records.append(IndirectRecord(*fields, f"the included file {file}"))
        self.indirect_records += child_scan.indirect_records
        self.zone_cuts.update(child_scan.zone_cuts)
        self.ns_hosts += child_scan.ns_hosts
        self.rrset_keys |= child_scan.rrset_keys
        self.dnssec_rtype = self.dnssec_rtype or child_scan.dnssec_rtype
        self.default_ttl = child_scan.default_ttl
        self.last_ttl = child_scan.last_ttl
        self.inherits_ttl = child_scan.inherits_ttl

    def _read_generate(self, start: int, tokens: list[str]) -> None:
        """Process the directive ``$GENERATE range name [TTL] [class] type data``."""
        self._is_after_generate = True
        type_index, ttl = _find_type_and_ttl(tokens, 3)
        if type_index >= len(tokens):
            return
        own_ttl = None if ttl is None else _parse_ttl(ttl)
        self._track_skipped_ttl(*self._track_ttl(own_ttl))
        rtype = _RTYPE_BY_GENERIC_NAME.get(tokens[type_index].upper(), tokens[type_index].upper())
        if rtype not in _ZONE_CUT_TYPES and not self._may_generate_wanted_name(tokens[2]):
            return
        effective_ttl = self.last_ttl if self.default_ttl is None else self.default_ttl
        effective_ttl = max(effective_ttl if own_ttl is None else own_ttl, 0)
        rdata = " ".join(tokens[type_index + 1 :])
        try:
            for owner, value in expand_generate(tokens[1], tokens[2], rtype, rdata, self._origin):
                if rtype in _ZONE_CUT_TYPES:
                    self.zone_cuts[owner] = rtype
                elif owner in self.names:
                    record = IndirectRecord(owner, rtype, effective_ttl, value, "$GENERATE")
                    self.indirect_records.append(record)
        except ValueError as error:
            self._raise_at(start, f"cannot expand this $GENERATE: {error}")

    def _may_generate_wanted_name(self, template: str) -> bool:
        """Return whether this $GENERATE template could produce one of the requested names."""
        literal_parts = re.split(r"\$(?:\{[^}]*\})?", _to_fqdn(template, self._origin))
        pattern = re.compile("[-0-9a-f.]*".join(map(re.escape, literal_parts)))
        return any(pattern.fullmatch(name) for name in self._wanted_names)


class _AnyName(frozenset[str]):
    """An empty set whose membership test is always true, to select every name."""

    def __contains__(self, name: object) -> bool:
        return True


class _OwnerScanner(_ZoneScanner):
    """A scan that also collects the name and type of every record."""

    tracks_owners = True


class _RecordScanner(_ZoneScanner):
    """A scan that creates an entry for every record, without validating its data."""

    def _check_owner(self, start: int) -> None:
        """Accept any owner name.

        Servers disagree on which name a record inherits after $GENERATE, but that does not matter
        when only looking for errors.
        """

    def _parse_value(self, start: int, rtype: str, words: list[str]) -> str:
        return words[2] if rtype == "SOA" and len(words) > 2 else " ".join(words)


def _find_type_and_ttl(tokens: list[str], start: int) -> tuple[int, str | None]:
    """Return the index of a record's type in ``tokens``, and its TTL if it has one.

    The TTL and the class are both optional, and may come in either order.
    """
    ttl = None
    index = start
    while index < min(start + 2, len(tokens)):
        if ttl is None and _TTL_PATTERN.fullmatch(tokens[index]):
            ttl = tokens[index]
        elif tokens[index].upper() not in _IN_CLASS_NAMES:
            break
        index += 1
    return index, ttl


def _parse_ttl(ttl: str) -> int | None:
    """Parse a TTL such as "300" or "1h30m" into seconds; return None if it is invalid.

    Like `named` (lib/dns/ttl.c), treat a value that is too large as 0, and reject more than 63
    characters.
    """
    if len(ttl) > 63 or not _TTL_PATTERN.fullmatch(ttl):
        return None
    total_s = sum(int(n) * _SECONDS_PER_UNIT[unit.lower()] for n, unit in _TTL_PART_RE.findall(ttl))
    return total_s if total_s <= TTL_MAX else 0


def _unquote(token: str) -> str:
    return token[1:-1] if token[0] == '"' else token


def _to_fqdn(token: str, origin: str) -> str:
    """Return a zone file name in absolute, lower-case form, with only the necessary escapes."""
    name = _unquote(token)
    if name == "@":
        return origin
    if "\\" in name:
        name = _ESCAPE_PATTERN.sub(_unescape, name)
    if name[-1:] != "." or name.endswith("\\."):
        name = f"{name}.{origin.removeprefix('.')}"
    return name.lower()


def _unescape(match: re.Match[str]) -> str:
    escaped_text = match[1]
    character = chr(int(escaped_text) % 256) if len(escaped_text) == 3 else escaped_text
    return f"\\{character}" if character in ".\\" else character


def _canonical_rdata(rtype: str, tokens: list[str]) -> str:
    """Return the canonical form of a record's data; raise `InvalidValue` or `ValueError`."""
    if tokens[:1] == ["\\#"]:
        try:
            text = dns.rdata.from_text("IN", rtype, " ".join(tokens)).to_text()
        except dns.exception.DNSException as error:
            raise ValueError(str(error)) from error
        return text.removesuffix(".").lower()
    if len(tokens) != 1 or rtype == "CNAME":
        raise ValueError
    address = to_address(tokens[0])
    if rtype_of(address) != rtype:
        raise ValueError
    return address


GENERATED_RECORDS_MAX = 65_536
_GENERATE_RANGE_PATTERN = re.compile(r"(\d{1,10})-(\d{1,10})(?:/(\d{1,10}))?")
_GENERATE_PLACEHOLDER_PATTERN = re.compile(
    r"(\\.|\$\$)|\$(?:(?!\{)|\{([-+]?\d{1,9})(?:,(\d{1,2})(?:,([doxXnN]))?)?\})|(\$)", re.DOTALL
)


def expand_generate(
    range_text: str, name_template: str, rtype: str, rdata_template: str, origin: str
) -> Iterator[tuple[str, str]]:
    """Yield the owner and value of each record that a $GENERATE directive produces in `named`.

    ``origin`` has a trailing dot; the yielded owners do not. Raises `ValueError` for an invalid
    directive.
    """
    match = _GENERATE_RANGE_PATTERN.fullmatch(range_text)
    if match is None:
        raise ValueError(f"expected 'start-stop[/step]', found {range_text[:40]!r}")
    start = int(match[1])
    stop = int(match[2])
    step = int(match[3] or 1)
    if step < 1 or stop < start or (stop - start) // step >= GENERATED_RECORDS_MAX:
        raise ValueError(f"the range must produce 1 to {GENERATED_RECORDS_MAX} records")
    if not rdata_template:
        raise ValueError(f"the {rtype} record has no data")
    for counter in range(start, stop + 1, step):
        value = _fill_template(rdata_template, counter)
        if rtype == "CNAME":
            value = _to_fqdn(value, origin)[:-1]
        elif rtype in ADDRESS_TYPES:
            value = _canonical_rdata(rtype, [_unquote(value)])
        yield _to_fqdn(_fill_template(name_template, counter), origin)[:-1], value


def _fill_template(template: str, counter: int) -> str:
    """Substitute ``counter`` into a $GENERATE template.

    An offset given in one placeholder also applies to later placeholders that have none.
    """
    offset = 0

    def substitute(match: re.Match[str]) -> str:
        nonlocal offset
        escape_text, offset_text, width_text, radix, invalid_text = match.groups()
        if escape_text:
            return "$" if escape_text == "$$" else escape_text
        if invalid_text:
            raise ValueError("expected '${offset[,width[,type]]}'")
        offset = int(offset_text or offset)
        width = int(width_text or 0)
        radix = radix or "d"
        if radix in "nN":
            digits = f"{counter + offset:{'x' if radix == 'n' else 'X'}}"
            nibbles = ".".join(reversed(digits))
            return nibbles + (".0" * width)[: max(0, width - len(nibbles))]
        return f"{counter + offset:0{width}{radix}}"

    return _GENERATE_PLACEHOLDER_PATTERN.sub(substitute, template)
