"""Builds the Lua records that steer a name at PowerDNS. No I/O.

The code is fixed. The configuration contributes only whole numbers, and strings through `_quote`.
"""

import re
import textwrap
from collections.abc import Iterable

from dnslb.errors import InvalidValue
from dnslb.model.grouping import group_pairs
from dnslb.model.steering import Clients, SteeredName

_STRING_BYTES_MAX = 255
_FUNCTION_BY_KIND = {"network": "netmask", "country": "country", "continent": "continent"}
"""The test for each kind of clients, the most specific first."""
_FEATURE_BY_FUNCTION = {
    "pickwrandom": "weighted routing",
    **dict.fromkeys(_FUNCTION_BY_KIND.values(), "routing by location"),
    **dict.fromkeys(("ifportup", "ifurlup", "ifurlextup"), "PowerDNS's own health checks"),
}
_WORDS_WITHOUT_FEATURE = ("dblookup", "ipairs", "if", "elseif", "and", "or", "not", "return")


def cname_content(steered: SteeredName) -> str:
    """Return a record that answers with a CNAME to the chosen pool."""
    return _content("CNAME", _choice(steered))


def address_content(steered: SteeredName, rtype: str) -> str:
    """Return a record that answers with the chosen pool's addresses. It needs PowerDNS 4.9.

    If that pool has none of this type, the others are tried, because a resolver shares an empty
    answer among all its clients.
    """
    pools = _table([_choice(steered), *(_quote(pool.name) for pool in steered.used_pools)])
    return _content(
        rtype,
        f";for _, pool in ipairs({pools}) do local found = dblookup(pool, pdns.{rtype}) "
        "if #found > 0 then return found end end return {}",
    )


def quoted_strings(content: str) -> list[str]:
    """Return the string literals in a Lua record, among which are its pools or addresses."""
    return re.findall("'([^']*)'", content.replace('" "', ""))


def features(content: str) -> tuple[str, ...]:
    """Describe what a Lua record does, judging by the functions that it calls."""
    return tuple(
        _FEATURE_BY_FUNCTION.get(function, f"the Lua function {function}")
        for function in re.findall(r"\b(\w+) ?[({]", content.replace('" "', ""))
        if function not in _WORDS_WITHOUT_FEATURE
    )


def _choice(steered: SteeredName) -> str:
    """Return the expression whose value is the name of a client's pool."""
    pools = steered.used_pools
    if pools[0].policy == "weight":
        pairs = (_table([f"{pool.weight:d}", _quote(pool.name)]) for pool in pools)
        return f"pickwrandom({_table(pairs)})"
    values_by_test = group_pairs(
        ((_rank(clients), _FUNCTION_BY_KIND[clients.kind], pool.name), _quote(clients.value))
        for pool in pools
        for clients in pool.clients or ()
        if clients.kind != "default"
    )
    tests = (
        f"{function}({_table(sorted(values))}) and {_quote(pool)}"
        for (_, function, pool), values in sorted(values_by_test.items())
    )
    return " or ".join((*tests, _quote(pools[0].name)))


def _rank(clients: Clients) -> tuple[int, int]:
    return list(_FUNCTION_BY_KIND).index(clients.kind), -clients.prefix_length


def _table(items: Iterable[str]) -> str:
    return "{" + ", ".join(items) + "}"


def _quote(text: str) -> str:
    if not re.fullmatch("[A-Za-z0-9_.:/-]+", text):
        raise InvalidValue(f"{text!r} cannot be used in a Lua record")
    return f"'{text}'"


def _content(rtype: str, code: str) -> str:
    # Split only at spaces: some versions of PowerDNS join the strings with one, and others do not.
    strings = textwrap.wrap(
        code,
        _STRING_BYTES_MAX,
        drop_whitespace=False,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return " ".join((rtype, *(f'"{string}"' for string in strings)))
