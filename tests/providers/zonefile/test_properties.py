"""In any zone file, our RRsets change, and all other records keep their bytes and their meaning."""

import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress

import dns.name
import dns.rdatatype
import dns.zone
import pytest
from hypothesis import event, example, given, settings, strategies as st

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.providers.common.readiness_trial import find_blockers, trial_withdrawal
from dnslb.providers.zonefile.edit import ZoneTextEditor, apply_plan, locate_entries, rrsets_of
from dnslb.providers.zonefile.lint import find_zone_errors
from dnslb.providers.zonefile.parser import ZoneFileEntry, ZoneText, parse_zone_file
from tests.programs import needs_program, require_program
from tests.providers.zonefile.zone_strategies import (
    ADDRESSES_BY_RTYPE,
    UNPARSABLE_RECORDS,
    ZONE,
    zone_texts,
)

pytestmark = pytest.mark.slow

MANAGED_NAMES = tuple(
    f"{label}{ZONE}" for label in ("www.", "api.", "new.", "deep.sub.", "www.sub.", "")
)
MANAGED_RRSET_KEYS = tuple(
    RRsetKey(name, rtype) for name in MANAGED_NAMES for rtype in ADDRESSES_BY_RTYPE
)


@st.composite
def desired_states(draw: st.DrawFn) -> dict[RRsetKey, RRset | None]:
    keys = draw(st.lists(st.sampled_from(MANAGED_RRSET_KEYS), min_size=1, max_size=4, unique=True))
    desired_by_key: dict[RRsetKey, RRset | None] = {}
    for key in keys:
        addresses = ADDRESSES_BY_RTYPE[key.rtype]
        values = draw(st.lists(st.sampled_from(addresses), max_size=len(addresses), unique=True))
        ttl = draw(st.sampled_from((60, 60, 61)))
        desired_by_key[key] = RRset(key, ttl, tuple(sorted(values))) if values else None
    return desired_by_key


def plan_for(zone: ZoneText, desired_by_key: dict[RRsetKey, RRset | None]) -> Plan | None:
    current_by_key = rrsets_of(zone, locate_entries(zone, MANAGED_NAMES))
    changes = tuple(
        RRsetChange(
            key, current_by_key.get(key), new_rrset, "a test", "health", "a test empties it"
        )
        for key, new_rrset in desired_by_key.items()
        if current_by_key.get(key) != new_rrset
    )
    return Plan(ZONE, changes, 0) if changes else None


type ZoneRecords = dict[tuple[str, str], tuple[int, frozenset[str]]]


def parse_with_dnspython(text: str) -> ZoneRecords:
    """Return the zone as dnspython parses it, ignoring the SOA serial."""
    # Without $TTL, named lets a record inherit the last stated TTL only if the SOA record has one.
    # Otherwise it uses the SOA minimum throughout.
    has_soa_ttl = re.search(r"(?m)^@ \d+ IN SOA", text) is not None
    text = text.replace("\r\n", "\n")
    zone = dns.zone.from_text(text, ZONE, relativize=False, rfc2308_ttl=has_soa_ttl)
    records_by_key: ZoneRecords = {}
    for name, rdataset in zone.iterate_rdatasets():
        rtype = dns.rdatatype.to_text(rdataset.rdtype)
        texts = (rdata.to_text() for rdata in rdataset)
        if rtype == "SOA":
            texts = (re.sub(r"^(\S+ \S+) \d+", r"\1 serial", text) for text in texts)
        owner = name.to_text(omit_final_dot=True).lower()
        records_by_key[owner, rtype] = (rdataset.ttl, frozenset(texts))
    return records_by_key


def unmanaged_text(entries: Iterable[ZoneFileEntry]) -> str:
    """All that is not an address at one of NAMES; the last line end left out, and the SOA with its
    serial blanked."""
    text = "".join(
        entry.text
        for entry in entries
        if not (entry.owner in MANAGED_NAMES and entry.rtype in ADDRESSES_BY_RTYPE)
    )
    return re.sub(r"\( \d+ ;", "( serial ;", text).rstrip("\r\n")


def edited_zone_or_refusal(zone: ZoneText, plan: Plan) -> ZoneText | str:
    try:
        return apply_plan(zone, plan, "the zone")
    except ProviderRefusal as refusal:
        return str(refusal)


