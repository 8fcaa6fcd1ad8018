"""Writes a release's ``data.tar.xz`` from its ``expected.json``, with that release's own code.

    python -m tests.election.stored.record 0.12.0

To record a new release, copy the previous ``expected.json`` to its directory, give every new table
and field a value there, and adapt `write_files` to the release's classes. Never record an earlier
release again: its files are what users have.
"""

from __future__ import annotations

import io
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from tests.system.upgrades.releases import extract_release

STORED_DIR = Path(__file__).parent


def release_dir(release: str) -> Path:
    """Return the directory with a release's ``expected.json`` and ``data.tar.xz``."""
    return STORED_DIR / f"release-{release.replace('+', '-')}"


def record(release: str, writer: Path = STORED_DIR / "write_files.py") -> None:
    """Run ``writer`` on the release's source, and archive the files that it writes."""
    directory = release_dir(release)
    with tempfile.TemporaryDirectory() as temp_name:
        source_dir = extract_release(release, Path(temp_name)).directory
        output_dir = Path(temp_name, "output")
        output_dir.mkdir()
        # A script on standard input imports from the working directory first.
        command = [sys.executable, "-", directory / "expected.json", output_dir]
        subprocess.run(command, input=writer.read_bytes(), cwd=source_dir, check=True)
        archive_files(output_dir, directory / "data.tar.xz")


def archive_files(directory: Path, archive_path: Path) -> None:
    """Archive the files below ``directory``, without their owners and times."""
    with tarfile.open(archive_path, "w:xz") as archive:
        for path in sorted(filter(Path.is_file, directory.rglob("*"))):
            member = tarfile.TarInfo(str(path.relative_to(directory)))
            member.size = path.stat().st_size
            archive.addfile(member, io.BytesIO(path.read_bytes()))


if __name__ == "__main__":
    record(sys.argv[1])
