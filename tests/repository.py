"""The root of the repository, and its files."""

import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


@dataclass(frozen=True)
class SourceFile:
    """One file of the project: its path from the root, and its text."""

    path: str
    text: str


def project_files(*pathspecs: str, tracked_only: bool = False) -> list[str]:
    """Paths from the root, as git knows them; new files count unless `tracked_only`."""
    flags = ["--cached"] if tracked_only else ["--cached", "--others", "--exclude-standard"]
    output = subprocess.run(
        # The checkout of a CI job may belong to another user than the one that runs the tests.
        ["git", "-c", "safe.directory=*", "ls-files", "-z", *flags, "--", *pathspecs],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    paths = sorted(set(filter(None, output.split("\0"))))
    return [path for path in paths if (ROOT / path).is_file()]


def sources(*pathspecs: str) -> Iterator[SourceFile]:
    """Yield the text files that match."""
    for path in project_files(*pathspecs):
        data = (ROOT / path).read_bytes()
        if b"\0" not in data:
            yield SourceFile(path, data.decode())
