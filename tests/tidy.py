"""The project's own lint rules, as functions from a source file to its violations.

tests/test_architecture.py applies them to the tree, and tests/test_tidy.py tests the rules
themselves.

A rule sees one file at a time, and reports each violation by path and line.
"""

from __future__ import annotations

import ast
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
COLUMNS_MAX = 100

# Spelled in halves, so that this file does not offend against itself.
_MARKER_HALVES = (("TO", "DO"), ("FIX", "ME"), ("X", "XX"), ("HA", "CK"))
POSTPONED_MARKER_RE = re.compile("|".join(rf"\b{a}{b}\b" for a, b in _MARKER_HALVES))
UNIMPLEMENTED_MARKER = "NotImplemented" + "Error"
# Roots below which developers and build machines keep checkouts; no installed system has them.
BUILD_PATH_RE = re.compile(r"/(?<![\w.~-]/)(?:home|root|work|workspace|Users|github)/[\w.]")

# Without one of these a file reads no clock, and need not be parsed.
_CLOCK_WORD_RE = re.compile(
    r"^ *(?:import|from)\b.*\b(?:time|datetime|asyncio)\b|\bcurrent_(?:time|clock)\b|\btimes\b",
    re.MULTILINE,
)
# Of `time` only this reads no clock; gmtime and the like read one when called without arguments.
NON_CLOCK_TIME_NAMES = frozenset({"sleep", "struct_time"})
CLOCK_READERS = frozenset(
    f"{module}.{name}"
    for module, names in {
        "datetime.datetime": ("now", "utcnow", "today"),
        "datetime.date": ("today",),
        "trio": ("current_time",),
        "trio.lowlevel": ("current_clock",),
        "os": ("times",),
        "asyncio.get_running_loop()": ("time",),
        "asyncio.get_event_loop()": ("time",),
    }.items()
    for name in names
)


@dataclass(frozen=True)
class SourceFile:
    """One file of the project: its path from the root, and its text."""

    path: str
    text: str

    @cached_property
    def lines(self) -> list[str]:
        return self.text.splitlines()

    @cached_property
    def tree(self) -> ast.Module:
        return ast.parse(self.text, self.path)


def project_files(*pathspecs: str, tracked_only: bool = False) -> list[str]:
    """Paths from the root, as git knows them; new files count unless `tracked_only`."""
    flags = ["--cached"] if tracked_only else ["--cached", "--others", "--exclude-standard"]
    output = subprocess.run(
        # The checkout of a CI job may belong to another user than the one that runs the tests.
        ["git", "-c", "safe.directory=*", "ls-files", "-z", *flags, "--", *pathspecs],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    paths = sorted(set(filter(None, output.split("\0"))))
    return [path for path in paths if (ROOT / path).is_file()]


def sources(*pathspecs: str) -> Iterator[SourceFile]:
    """Text files that match, one at a time, since their syntax trees are large."""
    for path in project_files(*pathspecs):
        data = (ROOT / path).read_bytes()
        if b"\0" not in data:
            yield SourceFile(path, data.decode())


def find_missing_docstring(source: SourceFile) -> Iterator[str]:
    # To parse a file takes longer than all other rules.
    if not source.text.startswith('"""') and not ast.get_docstring(source.tree):
        yield f"{source.path}:1: no header that says what the module is"


def find_extra_init_code(source: SourceFile) -> Iterator[str]:
    match source.tree.body[bool(ast.get_docstring(source.tree)) :]:
        case [ast.Assign(targets=[ast.Name("__version__")], value=ast.Constant(str()))]:
            return
    yield f"{source.path}:1: holds more than a version"


def find_long_lines(source: SourceFile) -> Iterator[str]:
    for lineno, line in enumerate(source.lines, start=1):
        if len(line) > COLUMNS_MAX:
            yield f"{source.path}:{lineno}: {len(line)} columns"


def postponed_work(source: SourceFile) -> Iterator[str]:
    yield from _matching_lines(source, POSTPONED_MARKER_RE)


def find_unimplemented_code(source: SourceFile) -> Iterator[str]:
    yield from _matching_lines(source, re.compile(UNIMPLEMENTED_MARKER))


def find_build_paths(source: SourceFile) -> Iterator[str]:
    yield from _matching_lines(source, BUILD_PATH_RE)


def find_clock_reads(
    source: SourceFile, allowed_names: frozenset[str] = frozenset()
) -> Iterator[str]:
    """Names that read a clock, however imported; `allowed_names` as in ``time.monotonic``."""
    if not _CLOCK_WORD_RE.search(source.text):
        return
    imports_by_alias = _imported_names(source.tree)
    for node in ast.walk(source.tree):
        if isinstance(node, ast.ImportFrom) and node.module == "time":
            names = [f"time.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Attribute | ast.Name):
            names = [_qualified_name(node, imports_by_alias)]
        else:
            continue
        for name in names:
            if _reads_clock(name) and name not in allowed_names:
                yield f"{source.path}:{node.lineno}: {name}"


def find_test_module_imports(source: SourceFile) -> Iterator[str]:
    """Flag imports of test modules. Code that tests share belongs in a module without tests."""
    if not re.search(r"test_(?<!def test_)", source.text):  # Avoids parsing most files.
        return
    for node in ast.walk(source.tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            prefix = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
            for name in (prefix + alias.name for alias in node.names):
                if name.startswith("tests.") and ".test_" in name:
                    yield f"{source.path}:{node.lineno}: move {name} to a module without tests"


def _reads_clock(name: str) -> bool:
    module, _, attribute = name.rpartition(".")
    return name in CLOCK_READERS or (module == "time" and attribute not in NON_CLOCK_TIME_NAMES)


def _imported_names(tree: ast.Module) -> dict[str, str]:
    """Local name → what it stands for, over all imports of the file wherever they stand."""
    names_by_alias = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                module = alias.name if alias.asname else alias.name.partition(".")[0]
                names_by_alias[alias.asname or module] = module
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                names_by_alias[alias.asname or alias.name] = f"{node.module}.{alias.name}"
    return names_by_alias


def _qualified_name(node: ast.expr, imports_by_alias: dict[str, str]) -> str:
    match node:
        case ast.Name(name):
            return imports_by_alias.get(name, "")
        case ast.Attribute(value, attr):
            base = _qualified_name(value, imports_by_alias)
            return f"{base}.{attr}" if base else ""
        case ast.Call(func, [], []):
            base = _qualified_name(func, imports_by_alias)
            return f"{base}()" if base else ""
    return ""


def _matching_lines(source: SourceFile, pattern: re.Pattern[str]) -> Iterator[str]:
    for match in pattern.finditer(source.text):
        lineno = source.text.count("\n", 0, match.start()) + 1
        yield f"{source.path}:{lineno}: {match[0]}"
