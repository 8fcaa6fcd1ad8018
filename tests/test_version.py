"""Every copy of the version equals its source, `dnslb.__version__`.

The wheel, the Debian package and the manual pages read the source when they are built. The files
here cannot, and `dnslbctl` may import only `dnslb.api`.
"""

import re

import pytest

from dnslb import __version__
from tests.repository import ROOT

VERSION_PATTERN = r"(\d+\.\d+\.\d+)"
DATE_PATTERN = r"\d{4}-\d\d-\d\d"
PATTERN_BY_GLOB = {
    "dnslbctl/__init__.py": rf'__version__ = "{VERSION_PATTERN}"',
    "docs/deploy/helm/dnslb/Chart.yaml": rf"(?m)^(?:version|appVersion): {VERSION_PATTERN}",
    "docs/deploy/kubernetes/*/kustomization.yaml": rf"newTag: {VERSION_PATTERN}",
    "docs/deploy/helm/web-sidecar.yaml": rf"/dnslb:{VERSION_PATTERN}",
    "docs/**/*.md": rf"(?:/dnslb:|/dnslb_|venv /opt/dnslb-){VERSION_PATTERN}",
    "docs/guides/high-availability.md": rf" voter .* {VERSION_PATTERN} ",
    "docs/console/all.svg": rf"version&#160;{VERSION_PATTERN}",
    "docs/deploy/systemd/by-hand.md": rf"dnslb-{VERSION_PATTERN}",
}
"""For each glob of files, the pattern of the places that name the current release."""


@pytest.mark.parametrize("file_glob", PATTERN_BY_GLOB)
def test_copies_of_the_version_match_the_source(file_glob: str) -> None:
    versions = [
        (path.relative_to(ROOT).as_posix(), version)
        for path in ROOT.glob(file_glob)
        for version in re.findall(PATTERN_BY_GLOB[file_glob], path.read_text())
    ]
    assert versions
    assert [occurrence for occurrence in versions if occurrence[1] != __version__] == []


def test_changelog_starts_with_this_version_and_has_at_most_15_lines_per_release() -> None:
    _, *sections = (ROOT / "docs/CHANGELOG.md").read_text().split("\n## ")
    notes_by_version = dict(section.split("\n\n", 1) for section in sections)
    newest, *earlier = notes_by_version
    assert re.fullmatch(rf"{re.escape(__version__)} \((unreleased|{DATE_PATTERN})\)", newest)
    for heading in earlier:
        assert re.fullmatch(rf"{VERSION_PATTERN} \({DATE_PATTERN}\)", heading)
    assert [
        version for version, text in notes_by_version.items() if len(text.splitlines()) > 15
    ] == []
