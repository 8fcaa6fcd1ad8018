"""Renders steered names for `status`, `why` and the console. No I/O."""

from collections.abc import Iterator

from dnslbctl.text.output import Span, Terminal, address_list, paragraph, sanitize, table
lazy from dnslb.api import messages

_TONES = {"verified": "", "broken": "bad"}
_SUMMARY_ADDRESSES_MAX = 3
_PAGE_ADDRESSES_MAX = 20


def unverified_steering(status: messages.Status) -> str:
    """Return the headline's sentence if a steered name is not known to work, and otherwise ""."""
    for entry in status.get("steered", ()):
        if entry["state"] in ("unverified", "broken"):
            return f"The steered name {entry['name']} is not verified: {entry['sentence']}."
    return ""


def steering_rows(status: messages.Status) -> Iterator[tuple[str, Span]]:
    """Yield a labelled summary row for each steered name, followed by one for each of its pools."""
    for entry in status.get("steered", ()):
        text = f"{entry['name']}: {entry['state']}"
        if entry["state"] in ("unverified", "inactive"):  # A broken name has an alert.
            text += f"; {entry['sentence']}"
        yield "steered", (sanitize(text), _TONES.get(entry["state"], "warn"))
        for pool in entry["pools"]:
            share = f" ({pool['share']})" if pool["share"] else ""
            addresses = address_list(pool["published"], _SUMMARY_ADDRESSES_MAX)
            yield "  pool", (sanitize(f"{pool['name']}{share}: {addresses}"), "")


def steered_name_page(entry: messages.Steered, terminal: Terminal) -> list[str]:
    """Render one steered name with its pools."""
    name = terminal.paint(sanitize(entry["name"]), "bold")
    badge = terminal.paint(sanitize(f"[{entry['state']}]"), _TONES.get(entry["state"], "warn"))
    rows = [
        (pool["name"], pool["share"] or "-", address_list(pool["published"], _PAGE_ADDRESSES_MAX))
        for pool in entry["pools"]
    ]
    return [
        f"steered name {name}  {badge}",
        *paragraph(f"Status: {entry['sentence']}.", terminal),
        "",
        *table(("POOL", "CONFIGURED SHARE", "PUBLISHES"), rows, terminal),
    ]
