"""Compares the commands' whole output with the files in golden/.

`DNSLB_GOLDEN=write` regenerates them; commit a changed file only if you can explain the difference.
Use `cat` to view the coloured ones.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb.api import messages
from dnslb.control.history.queries import HistoryResult
from dnslbctl.__main__ import main
from tests.dnslbctl.daemon import Daemon
from tests.dnslbctl.sample_data import SAMPLES
from tests.doubles.operations import FakeOperations

GOLDEN_DIR = Path(__file__).with_name("golden")


class Page(NamedTuple):
    """A page of output. If ``columns`` is None, it goes to a pipe instead of a terminal."""

    sample: str
    line: str
    columns: int | None = 100
    theme: str = "plain"
    code: int = 0

    @property
    def name(self) -> str:
        command_slug = "-".join(self.line.replace("--", "").replace("/", "").split())
        width = "pipe" if self.columns is None else str(self.columns)
        theme_suffix = "" if self.theme == "plain" else f"-{self.theme}"
        return f"{self.sample}-{command_slug}-{width}{theme_suffix}"


PAGES = (
    *(Page("crowd", line) for line in ("status", "members", "endpoints", "changes", "overrides")),
    *(Page("crowd", line, 60) for line in ("status", "members", "endpoints", "changes")),
    *(Page("crowd", line, 80, "ascii") for line in ("status", "endpoints", "changes", "why api")),
    *(Page("crowd", line, 130, "colour") for line in ("status", "members", "endpoints", "changes")),
    *(Page("crowd", f"why {name}", 130, "colour") for name in ("api", "shop")),
    *(Page("crowd", f"why {name}") for name in ("img", "192.0.2.12", "www --at 5m")),
    *(Page("crowd", line, None) for line in ("status", "endpoints --state down", "changes")),
    Page("crowd", "status --check", code=1),
    Page("crowd", "endpoints --sort state", 140),
    Page("crowd", "events"),
    *(Page("trouble", line) for line in ("status", "endpoints", "overrides", "why www")),
    Page("trouble", "changes", theme="ascii"),
    Page("trouble", "status --check", theme="colour", code=1),
    Page("outage", "status"),
    Page("outage", "status --check", code=1),
    *(Page("sites", line) for line in ("status", "endpoints", "changes --all", "why www")),
    *(Page("sites", line, 130, "colour") for line in ("status", "endpoints api")),
    Page("sites", "drain 192.0.2.1 --reason power"),
    Page("sites", "why 192.0.2.1", 140),
    *(Page("follower", line) for line in ("status", "members")),
    Page("follower", "status --check", code=1),
    Page("unread", "status"),
    Page("unpublished", "status"),
    *(Page("frozen", line) for line in ("status", "endpoints", "why www", "why new")),
    *(Page("well", line, 60) for line in ("status", "status --check", "availability")),
    *(Page("well", line) for line in ("overrides", "availability", "events", "why www")),
    Page("well", "changes", theme="colour"),
    Page("well", "events", theme="colour"),
    *(Page("nothing", line) for line in ("status", "endpoints")),
    Page("removed", "status", theme="colour"),
    Page("removed", "status --check", code=4),
    Page("dry-run", "status", theme="colour"),
    Page("dry-run", "status --check", code=4),
    Page("dry-run", "availability"),
)


class FakeJournal:
    """A fake journal, which returns ``rows`` as the availability."""

    def __init__(self, rows: Sequence[messages.Availability]) -> None:
        self._rows = rows

    async def availability(self, since_wall: float, now_wall: float) -> HistoryResult[object]:
        return HistoryResult(self._rows)


@pytest.fixture(scope="module")
def sockets(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Path]]:
    """The control socket of the daemon of a scene. All end together, since each takes a second."""
    daemons: dict[str, Daemon] = {}

    def socket_of(name: str) -> Path:
        if name not in daemons:
            sample = SAMPLES[name]
            operations = FakeOperations(sample.status, sample.entries, sample.members)
            journal = None if sample.availability is None else FakeJournal(sample.availability)
            path = tmp_path_factory.mktemp(name) / "s"
            daemons[name] = Daemon(
                path, operations, sample.info, sample.round_trip_s, sample.status_of, journal
            )
            daemons[name].start()
        return daemons[name].path

    yield socket_of
    for daemon in daemons.values():
        daemon.stop_soon()
    for daemon in daemons.values():
        daemon.stop()
        assert daemon.errors == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_output_matches_the_golden_file(
    page: Page,
    sockets: Callable[[str], Path],
    monkeypatch: pytest.MonkeyPatch,
    capfdbinary: pytest.CaptureFixture[bytes],
) -> None:
    def size(_: int) -> os.terminal_size:
        if page.columns is None:
            raise OSError
        return os.terminal_size((page.columns, 50))

    monkeypatch.setattr(os, "get_terminal_size", size)
    for name, value in {
        "TERM": "xterm",
        "LC_ALL": "C.UTF-8",
        "NO_COLOR": "" if page.theme == "colour" else "1",
        "DNSLB_ASCII": str(int(page.theme == "ascii")),
        "DNSLB_SOCKET": str(sockets(page.sample)),
    }.items():
        monkeypatch.setenv(name, value)
    code = main(page.line.split())
    captured = capfdbinary.readouterr()
    assert code == page.code
    assert re.fullmatch(rb"(dnslbctl: showing \S+, a partial match for \w+\n)?", captured.err)
    path = GOLDEN_DIR / f"{page.name}.txt"
    if os.environ.get("DNSLB_GOLDEN") == "write":
        path.write_bytes(captured.out)
    assert captured.out.decode() == path.read_text(), f"{path.name} differs"


def test_every_golden_file_has_a_test_case() -> None:
    assert {path.stem for path in GOLDEN_DIR.iterdir()} == {page.name for page in PAGES}
