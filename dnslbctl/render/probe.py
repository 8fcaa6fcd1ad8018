"""Renders the results of repeated checks, for `dnslbctl probe` and the console. No I/O."""

from collections.abc import Sequence

from dnslbctl.text.output import Terminal, count, paragraph, table
lazy from dnslb.api import messages

_OUTCOMES = {True: ("passed", "ok"), False: ("failed", "bad"), None: ("not checked", "warn")}


def probe_page(results: Sequence[messages.ProbeResult], terminal: Terminal) -> list[str]:
    rows = [(_OUTCOMES[r["passed"]], r["check"], r["lb"], r["message"]) for r in results]
    lines = table(("RESULT", "CHECK", "NAME", "DETAIL"), rows, terminal)
    if omitted_count := results[0].get("omitted_checks"):
        note = (
            f"{count(omitted_count, 'more check')} not run (failing checks run first); "
            "to narrow the selection, add --lb NAME, or give one address or check URL"
        )
        lines += paragraph(note, terminal)
    return lines
