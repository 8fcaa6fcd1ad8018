"""``dnslb replay``: shows which DNS changes another configuration would have made in the past."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from dnslb.api.codec import Malformed, to_time
from dnslb.cli.arguments import Arguments, split
from dnslb.cli.help_pages import REPLAY
from dnslb.cli.options import EXACT, JOURNAL, JSON, SINCE
from dnslb.cli.provider_access import load
from dnslb.control.why import parse_at
from dnslb.decide.phrases import plural
from dnslb.errors import DnslbError
from dnslb.journal.decision_filter import DecisionFilter
from dnslb.journal.files import DIRECTORY, files_in
from dnslb.journal.queries import Past
from dnslb.journal.reader import explained
from dnslb.journal.replay import LeftOut, replay
from dnslb.journal.what_if import retell
from dnslb.journal.what_if_diff import Compared, compare
from dnslb.model.decision_settings import Settings
from dnslb.model.instant import Now
from dnslb.net.clock import wall_s

USAGE = REPLAY.usage
_DEFAULT_SINCE = "24h"
_WARM_UP_S = 600.0
"""The replay starts this long before ``--since``, because damping timers start from zero."""


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb replay``, and return 0 if the replay matches what really happened, else 2.

    Raises `DnslbError` if the journal or the configuration is unusable.
    """
    wanted = split(argv, (SINCE, JOURNAL, JSON, EXACT), USAGE)
    if wanted.words:
        raise DnslbError(f"replay: unexpected argument {wanted.words[0][:80]!r}; usage: {USAGE}")
    if wanted[EXACT] and (wanted[SINCE] or wanted[JSON]):
        raise DnslbError("replay: --exact cannot be combined with --since or --json")
    with explained():
        directory, settings = _find(wanted)
        if wanted[EXACT]:
            return _replay_exactly(directory)
        return _replay(directory, settings, wanted)


def _replay(directory: Path, settings: Settings | None, wanted: Arguments) -> int:
    past = Past(directory)
    begins_wall = since_wall = past.begins()
    if wanted[SINCE] or not wanted[JOURNAL]:
        since_wall = _instant(wanted[SINCE] or _DEFAULT_SINCE)
    if begins_wall > since_wall:
        print(f"dnslb: the journal begins at {to_time(begins_wall)}", file=sys.stderr)
        since_wall = begins_wall
    retold = retell(past, settings, max(begins_wall, since_wall - _WARM_UP_S))
    real = [one for one in retold.real if (one.applied_wall or 0.0) > since_wall]
    known = [one for one in real if not retold.was_absent(one)]
    rows = compare(known, [made for made in retold.made if made.wall > since_wall])
    if wanted[JSON]:
        print(json.dumps([_message(row) for row in rows]))
    else:
        _tell(rows, since_wall)
    if unseen := len(real) - len(known):
        print(
            f"dnslb: {plural(unseen, 'change')} cannot be compared: this "
            "instance was not running, or too few agents had reported yet",
            file=sys.stderr,
        )
    return 2 if any(row.later_s is None for row in rows) else 0


def _find(wanted: Arguments) -> tuple[Path, Settings | None]:
    """Return the journal directory and the settings to replay with (None: the recorded ones)."""
    copy = wanted[JOURNAL]
    if copy is not None and not files_in(copy):
        raise DnslbError(f"{copy} contains no journal files (such as 00000001.jsonl.gz)")
    if copy is not None and not wanted.flags:
        return copy, None
    config = load(wanted.flags)
    return copy or config.state_dir / DIRECTORY, config.to_settings()


def _instant(since: str) -> float:
    try:
        return parse_at(since, Now(0.0, 0.0, wall_s()))
    except Malformed as error:
        raise DnslbError(f"replay: --since: {error}") from error


def _replay_exactly(directory: Path) -> int:
    """Compare each replayed decision with the recorded one, and return 2 if one differs."""
    count, is_reworded = 0, False
    old, new = DecisionFilter(), DecisionFilter()
    left_out: list[LeftOut] = []
    for part in replay(directory):
        if isinstance(part, LeftOut):
            left_out.append(part)
            continue
        recorded, again = old.decisions(part.recorded), new.decisions(part.again)
        if again != recorded:
            print(
                f"{to_time(part.wall)}: first difference, after "
                f"{plural(count, 'identical decision')}"
            )
            for line in part.recorded:
                if line not in part.again:
                    print(f"- {line.decode()}")
            for line in part.again:
                if line not in part.recorded:
                    print(f"+ {line.decode()}")
            return 2
        count += len(part.again)
        is_reworded |= part.again != part.recorded
    for file in left_out:
        print(f"dnslb: skipped {file.path.name}: {file.why}", file=sys.stderr)
    if not count:
        raise DnslbError(
            "--exact needs a journal that includes a daemon startup; omit it "
            "to compare only the DNS changes"
        )
    how = "apart from their wording" if is_reworded else "byte for byte"
    print(f"{plural(count, 'decision')} would have been the same, {how}")
    return 0


def _message(row: Compared) -> dict[str, object]:
    real, retold = row.real_wall, row.retold_wall
    return {
        "name": row.key.name,
        "type": row.key.rtype,
        "before": list(row.before),
        "after": list(row.after),
        "real_at": None if real is None else to_time(real),
        "replayed_at": None if retold is None else to_time(retold),
        "reason": row.reason,
    }


def _tell(rows: Sequence[Compared], since_wall: float) -> None:
    for row in rows:
        who = "real" if row.retold_wall is None else "new" if row.real_wall is None else "both"
        later = "" if row.later_s is None else f"{round(row.later_s, 1) + 0.0:+.1f} s"
        print(f"{to_time(row.wall)}  {who:4}  {later:>7}  {row.key}: {row.reason}")
    both = sum(None not in (row.real_wall, row.retold_wall) for row in rows)
    real = sum(row.retold_wall is None for row in rows)
    print(
        f"since {to_time(since_wall)}: {plural(both, 'change')} would have been the same, "
        f"{real} would not have been made, {len(rows) - both - real} would have been new"
    )
