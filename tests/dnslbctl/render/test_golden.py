"""Compares the commands' whole output with the files in golden/.

`DNSLB_GOLDEN=write` regenerates them; commit a changed file only if you can explain the difference.
Use `cat` to view the coloured ones.
"""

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
from tests.dnslbctl.sample_data import DAEMON_SAMPLES
from tests.doubles.operations import FakeOperations

GOLDEN_DIR = Path(__file__).with_name("golden")


class GoldenPage(NamedTuple):
    """A page of output. If ``width`` is None, it goes to a pipe instead of a terminal."""

    sample_name: str
    command_line: str
    width: int | None = 100
    theme: str = "plain"
    exit_code: int = 0

    @property
    def name(self) -> str:
        command_slug = "-".join(self.command_line.replace("--", "").replace("/", "").split())
        width_label = "pipe" if self.width is None else str(self.width)
        theme_suffix = "" if self.theme == "plain" else f"-{self.theme}"
        return f"{self.sample_name}-{command_slug}-{width_label}{theme_suffix}"


GOLDEN_PAGES = (
    *(
        GoldenPage("crowd", line)
        for line in ("status", "members", "endpoints", "changes", "overrides")
    ),
    *(GoldenPage("crowd", line, 60) for line in ("status", "members", "endpoints", "changes")),
    *(
        GoldenPage("crowd", line, 80, "ascii")
        for line in ("status", "endpoints", "changes", "why api")
    ),
    *(
        GoldenPage("crowd", line, 130, "colour")
        for line in ("status", "members", "endpoints", "changes")
    ),
    *(GoldenPage("crowd", f"why {name}", 130, "colour") for name in ("api", "shop")),
    *(GoldenPage("crowd", f"why {name}") for name in ("img", "192.0.2.12", "www --at 5m")),
    *(GoldenPage("crowd", line, None) for line in ("status", "endpoints --state down", "changes")),
    GoldenPage("crowd", "status --check", exit_code=1),
    GoldenPage("crowd", "endpoints --sort state", 140),
    GoldenPage("crowd", "events"),
    *(GoldenPage("trouble", line) for line in ("status", "endpoints", "overrides", "why www")),
    GoldenPage("trouble", "changes", theme="ascii"),
    GoldenPage("trouble", "status --check", theme="colour", exit_code=1),
    GoldenPage("outage", "status"),
    GoldenPage("outage", "status --check", exit_code=1),
    *(GoldenPage("sites", line) for line in ("status", "endpoints", "changes --all", "why www")),
    *(GoldenPage("sites", line, 130, "colour") for line in ("status", "endpoints api")),
    GoldenPage("sites", "drain 192.0.2.1 --reason power"),
    GoldenPage("sites", "why 192.0.2.1", 140),
    *(GoldenPage("follower", line) for line in ("status", "members")),
    GoldenPage("follower", "status --check", exit_code=1),
    GoldenPage("unread", "status"),
    GoldenPage("unpublished", "status"),
    *(GoldenPage("frozen", line) for line in ("status", "endpoints", "why www", "why new")),
    *(GoldenPage("well", line, 60) for line in ("status", "status --check", "availability")),
    *(GoldenPage("well", line) for line in ("overrides", "availability", "events", "why www")),
    GoldenPage("well", "changes", theme="colour"),
    GoldenPage("well", "events", theme="colour"),
    *(GoldenPage("nothing", line) for line in ("status", "endpoints")),
    GoldenPage("removed", "status", theme="colour"),
    GoldenPage("removed", "status --check", exit_code=4),
    GoldenPage("dry-run", "status", theme="colour"),
    GoldenPage("dry-run", "status --check", exit_code=4),
    GoldenPage("dry-run", "availability"),
)


class FakeJournal:
    """A fake journal, which returns ``rows`` as the availability."""

    def __init__(self, rows: Sequence[messages.Availability]) -> None:
        self._rows = rows

    async def query_availability(
        self, since_wall: float, now_wall: float, name: str
    ) -> HistoryResult[object]:
        return HistoryResult(self._rows)


@pytest.fixture(scope="module")
def get_sample_socket(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Path]]:
    """The control socket of the daemon of a scene. All end together, since each takes a second."""
    daemons_by_sample: dict[str, Daemon] = {}

    def ensure_daemon_socket(name: str) -> Path:
        if name not in daemons_by_sample:
            sample = DAEMON_SAMPLES[name]
            operations = FakeOperations(sample.status, sample.log_entries, sample.cluster)
            journal = None if sample.availability is None else FakeJournal(sample.availability)
            path = tmp_path_factory.mktemp(name) / "s"
            daemons_by_sample[name] = Daemon(
                path,
                operations,
                sample.info,
                sample.get_round_trip_s,
                sample.get_http_status,
                journal,
            )
            daemons_by_sample[name].start()
        return daemons_by_sample[name].path

    yield ensure_daemon_socket
    for daemon in daemons_by_sample.values():
        daemon.stop_soon()
    for daemon in daemons_by_sample.values():
        daemon.stop()
        assert daemon.errors == []


@pytest.mark.slow
@pytest.mark.parametrize("page", GOLDEN_PAGES, ids=lambda page: page.name)
def test_output_matches_the_golden_file(
    page: GoldenPage,
    get_sample_socket: Callable[[str], Path],
    monkeypatch: pytest.MonkeyPatch,
    capfdbinary: pytest.CaptureFixture[bytes],
) -> None:
    def fake_terminal_size(_: int) -> os.terminal_size:
        if page.width is None:
            raise OSError
        return os.terminal_size((page.width, 50))

    monkeypatch.setattr(os, "get_terminal_size", fake_terminal_size)
    for name, value in {
        "TERM": "xterm",
        "LC_ALL": "C.UTF-8",
        "NO_COLOR": "" if page.theme == "colour" else "1",
        "DNSLB_ASCII": str(int(page.theme == "ascii")),
        "DNSLB_SOCKET": str(get_sample_socket(page.sample_name)),
    }.items():
        monkeypatch.setenv(name, value)
    exit_code = main(page.command_line.split())
    captured = capfdbinary.readouterr()
    assert exit_code == page.exit_code
    assert re.fullmatch(rb"(dnslbctl: showing \S+, a partial match for \w+\n)?", captured.err)
    path = GOLDEN_DIR / f"{page.name}.txt"
    if os.environ.get("DNSLB_GOLDEN") == "write":
        path.write_bytes(captured.out)
    assert captured.out.decode() == path.read_text(), f"{path.name} differs"


def test_every_golden_file_has_a_test_case() -> None:
    assert {path.stem for path in GOLDEN_DIR.iterdir()} == {page.name for page in GOLDEN_PAGES}
