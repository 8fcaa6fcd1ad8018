"""Lists the processes of this machine."""

from pathlib import Path

PROC_DIR = Path("/proc")


def process_directories(proc_dir: Path) -> list[Path]:
    """Return the directory of each process, by ascending id. A process may exit at any time."""
    return sorted(proc_dir.glob("[0-9]*"), key=lambda directory: int(directory.name))
