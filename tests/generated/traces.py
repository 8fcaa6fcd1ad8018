"""Compares the log, DNS writes, notifications and stored state of two commits.

python -m tests.generated.traces HEAD~3 HEAD               # the past bugs, and seeds 1 to 30
python -m tests.generated.traces HEAD~1 HEAD 7,8 'drain'   # seeds, and past bugs by title

Exits with 0 if all traces are identical, with 1 if any differs, and with 2 on an error.
"""

import argparse
import gzip
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from pathlib import Path

RECORDER = Path(__file__).with_name("trace_recorder.py")
SOURCE_DIRECTORIES = ("dnslb", "dnslbctl", "tests")
DEFAULT_SELECTORS = ("past-bugs", "1-30")
CONTEXT_CHARACTERS = 150

type Trace = Mapping[str, Sequence[str]]
"""The lines of each part of a scenario's trace."""


def _git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", *arguments])


def record(tree: str, selectors: Sequence[str], cache: Path) -> dict[str, Path]:
    """Return the trace files of a Git tree by title, after recording those that are not cached."""
    # Unlike a commit id, this key survives a new commit message and changes to the manual.
    listing = _git("ls-tree", tree, *SOURCE_DIRECTORIES)
    directory = cache.absolute() / hashlib.sha256(listing + RECORDER.read_bytes()).hexdigest()[:16]
    directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as source:
        subprocess.run(["tar", "-xf", "-"], cwd=source, input=_git("archive", tree), check=True)
        output = subprocess.check_output(
            [sys.executable, "-P", RECORDER, directory, *selectors],
            cwd=source,
            env={**os.environ, "PYTHONPATH": source},
        )
    return {title: Path(path) for title, path in map(json.loads, output.splitlines())}


def read_trace(path: Path) -> Trace:
    return json.loads(gzip.decompress(path.read_bytes()))


def describe_differences(old: Trace, new: Trace) -> Iterator[str]:
    """Yield the first difference in each part of two traces."""
    for part in old:
        line_pairs = zip_longest(old[part], new[part], fillvalue="(no more lines)")
        for number, (old_line, new_line) in enumerate(line_pairs, start=1):
            if old_line != new_line:
                column = [a == b for a, b in zip_longest(old_line, new_line)].index(False)
                excerpt = slice(max(column - CONTEXT_CHARACTERS, 0), column + CONTEXT_CHARACTERS)
                yield f"{part}, line {number}:\n  - {old_line[excerpt]}\n  + {new_line[excerpt]}"
                break


def compare(old_files: Mapping[str, Path], new_files: Mapping[str, Path]) -> bool:
    """Print the differences between two recordings, and return whether there are none."""
    titles = list({**old_files, **new_files})
    identical_count = 0
    for title in titles:
        if title not in old_files or title not in new_files:
            print(f"{title}: only one commit has this scenario")
            continue
        new_trace = read_trace(new_files[title])
        differences = list(describe_differences(read_trace(old_files[title]), new_trace))
        for difference in differences:
            print(f"{title}: {difference}")
        if not differences:
            identical_count += 1
            for violation in new_trace["violations"]:
                print(f"{title}: both traces end with a violation: {violation}")
    print(f"{identical_count} of {len(titles)} traces are identical")
    return identical_count == len(titles)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("old", help="the commit before the change")
    parser.add_argument("new", help="the commit after the change")
    parser.add_argument(
        "selectors",
        nargs="*",
        default=DEFAULT_SELECTORS,
        help="seeds such as 1-30,250, past-bugs, or a part of a past bug's title",
    )
    cache_home = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    parser.add_argument(
        "--cache",
        type=Path,
        default=cache_home / "dnslb-traces",
        help="the directory for recordings (default: %(default)s)",
    )
    options = parser.parse_args(argv)
    try:
        # Resolve both commits first, because a branch may move during a recording.
        old_tree, new_tree = (
            _git("show", "--no-patch", "--format=%T", f"{commit}^0", "--").decode().strip()
            for commit in (options.old, options.new)
        )
        old_files = record(old_tree, options.selectors, options.cache)
        new_files = record(new_tree, options.selectors, options.cache)
    except subprocess.CalledProcessError:
        return 2  # The command has printed its error.
    return 0 if compare(old_files, new_files) else 1


if __name__ == "__main__":
    sys.exit(main())
