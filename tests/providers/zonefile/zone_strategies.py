"""Hypothesis strategies for zone files in many styles, with managed and unmanaged records.

The files are valid by construction, and dnspython is the reference for their meaning.
"""

from dataclasses import dataclass

from hypothesis import strategies as st

ZONE = "example.org"
MANAGED_OWNERS = ("www", "WWW", "api", "new", "deep.sub", "www.example.org.", "@")
UNMANAGED_OWNERS = ("mail", "ftp", "www2", "a.sub", "_dmarc", "*.wild", "ns1")
UNPARSABLE_RECORDS = (
    'b\xc3\xbcro TXT "UTF-8"',
    '\xc3\xa0 TXT "a byte of this name is a space in Latin-1"',
    "_25._tcp TLSA 3 1 1 8A9A70596E869BED72C69D97A8895DFA",
    'esc\\097ped\\.dot TXT x\\;y "over \\\ntwo lines"',
    'nested ( ( TXT ) ( "a)" ; )\n ) )',
    '"quoted" TXT www',
)
"""Records that `named` loads, and dnspython or a simple reader does not."""
ADDRESSES_BY_RTYPE = {
    "A": tuple(f"192.0.2.{n}" for n in range(1, 6)),
    "AAAA": ("2001:db8::1", "2001:db8::2", "2001:db8::ffff"),
}
_ADDRESS_SPELLINGS = {
    "2001:db8::1": ("2001:db8::1", "2001:DB8:0::0001"),
    "2001:db8::ffff": ("2001:DB8::FFFF",),
}
UNMANAGED_RDATA = (
    'TXT "plain"',
    'TXT "semi;colon" "and (paren" "quote\\" inside"',
    'TXT ( "on"\n   "two" ; with a comment (\n   "lines" )',
    "MX 10 mail",
    "MX ( 20 ; comment )\n  mail.example.net. )",
    'CAA 0 issue "ca.example.net; x=1"',
    "SRV 0 5 80 www",
    "TYPE65280 \\# 4 0a000001",
)
FILLER_LINES = ("\n", "; a comment\n", "   \n", '\t; indented ( " comment\n', ";\n\n;;\n")
SEPARATORS = (" ", "\t", "   ", " \t ")


@dataclass(frozen=True)
class ZoneFileStyle:
    """A zone file's style. ``default_ttl`` is its first line, if it has one."""

    newline: str
    default_ttl: str
    soa_ttl: str
    ends_with_newline: bool


zone_file_styles = st.builds(
    ZoneFileStyle,
    newline=st.sampled_from(("\n", "\n", "\r\n")),
    default_ttl=st.sampled_from(("$TTL 300\n", "$ttl 1h ; one hour\n", "")),
    soa_ttl=st.sampled_from(("", "7200 ")),
    ends_with_newline=st.booleans(),
)


@st.composite
def records(draw: st.DrawFn, owner: str, rdata: str, *, may_inherit: bool) -> str:
    """Generate one record of ``owner``, with its name in one of two forms and its TTL in one of
    three.
    """
    space = draw(st.sampled_from(SEPARATORS))
    inherits_owner = may_inherit and draw(st.booleans())
    ttl = draw(st.sampled_from(("", "60 ", "60 ", "5m ")))
    ttl_class_template = draw(st.sampled_from(("{ttl}IN ", "IN {ttl}", "{ttl}", "{ttl}in ")))
    comment = draw(st.sampled_from(("", "", " ; why", "\t;")))
    name = "" if inherits_owner else owner
    return f"{name}{space}{ttl_class_template.format(ttl=ttl)}{rdata}{comment}\n"


@st.composite
def blocks(draw: st.DrawFn) -> str:
    """Generate consecutive records of one owner, with gaps between them."""
    owner = draw(st.sampled_from(MANAGED_OWNERS + MANAGED_OWNERS + UNMANAGED_OWNERS))
    record_kinds = draw(
        st.lists(st.sampled_from(("A", "AAAA", "other", "other")), min_size=2, max_size=5)
    )
    text = ""
    for record_kind in record_kinds:
        if record_kind == "other":
            rdata = draw(st.sampled_from(UNMANAGED_RDATA))
        else:
            address = draw(st.sampled_from(ADDRESSES_BY_RTYPE[record_kind]))
            spellings = _ADDRESS_SPELLINGS.get(address, (address,))
            rdata = f"{record_kind} {draw(st.sampled_from(spellings))}"
        text += draw(records(owner, rdata, may_inherit=bool(text)))
        text += draw(st.sampled_from(("", "", "", *FILLER_LINES)))
    return text


@st.composite
def zone_texts(draw: st.DrawFn) -> str:
    style = draw(zone_file_styles)
    serial = draw(st.sampled_from(("1", "2025010199", "4294967295", "1767225600")))
    text = style.default_ttl + draw(st.sampled_from(("", "$ORIGIN example.org.\n", "; header\n")))
    text += f"@ {style.soa_ttl}IN SOA ns1 hostmaster ( {serial} ; serial ( \n 3600 900 1w 300 )\n"
    text += "  NS ns1\n"
    for block in draw(st.lists(blocks(), min_size=1, max_size=5)):
        text += block
        text += draw(
            st.sampled_from(
                (
                    "",
                    "",
                    "",
                    "$ORIGIN sub.example.org.\n",
                    "$ORIGIN example.org.\n",
                    "$TTL 900\n",
                    "$GENERATE 1-3 gen$ A 10.0.0.$\n",
                )
            )
        )
        if text.endswith("10.0.0.$\n"):
            text += "fresh 60 TXT generated\n"
    if not style.ends_with_newline:
        text = text.removesuffix("\n")
    return text.replace("\n", style.newline)
