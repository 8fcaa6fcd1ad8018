"""Everything that the documentation names exists: links, keys, tests, scenarios and metrics.

These tests do not check that the documentation is correct.
"""

import re
import tomllib
from pathlib import Path

import pytest

from dnslb.config.config import FLAGS_BY_TOML_KEY, TABLES
from dnslb.config.syntax.includes import INCLUDE_KEY
from dnslb.config.tables.table_keys import DEFAULT_KEYS
from tests.deploy.manual import page_anchors
from tests.repository import ROOT

DOCUMENTS = sorted([ROOT / "README.md", *(ROOT / "docs").rglob("*.md")])
TESTS = {path: path.read_text() for path in (ROOT / "tests").rglob("test_*.py")}
LINK_PATTERN = re.compile(r"\]\(([^)#:\s]+)(?:#[^)]*)?\)")
CODE_SPAN_PATTERN = re.compile(r"`([^`\n]+)`")
METRIC_PATTERN = re.compile(r"(?:dnslb|etcdcontroller|dnscontroller)_[a-z_]*[a-z]")


def relative_path(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


@pytest.mark.parametrize("document", DOCUMENTS, ids=relative_path)
def test_link_targets_exist(document: Path) -> None:
    links = LINK_PATTERN.findall(document.read_text())
    assert [link for link in links if not (document.parent / link).exists()] == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=relative_path)
def test_links_lead_to_headings_that_exist(document: Path) -> None:
    broken_links = []
    for path, anchor in re.findall(r"\]\(([^)#:\s]*)#([^)\s]+)\)", document.read_text()):
        page = document.parent / path if path else document
        if page.suffix == ".md" and anchor not in page_anchors(page.read_text()):
            broken_links.append(f"{path}#{anchor}")
    assert broken_links == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=relative_path)
def test_referenced_paths_tests_and_metrics_exist(document: Path) -> None:
    metrics_page = (ROOT / "docs/reference/metrics.md").read_text()
    code_spans = CODE_SPAN_PATTERN.findall(document.read_text())
    paths = [span for span in code_spans if re.fullmatch(r"tests/[\w/.*]+", span)]
    tests = [span for span in code_spans if re.fullmatch(r"test_\w+(\.py)?", span)]
    metrics = [span for span in code_spans if METRIC_PATTERN.fullmatch(span)]
    missing_names = [path for path in paths if not any(ROOT.glob(path.rstrip("/")))]
    missing_names += [test for test in tests if not is_existing_test(test)]
    missing_names += [metric for metric in metrics if f"`{metric}`" not in metrics_page]
    assert missing_names == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=relative_path)
def test_examples_have_keys_that_exist(document: Path) -> None:
    for example in re.findall(r"(?ms)^ *```toml\n(.*?)^ *```$", document.read_text()):
        keys = tomllib.loads(example).keys()
        assert keys - {*FLAGS_BY_TOML_KEY, *TABLES, *DEFAULT_KEYS, INCLUDE_KEY} == set()


def is_existing_test(name: str) -> bool:
    if name.endswith(".py"):
        return any(path.name == name for path in TESTS)
    return any(f"def {name}(" in text for text in TESTS.values())


def test_every_scenario_named_in_the_failure_modes_exists() -> None:
    text = (ROOT / "docs/internals/testing.md").read_text()
    name_lists = re.findall(r"scenarios? ((?:`[a-z-]+\*?`(?:, )?)+)", text)
    names = [
        scenario for name_list in name_lists for scenario in CODE_SPAN_PATTERN.findall(name_list)
    ]
    assert len(names) > 10
    scenario_dir = ROOT / "tests/scenarios"
    assert [name for name in names if not any(scenario_dir.glob(f"{name}.txt"))] == []


def test_the_readme_the_index_or_the_architecture_links_to_every_page() -> None:
    readme, index = ROOT / "README.md", ROOT / "docs/README.md"
    linked_pages = {
        (page.parent / link).resolve()
        for page in (readme, index, ROOT / "docs/internals/architecture.md")
        for link in LINK_PATTERN.findall(page.read_text())
    }
    assert [
        relative_path(page) for page in DOCUMENTS if page.resolve() not in linked_pages | {readme}
    ] == []


def test_no_user_page_links_to_the_internals() -> None:
    internals = ROOT / "docs/internals"
    # The index lists every page, and contributors need the internals.
    exempt_pages = {"docs/README.md", "docs/CONTRIBUTING.md"}
    links = [
        f"{relative_path(page)}: {link}"
        for page in DOCUMENTS
        if not page.is_relative_to(internals) and relative_path(page) not in exempt_pages
        for link in LINK_PATTERN.findall(page.read_text())
        if (page.parent / link).resolve().is_relative_to(internals)
    ]
    assert links == []


def test_http_urls_in_examples_send_a_host_name() -> None:
    """Without one, a web server answers the check with its default website."""
    examples = [(ROOT / "dnslb/config/sample.toml").read_text()]
    for document in DOCUMENTS:
        examples += re.findall(r"(?ms)^ *```toml\n(.*?)^ *```$", document.read_text())
    lbs = [lb for text in examples for lb in tomllib.loads(text).get("lb", {}).values()]
    tables = [lb if isinstance(lb, dict) else {"endpoints": lb} for lb in lbs]
    http_tables = [table for table in tables if re.search("https?://", str(table.get("endpoints")))]
    assert len(http_tables) > 10
    # The check of a CNAME target sends the name by itself, and so does a URL with a path.
    named_url = re.compile(r"https?://[\w.:{}-]+/")
    unnamed = [
        t for t in http_tables if re.search("https?://", named_url.sub("", str(t["endpoints"])))
    ]
    assert [t for t in unnamed if "host-header" not in t and t.get("record") != "CNAME"] == []
