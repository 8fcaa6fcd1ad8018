"""``dnslb replay``: shows which DNS changes another configuration would have made in the past."""

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from dnslb.api.codec import Malformed, to_time
from dnslb.api.legacy_text import change_event, change_in_past_tense
from dnslb.api.text import plural
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.help_pages import REPLAY_PAGE
from dnslb.cli.framework.options import EXACT, JOURNAL_FLAG, JSON_FLAG, SINCE_FLAG
from dnslb.cli.framework.provider_access import load_command_config
from dnslb.config.config import Config
from dnslb.control.why import parse_past_time
from dnslb.errors import DnslbError
from dnslb.journal.comparable_decisions import DecisionFilter
from dnslb.journal.files import DIRECTORY, list_journal_files
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import translate_read_errors
from dnslb.journal.replay import SkippedFile, replay_journal
from dnslb.journal.what_if.config import simulate_what_if
from dnslb.journal.what_if.diff import ChangeComparison, compare_changes
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import wall_s

USAGE = REPLAY_PAGE.usage
_DEFAULT_SINCE = "24h"
_WARM_UP_S = 600.0
"""The replay starts this long before ``--since``, because damping timers start from zero."""


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb replay``, and return 0 if the replay matches what really happened, else 2.

    Raises `DnslbError` if the journal or the configuration is unusable.
    """
    arguments = parse_arguments(argv, (SINCE_FLAG, JOURNAL_FLAG, JSON_FLAG, EXACT), USAGE)
    if arguments.args:
        raise DnslbError(f"unexpected argument {arguments.args[0][:80]!r}\nusage: {USAGE}")
    if arguments[EXACT] and (arguments[SINCE_FLAG] or arguments[JSON_FLAG]):
        raise DnslbError("--exact cannot be combined with --since or --json")
    with translate_read_errors():
        directory, settings = _resolve_journal_dir_and_settings(arguments)
        if arguments[EXACT]:
            return _replay_exactly(directory)
        return _replay_what_if(directory, settings, arguments)


def _replay_what_if(directory: Path, settings: Settings | None, arguments: Arguments) -> int:
    archive = JournalArchive(directory)
    earliest_wall = since_wall = archive.earliest_complete_time()
    if arguments[SINCE_FLAG] or not arguments[JOURNAL_FLAG]:
        since_wall = _parse_since(arguments[SINCE_FLAG] or _DEFAULT_SINCE)
    if earliest_wall > since_wall:
        notice = f"the journal begins at {to_time(earliest_wall)}, so the replay starts there"
        print(f"dnslb: {notice}", file=sys.stderr)
        since_wall = earliest_wall
    simulation = simulate_what_if(archive, settings, max(earliest_wall, since_wall - _WARM_UP_S))
    changes = [change for change in simulation.history if (change.applied_wall or 0.0) > since_wall]
    replayable = [change for change in changes if not simulation.was_inactive_during(change)]
    simulated = [change for change in simulation.simulated_changes if change.wall > since_wall]
    comparisons = compare_changes(replayable, simulated)
    if arguments[JSON_FLAG]:
        print(json.dumps([_comparison_to_json(comparison) for comparison in comparisons]))
    else:
        _print_comparison(comparisons, since_wall)
    if skipped_count := len(changes) - len(replayable):
        print(
            f"dnslb: {plural(skipped_count, 'change')} cannot be replayed: this instance was not "
            "running at the time, or too few agents had reported",
            file=sys.stderr,
        )
    return 2 if any(comparison.replay_delay_s is None for comparison in comparisons) else 0


def _resolve_journal_dir_and_settings(arguments: Arguments) -> tuple[Path, Settings | None]:
    """Return the journal directory and the settings to replay with (None: the recorded ones)."""
    journal_dir = arguments[JOURNAL_FLAG]
    if journal_dir is not None and not list_journal_files(journal_dir):
        raise DnslbError(f"{journal_dir} contains no journal files (such as 00000001.jsonl.gz)")
    if journal_dir is not None and not arguments.daemon_flags:
        return journal_dir, None
    config = load_command_config(arguments.daemon_flags)
    return journal_dir or require_journal_dir(config), config.to_settings()


def require_journal_dir(config: Config) -> Path:
    """Return the directory of the daemon's journal. Raises `DnslbError` if there is no journal."""
    directory = config.state_dir / DIRECTORY
    if not list_journal_files(directory):
        if config.journal_s_max:
            advice = "start the daemon first, or check that state-dir is its state directory"
            raise DnslbError(f"no journal in {directory}; {advice}")
        raise DnslbError(f"no journal in {directory}, because it is disabled; set journal-max-age")
    return directory