def apply_and_verify(text: str, desired_by_key: dict[RRsetKey, RRset | None]) -> str:
    """Apply ``desired_by_key`` to ``text``, and check the result against the invariant."""
    zone = parse_zone_file(text, ZONE, "the zone", MANAGED_NAMES)
    plan = plan_for(zone, desired_by_key)
    if plan is None:
        event("nothing to do")
        return text
    zone_or_refusal = edited_zone_or_refusal(zone, plan)
    if isinstance(zone_or_refusal, str):
        # Only if an unmanaged line would lose its name or TTL; the error names that line.
        assert re.search(r"line \d+: this (\w+ )?record inherits its (name|TTL)", zone_or_refusal)
        event("refused")
        return text
    event("written")
    assert (
        parse_zone_file(zone_or_refusal.text, ZONE, "the zone", MANAGED_NAMES).records
        == zone_or_refusal.records
    )
    assert unmanaged_text(zone_or_refusal.entries) == unmanaged_text(zone.entries)
    expected_by_key = parse_with_dnspython(text)
    for change in plan.changes:
        expected_by_key.pop(change.key, None)
        if change.after is not None:
            expected_by_key[change.key] = (change.after.ttl, frozenset(change.after.values))
    assert parse_with_dnspython(zone_or_refusal.text) == expected_by_key
    return zone_or_refusal.text


@given(zone_texts(), st.lists(desired_states(), min_size=1, max_size=4))
@example(
    "@ SOA ns1 x ( 1 ; serial\n 3600 900 1w 300 )\n NS ns1\nwww 60 A 192.0.2.1\nwww AAAA ::2\n",
    [{RRsetKey(f"www.{ZONE}", "A"): None}],
)
def test_only_what_the_plan_names_changes(
    text: str, steps: list[dict[RRsetKey, RRset | None]]
) -> None:
    for desired_by_key in steps:
        text = apply_and_verify(text, desired_by_key)


@given(zone_texts(), desired_states(), st.data())
def test_previous_version_never_changes_the_result_of_parsing(
    text: str, desired_by_key: dict[RRsetKey, RRset | None], data: st.DataObject
) -> None:
    text = apply_and_verify(text, desired_by_key)
    previous = parse_zone_file(text, ZONE, "the zone", MANAGED_NAMES)
    lines = text.splitlines(keepends=True)
    directive = data.draw(st.sampled_from(("", "$TTL 77\n", f"$ORIGIN sub.{ZONE}.\n")))
    lines.insert(data.draw(st.integers(0, len(lines))), directive)

    def outcome(known: ZoneText | None) -> ZoneText | str:
        try:
            return parse_zone_file("".join(lines), ZONE, "the zone", MANAGED_NAMES, None, known)
        except ProviderRefusal as refusal:
            return str(refusal)

    assert outcome(previous) == outcome(None)


@given(zone_texts(), desired_states())
def test_rrset_that_needs_no_trial_can_lose_any_address(
    text: str, desired_by_key: dict[RRsetKey, RRset | None]
) -> None:
    text = apply_and_verify(text, desired_by_key)
    zone = parse_zone_file(text, ZONE, "the zone", MANAGED_NAMES)
    editor = ZoneTextEditor(zone, MANAGED_NAMES, "the zone")
    rrsets = [rrset for key, rrset in editor.rrsets.items() if key in MANAGED_RRSET_KEYS]
    changes = [
        change
        for rrset in rrsets
        if not (editor.may_refuse_withdrawal(rrset.key) or rrset.key.name in editor.cnames)
        for change in (
            trial_withdrawal(rrset),
            RRsetChange(rrset.key, rrset, None, "test", "health"),
        )
    ]
    event(f"skips a trial: {bool(changes)}")
    assert find_blockers(changes, lambda change: editor.edit([change])) == {}


def parse_with_dnslb(text: str) -> ZoneRecords:
    """The addresses at NAMES as dnslb reads them."""
    zone = parse_zone_file(text, ZONE, "the zone", MANAGED_NAMES)
    rrsets = rrsets_of(zone, locate_entries(zone, MANAGED_NAMES)).values()
    return {(r.key.name, r.key.rtype): (r.ttl, frozenset(r.values)) for r in rrsets}


@given(zone_texts())
def test_our_names_are_read_as_dnspython_reads_them(text: str) -> None:
    expected_by_key = {
        key: ttl_and_values
        for key, ttl_and_values in parse_with_dnspython(text).items()
        if is_managed(*key)
    }
    actual_by_key = parse_with_dnslb(text)
    assert {key: values for key, (_, values) in actual_by_key.items()} == {
        key: values for key, (_, values) in expected_by_key.items()
    }
    # Of several TTLs in one RRset dnspython takes the lowest, and named another one.
    assert all(actual_by_key[key][0] >= ttl for key, (ttl, _) in expected_by_key.items())


def is_managed(name: str, rtype: str) -> bool:
    return name in MANAGED_NAMES and rtype in ADDRESSES_BY_RTYPE


@settings(max_examples=25)
@given(zone_texts(), st.lists(st.sampled_from(UNPARSABLE_RECORDS), min_size=1, max_size=3))
@needs_program("named-checkzone")
def test_our_names_are_read_as_named_reads_them(text: str, foreign: list[str]) -> None:
    newline = "\r\n" if "\r\n" in text else "\n"
    header, *blocks = text.split(f"{newline}www", 1)
    text = newline.join([header, *foreign, *(f"www{block}" for block in blocks)])
    # `named` refuses a zone whose name server has no address, and a directive without a line end.
    text = text.replace("  NS ns1", "  NS ns.example.net.") + newline
    errors = [
        reason
        for _, reason in find_zone_errors(text, ZONE, "the zone")
        if "(check-names)" not in reason
    ]
    assert errors == []
    assert {
        key: set(values) for key, (_, values) in parse_with_dnslb(text).items()
    } == parse_with_named(text)


