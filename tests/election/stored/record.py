"""Writes a release's ``data.tar.xz`` from its ``expected.json``, with that release's own code.

    python -m tests.election.stored.record 0.13.0

To record a new release, add it to `COMMIT_BY_RELEASE`, copy the previous ``expected.json`` to its
directory, and give every new table and field a value there. Do so right after the release, because
`write_files` follows today's classes. Never record a release again: its files are what users have.
"""

import io
import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from tests.system.upgrades.releases import extract_release

STORED_DIR = Path(__file__).parent


def release_dir(release: str) -> Path:
    """Return the directory with a release's ``expected.json`` and ``data.tar.xz``."""
    return STORED_DIR / f"release-{release.replace('+', '-')}"


def read_expected(directory: Path) -> dict[str, Any]:
    return json.loads((directory / "expected.json").read_text())


def extract(directory: Path, name: str, target_dir: Path) -> Path:
    """Copy a file from the archive in ``directory`` into ``target_dir``."""
    path = target_dir / Path(name).name
    with tarfile.open(directory / "data.tar.xz") as archive:
        path.write_bytes(archive.extractfile(name).read())
    return path


def record(release: str) -> None:
    with tempfile.TemporaryDirectory() as temp_name:
        write_archive(release_dir(release), extract_release(release, Path(temp_name)).directory)


def write_archive(directory: Path, source_dir: Path) -> None:
    """Write ``data.tar.xz`` from ``expected.json``, with the `dnslb` package in ``source_dir``."""
    script = (STORED_DIR / "write_files.py").read_bytes()
    with tempfile.TemporaryDirectory() as output_name:
        # A script on standard input imports from the working directory first.
        command = [sys.executable, "-", directory / "expected.json", output_name]
        subprocess.run(command, input=script, cwd=source_dir, check=True)
        archive_files(Path(output_name), directory / "data.tar.xz")


def archive_files(directory: Path, archive_path: Path) -> None:
    """Archive the files below ``directory``, without owners and times, into a new file."""
    with tarfile.open(archive_path, "x:xz") as archive:
        for path in sorted(filter(Path.is_file, directory.rglob("*"))):
            member = tarfile.TarInfo(str(path.relative_to(directory)))
            member.size = path.stat().st_size
            archive.addfile(member, io.BytesIO(path.read_bytes()))


if __name__ == "__main__":
    record(sys.argv[1])
