"""Fixtures of the tests that run the Apprise worker."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.messaging_services import MessagingServices, running_services


@pytest.fixture
def services(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MessagingServices]:
    """Provide the doubles, and make them the proxy of this process and its workers."""
    with running_services(tmp_path) as doubles:
        for name, value in doubles.environ.items():
            monkeypatch.setenv(name, value)
        yield doubles
