"""Every copy of the version equals its source, `dnslb.__version__`.

The wheel, the Debian package and the manual pages read the source when they are built. The files
here cannot, and `dnslbctl` may import only `dnslb.api`.
"""

from __future__ import annotations

import re

import pytest

from dnslb import __version__
from tests.tidy import ROOT

VERSION = r"(\d+\.\d+\.\d+)"
VERSION_LOCATIONS = {
    "dnslbctl/__init__.py": rf'__version__ = "{VERSION}"',
    "docs/deploy/helm/dnslb/Chart.yaml": rf"(?m)^(?:version|appVersion): {VERSION}",
    "docs/deploy/kubernetes/*/kustomization.yaml": rf"newTag: {VERSION}",
    "docs/**/*.md": rf"(?:/dnslb:|/dnslb_|venv /opt/dnslb-){VERSION}",
    "docs/guides/high-availability.md": rf" voter .* {VERSION} ",
    "docs/deploy/systemd/by-hand.md": rf"dnslb-{VERSION}",
}
"""For each glob of files, the pattern of the places that name the current release."""


@pytest.mark.parametrize("files", VERSION_LOCATIONS)
def test_copies_of_the_version_match_the_source(files: str) -> None:
    versions = [
        (path.relative_to(ROOT).as_posix(), version)
        for path in ROOT.glob(files)
        for version in re.findall(VERSION_LOCATIONS[files], path.read_text())
    ]
    assert versions
    assert [copy for copy in versions if copy[1] != __version__] == []


def test_changelog_starts_with_this_version_and_has_at_most_15_lines_per_release() -> None:
    _, *sections = (ROOT / "docs/CHANGELOG.md").read_text().split("\n## ")
    releases = dict(section.split("\n\n", 1) for section in sections)
    assert next(iter(releases)) == __version__
    assert [version for version, text in releases.items() if len(text.splitlines()) > 15] == []
