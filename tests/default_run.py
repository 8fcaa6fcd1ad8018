"""A pytest plugin that keeps the default run short, and runs named files and directories whole."""

import re
from pathlib import Path

import pytest

DEFAULT_SELECTION = "(smoke or not slow) and not (long or soak)"
"""The ``-m`` option in pyproject.toml."""
WHOLE_SELECTION = "not long and not soak"
EXCLUDED_MODULE_RE = re.compile(r"^pytestmark = \[?pytest\.mark\.(slow|long|soak)\b", re.MULTILINE)


def pytest_configure(config: pytest.Config) -> None:
    has_paths = config.args_source is pytest.Config.ArgsSource.ARGS
    if has_paths and config.option.markexpr == DEFAULT_SELECTION:
        config.option.markexpr = WHOLE_SELECTION


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the modules that have no default test, which every worker would have to import."""
    if config.option.markexpr != DEFAULT_SELECTION or not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_text(encoding="utf-8")
    return bool(EXCLUDED_MODULE_RE.search(source) and "mark.smoke" not in source) or None