def _parse_since(since: str) -> float:
    try:
        return parse_past_time(since, Now(0.0, 0.0, wall_s()))
    except Malformed as error:
        raise DnslbError(f"--since: {error}") from error


def _replay_exactly(directory: Path) -> int:
    """Compare each replayed decision with the recorded one, and return 2 if one differs."""
    decision_count = 0
    is_reworded = False
    old_filter = DecisionFilter()
    new_filter = DecisionFilter()
    skipped_files: list[SkippedFile] = []
    for step in replay_journal(directory):
        if isinstance(step, SkippedFile):
            skipped_files.append(step)
            continue
        recorded = old_filter.decisions(step.recorded)
        replayed = new_filter.decisions(step.actual)
        if replayed != recorded:
            count_text = plural(decision_count, "identical decision")
            print(f"{to_time(step.wall)}: first difference, after {count_text}")
            for line in step.recorded:
                if line not in step.actual:
                    print(f"- {line.decode()}")
            for line in step.actual:
                if line not in step.recorded:
                    print(f"+ {line.decode()}")
            return 2
        decision_count += len(step.actual)
        is_reworded |= step.actual != step.recorded
    for skipped_file in skipped_files:
        print(f"dnslb: skipped {skipped_file.path.name}: {skipped_file.reason}", file=sys.stderr)
    if not decision_count:
        raise DnslbError(
            "--exact needs a journal that includes a daemon startup; omit --exact to compare "
            "only the DNS changes"
        )
    qualifier = "apart from wording" if is_reworded else "byte for byte"
    print(f"replayed {plural(decision_count, 'decision')}; each matches the journal, {qualifier}")
    return 0


def _comparison_to_json(comparison: ChangeComparison) -> dict[str, object]:
    real_wall = comparison.real_wall
    replay_wall = comparison.replay_wall
    return {
        "name": comparison.key.name,
        "type": comparison.key.rtype,
        "before": list(comparison.before),
        "after": list(comparison.after),
        "real_at": None if real_wall is None else to_time(real_wall),
        "replayed_at": None if replay_wall is None else to_time(replay_wall),
        "reason": comparison.reason,
    }


def _print_comparison(comparisons: Sequence[ChangeComparison], since_wall: float) -> None:
    key_width = max((len(str(comparison.key)) for comparison in comparisons), default=0)
    if comparisons:
        print(f"{'TIME':24}  {'SEEN IN':7}  REPLAY OFFSET  {'RECORD':{key_width}}  CHANGE")
    for row in comparisons:
        seen_in = (
            "journal" if row.replay_wall is None else "replay" if row.real_wall is None else "both"
        )
        delay = "" if row.replay_delay_s is None else f"{round(row.replay_delay_s, 1) + 0.0:+.1f} s"
        summary = change_in_past_tense(change_event(row.key, row.reason))
        summary = summary.removeprefix(change_event(row.key, ""))
        print(f"{to_time(row.wall)}  {seen_in:7}  {delay:>13}  {row.key!s:{key_width}}  {summary}")
    n_both = sum(None not in (row.real_wall, row.replay_wall) for row in comparisons)
    real = sum(comparison.replay_wall is None for comparison in comparisons)
    print(
        f"DNS changes since {to_time(since_wall)}: {n_both} identical, {real} only in the journal, "
        f"{len(comparisons) - n_both - real} only in the replay"
    )
