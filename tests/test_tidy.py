"""The rules of tests/tidy.py, on sources that violate them and sources that do not."""

from __future__ import annotations

import pytest

from tests import tidy
from tests.tidy import SourceFile

FORBIDDEN_MARKER = "FIX" + "ME"


def clock(text: str, *allowed_names: str) -> list[str]:
    return list(tidy.find_clock_reads(SourceFile("some.py", text), frozenset(allowed_names)))


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("import time\nnow = time.time()", "time.time"),
        ("import time as t\nnow = t.monotonic_ns()", "time.monotonic_ns"),
        ("import time\nread = time.clock_gettime", "time.clock_gettime"),
        ("from time import perf_counter", "time.perf_counter"),
        ("import time\nnow = time.gmtime()", "time.gmtime"),
        ("import datetime\nnow = datetime.datetime.now()", "datetime.datetime.now"),
        ("from datetime import datetime as d\nnow = d.now(tz)", "datetime.datetime.now"),
        ("from datetime import date\nnow = date.today()", "datetime.date.today"),
        ("import trio\nnow = trio.current_time()", "trio.current_time"),
        ("from trio import current_time\nnow = current_time()", "trio.current_time"),
        ("import trio.lowlevel\nc = trio.lowlevel.current_clock()", "trio.lowlevel.current_clock"),
        ("def f():\n    import time\n    return time.time()", "time.time"),
        (
            "import asyncio\nnow = asyncio.get_running_loop().time()",
            "asyncio.get_running_loop().time",
        ),
    ],
)
def test_direct_clock_reads_are_flagged(text: str, name: str) -> None:
    assert any(offence.endswith(f": {name}") for offence in clock(text))


@pytest.mark.parametrize(
    "text",
    [
        "import time\ntime.sleep(1)",
        "import trio\nwith trio.move_on_after(1):\n    pass",
        "from dnslb.net import clock\nat = clock.now()",
        "from datetime import UTC, datetime\nat = datetime.fromtimestamp(0, UTC)",
        "def f(time):\n    return time.time()",
    ],
)
def test_code_without_clock_reads_is_not_flagged(text: str) -> None:
    assert clock(text) == []


def test_allowed_clock_is_not_flagged() -> None:
    text = "import time\nat = time.monotonic()\nnow = time.time()"
    assert clock(text, "time.monotonic") == ["some.py:3: time.time"]


def test_missing_module_docstring_is_flagged() -> None:
    assert list(tidy.find_missing_docstring(SourceFile("dnslb/a.py", "x = 1")))
    assert list(tidy.find_missing_docstring(SourceFile("dnslb/model/__init__.py", "x = 1")))
    assert not list(tidy.find_missing_docstring(SourceFile("dnslb/a.py", '"""What it is."""')))
    assert list(tidy.find_missing_docstring(SourceFile("dnslb/model/__init__.py", "\n")))


def test_init_file_with_more_than_a_version_is_flagged() -> None:
    assert not list(tidy.find_extra_init_code(SourceFile("a.py", '__version__ = "1"\n')))
    assert list(tidy.find_extra_init_code(SourceFile("a.py", '__version__ = "1"\nimport os')))
    assert list(tidy.find_extra_init_code(SourceFile("a.py", "")))


def test_long_lines_are_flagged() -> None:
    assert list(tidy.find_long_lines(SourceFile("a.py", "#" * 101))) == ["a.py:1: 101 columns"]
    assert not list(tidy.find_long_lines(SourceFile("a.py", "#" * 100)))


def test_postponed_work_markers_and_stubs_are_flagged() -> None:
    assert list(tidy.postponed_work(SourceFile("a.py", f"x = 1  # {FORBIDDEN_MARKER}: later"))) == [
        f"a.py:1: {FORBIDDEN_MARKER}"
    ]
    assert not list(tidy.postponed_work(SourceFile("a.py", "mktemp = 'dnslb.XXXXXX'")))
    assert list(
        tidy.find_unimplemented_code(SourceFile("a.py", "raise " + tidy.UNIMPLEMENTED_MARKER))
    )


@pytest.mark.parametrize("prefix", ["/home", "/root", "/work", "/Users"])
def test_build_machine_paths_are_flagged(prefix: str) -> None:
    assert list(tidy.find_build_paths(SourceFile("a.py", f"here = '{prefix}/me/dnslb'")))
    assert not list(
        tidy.find_build_paths(SourceFile("a.py", f"url = 'http://192.0.2.1{prefix}/me'"))
    )


@pytest.mark.parametrize(
    ("text", "is_flagged"),
    [
        ("from tests.net.test_tls import PAST", True),
        ("from tests.net import (\n    certificates,\n    test_tls,\n)", True),
        ("def f():\n    import tests.test_run as run", True),
        ("from tests.net.certificates import PAST", False),
        ("from aiohttp import test_utils", False),
    ],
)
def test_imports_of_test_modules_are_flagged(text: str, is_flagged: bool) -> None:
    assert bool(list(tidy.find_test_module_imports(SourceFile("tests/a.py", text)))) is is_flagged
