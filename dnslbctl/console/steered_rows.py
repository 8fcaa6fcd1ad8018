"""The rows of steered names and their pools in the Endpoints pane. No I/O."""

from collections.abc import Iterator
from dataclasses import dataclass

from dnslbctl.text.output import Line, Span, Terminal, address_list, sanitize
lazy from dnslb.api import messages

_STYLES = {"verified": ("good", "ok"), "broken": ("bad", "bad")}
_DEFAULT_STYLE = ("unknown", "warn")
_ADDRESSES_MAX = 4


@dataclass(frozen=True, slots=True)
class SteeredKey:
    """The key of a steered name's heading, or of one of its pools."""

    name: str
    pool: str = ""


def find_steered(status: messages.Status, name: str) -> messages.Steered | None:
    return next((entry for entry in status.get("steered", ()) if entry["name"] == name), None)


def steered_keys(entry: messages.Steered) -> Iterator[SteeredKey]:
    yield SteeredKey(entry["name"])
    for pool in entry["pools"]:
        yield SteeredKey(entry["name"], pool["name"])


def steered_search_text(entry: messages.Steered) -> str:
    pools = " ".join(pool["name"] for pool in entry["pools"])
    return f"steered {entry['name']} {entry['state']} {pools}"


def steered_cells(entry: messages.Steered, pool_name: str, terminal: Terminal) -> list[Span]:
    """Return a row's label, its state or share, and the text that fills the remaining columns."""
    pool = next((pool for pool in entry["pools"] if pool["name"] == pool_name), None)
    if pool is None:
        symbol, tone = _STYLES.get(entry["state"], _DEFAULT_STYLE)
        return [
            (f"{terminal.symbol('to')} {sanitize(entry['name'])}", "bold"),
            (f"{terminal.symbol(symbol)} {sanitize(entry['state'])}", tone),
            ("steered name", "dim"),
        ]
    return [
        (f"  {sanitize(pool['name'])}", ""),
        (sanitize(pool["share"]) or "-", ""),
        (address_list(pool["published"], _ADDRESSES_MAX), "" if pool["published"] else "warn"),
    ]


def steered_lines(entry: messages.Steered) -> list[Line]:
    """Render a steered name for the details below the list."""
    lines: list[Line] = [
        [(sanitize(entry["name"]), "bold"), (f"  {sanitize(entry['sentence'])}", "")]
    ]
    for pool in entry["pools"]:
        share = f", configured share {sanitize(pool['share'])}," if pool["share"] else ""
        addresses = address_list(pool["published"], _ADDRESSES_MAX)
        lines.append([(f"{sanitize(pool['name'])}{share} publishes {addresses}", "")])
    return lines
