"""Every file, class and module that the manual or a docstring names exists."""

import builtins
import re
from collections import defaultdict
from functools import cache
from pathlib import Path
from typing import get_args

import pytest

from dnslb.discovery.events.report import EventReason
from tests.repository import ROOT

DOCUMENTS = sorted([ROOT / "README.md", *(ROOT / "docs").rglob("*.md")])
SOURCE_PATHS = sorted(
    path for package in ("dnslb", "dnslbctl") for path in (ROOT / package).rglob("*.py")
)
PYTHON_FILES = [*SOURCE_PATHS, *(ROOT / "tests").rglob("*.py"), *(ROOT / "docs").rglob("*.py")]
SUBPACKAGE_PATTERN = "|".join(
    path.name for path in (ROOT / "dnslb").iterdir() if path.is_dir() and path.name[0] != "_"
)
CODE_SPAN_PATTERN = re.compile(r"`([^`\n]+)`")
PATH = re.compile(rf"[\w/]*\w\.py|(?:dnslb|dnslbctl|{SUBPACKAGE_PATTERN})(?:/\w+)+")
CLASS_PATTERN = re.compile(r"(?P<name>(?:[A-Z][a-z0-9]+)+)(?:\.(?P<member>\w+))?")
MODULE_PATTERN = re.compile(r"dnslb(?:ctl)?(?:\.\w+)+")
EXTERNAL_NAMES = {
    *("Expires", "Healthy", "Port", "Time"),  # the Go programs' JSON
    *("ListHostedZones", "ListResourceRecordSets", "ChangeResourceRecordSets"),  # Route 53
    *("ListHealthChecks", "GetHostedZone", "Weight"),
    *("Age", "DataTable", "Host", "PySocks", "Ready", "ReadWritePaths", "YamlProvider"),
    *("dnslb/path", "Gslb"),  # a Kubernetes annotation, and k8gb's resource
}
"""Names that look like classes or paths, but belong to other software."""
ALERT_RULE_NAMES = set(
    re.findall(r"alert: (\w+)", (ROOT / "docs/deploy/prometheus/dnslb.rules.yml").read_text())
)
DEFINED_NAMES = ALERT_RULE_NAMES.union(get_args(EventReason))
"""Names that look like classes, and that dnslb defines in another way."""


@cache
def path_suffixes() -> set[str]:
    """Return each ending of the paths of Python files and directories."""
    files = [path.relative_to(ROOT) for path in PYTHON_FILES]
    split_paths = {path.parts for file in files for path in (file, *file.parents)}
    return {"/".join(parts[start:]) for parts in split_paths for start in range(len(parts))}


@cache
def class_sources() -> dict[str, str]:
    """Return the source text of the source's classes and type aliases, by name."""
    source_by_class = defaultdict(str)
    for path in SOURCE_PATHS:
        for match in re.finditer(
            r"(?m)^(?:class |type )?([A-Z]\w+)[(\[: ].*\n(?:[ )\]].*\n|\n)*", path.read_text()
        ):
            source_by_class[match[1]] += match[0]
    return source_by_class


def class_exists(name: str, member: str | None) -> bool:
    if name not in class_sources():
        return hasattr(builtins, name)
    return member is None or bool(
        re.search(rf"(def |self\.|\n    ){member}\b", class_sources()[name])
    )


def module_exists(dotted_name: str) -> bool:
    """Return whether ``dotted_name`` is a module, or a name that a module defines or imports."""
    parts = dotted_name.split(".")
    for end in range(len(parts), 0, -1):
        module_path = ROOT.joinpath(*parts[:end])
        for file in (module_path.with_suffix(".py"), module_path / "__init__.py"):
            if file.exists():
                text = file.read_text()
                return all(re.search(rf"\b{name}\b", text) for name in parts[end:])
    return False


def broken_references(text: str) -> list[str]:
    code_spans = CODE_SPAN_PATTERN.findall(text)
    missing_names = [
        span for span in code_spans if PATH.fullmatch(span) and span not in path_suffixes()
    ]
    class_matches = filter(None, map(CLASS_PATTERN.fullmatch, code_spans))
    missing_names += [
        match[0] for match in class_matches if not class_exists(match["name"], match["member"])
    ]
    return [span for span in missing_names if span not in EXTERNAL_NAMES | DEFINED_NAMES]


@pytest.mark.parametrize("page", DOCUMENTS, ids=lambda page: page.relative_to(ROOT).as_posix())
def test_files_and_classes_that_a_page_names_exist(page: Path):
    assert broken_references(page.read_text()) == []


def test_missing_file_class_and_method_are_found():
    text = "`decide/gone.py`, `decide/gone`, `GoneClass`, `Controller.gone`, `Controller.deadline`"
    assert broken_references(text) == CODE_SPAN_PATTERN.findall(text)[:-1]


def rule_numbers(document: str) -> list[str]:
    """Return the numbers in the table of rules of a document in ``docs/internals``."""
    return re.findall(r"(?m)^\| (\d\.\d+) \|", (ROOT / "docs/internals" / document).read_text())


def test_cited_rules_are_in_the_cited_document():
    sources = "\n".join(path.read_text() for path in PYTHON_FILES)
    numbers = r"(\d\.\d+(?:(?:,| to| and)\s+\d\.\d+)*)"
    citations = re.findall(rf"`(\w+\.md)`\s+{numbers}", sources)
    citations += [match[::-1] for match in re.findall(rf"{numbers} of\s+`(\w+\.md)`", sources)]
    assert len(citations) > 100
    assert [
        (document, number)
        for document, text in sorted(set(citations))
        for number in re.findall(r"\d\.\d+", text)
        if number not in rule_numbers(document)
    ] == []


def test_index_of_the_safety_rules_gives_the_document_of_each_rule():
    index = (ROOT / "docs/internals/safety.md").read_text()
    rows = re.findall(r"(?m)^\| \[.+\]\((\w+\.md)\) \|.+\| (\d\..+) \|$", index)
    assert len(rows) == 5
    for document, ranges in rows:
        listed = [
            f"{section}.{number}"
            for section, first, last in re.findall(r"(\d)\.(\d+)(?: to \d\.(\d+))?", ranges)
            for number in range(int(first), int(last or first) + 1)
        ]
        assert sorted(rule_numbers(document)) == sorted(listed)


def test_modules_that_the_source_names_exist():
    missing_modules = {
        f"{path.relative_to(ROOT)}: {span}"
        for path in SOURCE_PATHS
        for span in re.findall(r"(?<!`)`([^`\n]+)`(?!`)", path.read_text())
        if MODULE_PATTERN.fullmatch(span) and not module_exists(span)
    }
    assert missing_modules == set()
