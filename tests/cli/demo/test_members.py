"""The error for a demo member that exits during startup."""

import json
from pathlib import Path

import pytest

from dnslb.cli.demo.environment import DemoFiles
from dnslb.cli.demo.members import DemoMember
from dnslb.errors import DnslbError


def log_line(level: str, message: str) -> str:
    return json.dumps({"level": level, "msg": message})


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        (["dnslb: invalid port", "dnslb: warning: short TTL"], "dnslb: invalid port"),
        ([log_line("critical", "port in use"), log_line("warning", "short TTL")], "port in use"),
        ([log_line("critical", "port in use"), "x.py:1: RuntimeWarning: unawaited"], "port in use"),
        (["Traceback:", "MemoryError", log_line("warning", "short TTL"), ""], "MemoryError"),
        (
            [log_line("info", "starting"), log_line("warning", "short TTL")],
            "it logged no fatal error",
        ),
        ([], "it logged no fatal error"),
    ],
)
async def test_startup_error_quotes_the_cause_instead_of_a_warning(
    tmp_path: Path, lines: list[str], cause: str
) -> None:
    (tmp_path / "fra.log").write_text("".join(f"{line}\n" for line in lines))
    with pytest.raises(DnslbError, match=f"^fra exited during startup: {cause}$"):
        await DemoMember(DemoFiles(tmp_path), "fra", 1).wait_ready()
