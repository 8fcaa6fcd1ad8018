from pathlib import Path

import pytest


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    """The journal directory of an instance whose state directory is ``tmp_path``."""
    return tmp_path / "journal"
