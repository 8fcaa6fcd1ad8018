"""Helpers for tests of the manual: its anchors and metrics, and that an installation has it."""

import os
import re
import subprocess
from pathlib import Path

from tests.repository import ROOT


def run_without_warnings(*command: str | Path, cwd: Path | None = None) -> str:
    """Return the output of an installed command, which must succeed with an empty stderr."""
    result = subprocess.run(command, cwd=cwd, env={}, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def assert_manual_is_installed(prefix: Path, *dnslb_command: str | Path) -> None:
    """Assert that every file is below ``prefix``, and that ``dnslb_command`` finds them."""
    doc_dir = prefix / "share/doc/dnslb"
    source_paths = (ROOT / "README.md", ROOT / "LICENSE", *(ROOT / "docs").rglob("*"))
    relative_paths = [
        path.relative_to(ROOT) for path in source_paths if "__pycache__" not in path.parts
    ]
    assert [name for name in relative_paths if not (doc_dir / name).exists()] == []
    for script in ("exec/hosts", "notify/mail"):
        assert os.access(doc_dir / "docs/deploy" / script, os.X_OK)
    help_text = run_without_warnings(*dnslb_command, "--help", cwd=prefix)
    assert help_text.endswith(f"Manual and examples: {doc_dir}/docs\n")
    sample = run_without_warnings(*dnslb_command, "config", "sample", cwd=prefix)
    assert sample == (ROOT / "dnslb/config/sample.toml").read_text()
    runbook = run_without_warnings(*dnslb_command, "explain", "outage", cwd=prefix)
    assert "Impact: " in runbook
    assert f"See {doc_dir}/docs/reference/alerts.md#outage" in runbook


def page_anchors(text: str) -> set[str]:
    """Return a page's explicit anchors, and those that GitHub makes of its headings."""
    prose = re.sub(r"(?ms)^ *```.*?^ *```$", "", text)
    headings = re.findall(r"(?m)^#+ (.+)$", prose)
    anchors = {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return anchors | set(re.findall(r'<a id="(.+?)">', prose))


def documented_metrics() -> dict[str, tuple[str, list[str]]]:
    """Return the type and the labels of each metric in the reference."""
    page = (ROOT / "docs/reference/metrics.md").read_text()
    entries = re.findall(r"`(\w+)` \((gauge|counter|histogram)([^)]*)\)", page)
    return {name: (kind, re.findall(r"`(\w+)`", labels)) for name, kind, labels in entries}