def parse_with_named(text: str) -> dict[tuple[str, str], set[str]]:
    """The addresses at NAMES as BIND's own reader has them."""
    checkzone = require_program("named-checkzone")
    command = [checkzone, "-q", "-D", "-k", "ignore", "-i", "none", ZONE, "/dev/stdin"]
    result = subprocess.run(command, input=text.encode("latin-1"), capture_output=True, check=False)
    assert result.returncode == 0, result.stderr
    values_by_key: dict[tuple[str, str], set[str]] = {}
    for line in result.stdout.decode("latin-1").splitlines():
        name, _, _, rtype, value = line.split(maxsplit=4)
        if is_managed(owner := name[:-1].lower(), rtype):
            values_by_key.setdefault((owner, rtype), set()).add(value)
    return values_by_key


@st.composite
def generate_directives(draw: st.DrawFn) -> str:
    """A $GENERATE directive, which may mean one of NAMES, below any origin."""
    origin = draw(st.sampled_from((f"{ZONE}.", f"sub.{ZONE}.", f"www.{ZONE}.", ".")))
    range_text = draw(st.sampled_from(("1-3", "0-4/2", "10-12", "7-7", "15-26/11")))
    placeholders = st.sampled_from(
        ("$", "${0}", "${1}", "${-1}", "${+2,0}", "${0,3,d}", "${0,0,x}", "${0,3,n}", "\\$", "$$")
    )
    name = draw(
        st.sampled_from(
            ("@", "www", "WwW", "\\119ww", "w\\ww", f"www.{ZONE}.", f"{ZONE}.", f"{ZONE}", "sub")
        )
        | placeholders.map(lambda placeholder: f"{placeholder}pi")
        | placeholders.map(lambda placeholder: f"n{placeholder}w.{ZONE}.")
        | st.tuples(placeholders, placeholders).map("".join)
        | st.tuples(placeholders, placeholders).map("{0[0]}{0[1]}.deep".format)
    )
    ttl = draw(st.sampled_from(("", "60 ", "IN ", "5m IN ", "CLASS1 60 ")))
    type_and_rdata = draw(
        st.sampled_from(
            ("A 10.0.0.$", 'A "10.0.0.$"', "TYPE1 10.0.${1,0}.$", "AAAA 2001:db8::${0,4,x}")
        )
    )
    return f"$ORIGIN {origin}\n$GENERATE {range_text} {name} {ttl}{type_and_rdata}\n"


@settings(max_examples=25)
@given(st.lists(generate_directives(), min_size=5, max_size=30))
@needs_program("named-checkzone")
def test_generated_records_are_read_as_named_reads_them(directives: list[str]) -> None:
    header = "$TTL 60\n@ SOA ns.example.net. x ( 1 3600 900 1w 300 )\n NS ns.example.net.\n"
    text = header + "".join(directives)
    assert {
        key: set(values) for key, (_, values) in parse_with_dnslb(text).items()
    } == parse_with_named(text)


GARBAGE_FRAGMENTS = (
    "",
    "$",
    "${",
    '"',
    "(",
    "\\",
    "\\#",
    "A",
    "SOA",
    "TYPE1",
    "1-",
    "9" * 5000,
    "\0",
    "\xa0",
)


@given(st.one_of(zone_texts(), generate_directives()), desired_states(), st.data())
def test_truncated_or_garbled_file_is_parsed_or_refused_without_crashing(
    text: str, wanted: dict[RRsetKey, RRset | None], data: st.DataObject
) -> None:
    tokens = re.split("([ \t\n]+)", "@ 60 SOA ns x 1 1 1 1 1\n" + text)
    tokens = tokens[: data.draw(st.integers(1, len(tokens)))]
    for position in data.draw(st.sets(st.integers(0, len(tokens) - 1), max_size=3)):
        tokens[position] += data.draw(st.sampled_from(GARBAGE_FRAGMENTS))
    with suppress(ProviderRefusal):
        zone = parse_zone_file("".join(tokens), ZONE, "the zone", MANAGED_NAMES)
        if (plan := plan_for(zone, wanted)) is not None:
            apply_plan(zone, plan, "the zone")
    with suppress(ProviderRefusal):
        list(find_zone_errors("".join(tokens), ZONE, "the zone"))


@given(zone_texts())
def test_parsing_preserves_the_text_exactly(text: str) -> None:
    assert parse_zone_file(text, ZONE, "the zone", MANAGED_NAMES).text == text
