"""``dnslb simulate``: predicts how DNS would change if an endpoint, site or agent failed now."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dnslb.cli.arguments import split
from dnslb.cli.help_pages import SIMULATE
from dnslb.cli.options import DOWN
from dnslb.cli.provider_access import load
from dnslb.decide.phrases import plural
from dnslb.errors import DnslbError
from dnslb.journal.failover_time import Noticing, Span, Writing, one_after_the_other, writing
from dnslb.journal.files import DIRECTORY
from dnslb.journal.outage_simulation import Outage, imagine
from dnslb.journal.queries import Past
from dnslb.journal.reader import explained
from dnslb.net.clock import wall_s

USAGE = SIMULATE.usage
_WRITES_SINCE_S = 86_400.0


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb simulate``, and return 2 if DNS would change, else 0. Raises `DnslbError`."""
    wanted = split(argv, (DOWN,), USAGE)
    subjects = wanted[DOWN]
    if not subjects:
        raise DnslbError(f"simulate: --down is required; usage: {USAGE}")
    config = load(wanted.flags)
    wall = wall_s()
    with explained():
        past = Past(config.state_dir / DIRECTORY)
        picture = past.picture_at(wall)
        recent = picture.status(wall)[0].changes
        written = writing(recent) or writing(past.changes(wall - _WRITES_SINCE_S))
    outage = imagine(picture, wall, subjects)
    rows = [*_rows(outage, written)]
    width = max((len(head) for head, _ in rows), default=0)
    for head, sentence in rows:
        print(f"{head:{width}}  {sentence}")
    if not outage.changes:
        print("DNS would not change")
        return 0
    _tell_parts(outage, written)
    return 2


def _rows(outage: Outage, written: Writing | None) -> Iterator[tuple[str, str]]:
    for made, decided_s in zip(outage.changes, outage.decided_s, strict=True):
        span = _whole(outage.noticing, decided_s, written)
        yield f"after {span}", f"{made.change.key}: {made.change.reason}"
    for held in outage.held:
        yield "held", f"{held.key}: {held.reason}"
    for row in outage.alerts:
        yield row.severity, row.sentence


def _whole(noticing: Noticing | None, decided_s: float, written: Writing | None) -> Span:
    """Return the estimated failover time: detection, decision and write.

    Unknown parts count as 0.
    """
    noticed = Span(0.0, 0.0) if noticing is None else noticing.either
    write = Span(0.0, 0.0) if written is None else written.span
    return one_after_the_other(noticed, Span(decided_s, decided_s), write)


def _tell_parts(outage: Outage, written: Writing | None) -> None:
    """Print the failover time broken down into detection, decision and write."""
    print("\nFailover time:")
    if (noticing := outage.noticing) is not None:
        at_once = ", usually at once" if noticing.is_held else ""
        print(f"  detection  {noticing.ended} if a process exits{at_once}")
        print(f"             {noticing.silent} if a host stops responding")
    print(f"  decision   {Span(min(outage.decided_s), max(outage.decided_s))}")
    if written is None:
        print("  DNS write  not included: this instance made no change in the last 24 hours")
    else:
        measured = plural(written.measured, "change")
        print(f"  DNS write  {written.span}, based on the last {measured} without the slowest 10%")
