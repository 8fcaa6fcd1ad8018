"""Fixtures of the configuration tests."""

from pathlib import Path

import pytest

from tests.config.loading import ConfigLoader


@pytest.fixture
def loader(tmp_path: Path) -> ConfigLoader:
    return ConfigLoader(tmp_path)
