"""Runs pytest on a small project, to test the suite's own plugins."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def run_inner_pytest(
    project: Path, *options: str, umask: int = -1, **environ: str
) -> subprocess.CompletedProcess[str]:
    """Run pytest in ``project``. It loads only the plugins that ``options`` name."""
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *options],
        cwd=project,
        env={
            **os.environ,
            "PYTHONPATH": str(ROOT),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            **environ,
        },
        umask=umask,
        capture_output=True,
        text=True,
        check=False,
    )
