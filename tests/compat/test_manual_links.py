"""The manual keeps the pages and anchors that any release's messages and deployment files name.

Operators copy the alert rules and dashboards, and point ``manual-url`` at the newest manual, so
these links outlive their release.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable
from functools import cache

import pytest

from tests.deploy.manual import page_anchors
from tests.repository import ROOT
from tests.system.upgrades.releases import COMMIT_BY_RELEASE

LINKING_PATHS = ("dnslb", "dnslbctl", "docs/deploy", ":!*.md")
"""The programs, alert rules, dashboards, charts and units, as Git pathspecs."""
LINK_PATTERN = r"docs/[A-Za-z0-9_/-]+\.md(#[a-z0-9_-]+)?"
RELEASES_WITH_FLAT_MANUAL = ("0.1.0", "0.2.0", "0.3.0")
"""These name pages that have since moved into directories. The index leads to each of them."""
DOCSTRING_LINKS_OF_FIRST_RELEASE = {
    "docs/decisions/pysyncobj-boxed.md",
    "docs/decisions/state-in-two-slots.md",
    "docs/health-protocol.md",
}
"""No user sees these."""
FIRST_RELEASE_WITH_ALERT_LINKS = "0.4.0"


def search_source(pattern: str, release: str | None, *paths: str) -> set[str]:
    """Return the matches in a release or, for None, in the working tree; there must be some."""
    git = ["git", "-c", "safe.directory=*", "-C", str(ROOT)]
    commit = COMMIT_BY_RELEASE[release] if release else "HEAD"
    lookup = subprocess.run([*git, "cat-file", "-e", commit], capture_output=True, check=False)
    if lookup.returncode:
        pytest.skip(f"commit {commit} not found: use a full Git clone")
    command = [*git, "grep", "-I", "-h", "--only-matching", "--extended-regexp", pattern]
    if release:
        command.append(commit)
    return set(subprocess.check_output([*command, "--", *paths], text=True).splitlines())


@cache
def anchors_of(page: str) -> set[str]:
    return page_anchors((ROOT / page).read_text())


def broken_links(links: Iterable[str]) -> list[str]:
    broken = []
    for link in sorted(links):
        page, _, anchor = link.partition("#")
        if not (ROOT / page).is_file() or (anchor and anchor not in anchors_of(page)):
            broken.append(link)
    return broken


def moved_pages() -> set[str]:
    """Return the former paths for which the index has a link."""
    return set(re.findall(r"\[(docs/[\w-]+\.md)\]\(", (ROOT / "docs/README.md").read_text()))


def test_missing_page_and_missing_anchor_are_found() -> None:
    missing = ["docs/concepts.md#gone", "docs/gone.md"]
    assert broken_links([*missing, "docs/concepts.md", "docs/concepts.md#glossary"]) == missing


@pytest.mark.slow
def test_links_of_the_working_tree_lead_to_the_manual() -> None:
    assert broken_links(search_source(LINK_PATTERN, None, *LINKING_PATHS)) == []


@pytest.mark.slow
@pytest.mark.parametrize("release", COMMIT_BY_RELEASE)
def test_links_of_a_release_lead_to_the_current_manual(release: str) -> None:
    links = search_source(LINK_PATTERN, release, *LINKING_PATHS)
    if release in RELEASES_WITH_FLAT_MANUAL:
        links -= moved_pages() | DOCSTRING_LINKS_OF_FIRST_RELEASE
    assert broken_links(links) == []


def releases_since(first: str) -> list[str]:
    releases = list(COMMIT_BY_RELEASE)
    return releases[releases.index(first) :]


@pytest.mark.slow
@pytest.mark.parametrize("release", releases_since(FIRST_RELEASE_WITH_ALERT_LINKS))
def test_every_alert_kind_of_a_release_keeps_its_anchor(release: str) -> None:
    """Notifications and alert rules build this link from the alert's kind."""
    entries = search_source(r'= Entry\("[a-z0-9-]+', release, "dnslb/api/alert_kinds.py")
    kinds = {entry.partition('"')[2] for entry in entries}
    assert broken_links(f"docs/reference/alerts.md#{kind}" for kind in kinds) == []
