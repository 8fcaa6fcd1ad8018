"""The recipes in docs/guides/recipes.md are valid.

The commands in the recipes produce files that dnslb can read.
"""

import os
import re
import subprocess

import pytest

from dnslb.discovery.file_sd.targets import read_targets
from tests.config.loading import ConfigLoader
from tests.repository import ROOT

RECIPES_PAGE_TEXT = (ROOT / "docs/guides/recipes.md").read_text()
RECIPES = re.findall(r"```toml\n(.*?)```", RECIPES_PAGE_TEXT, re.DOTALL)
HOST_DEPENDENT_WARNINGS = (
    "no provider is configured",
    "grpc_health_probe",
    "/usr/bin/",
    "/usr/lib/nagios/",
    "is world-readable",
)
"""Warnings about what the page does not show, or what is not installed here."""


def test_there_are_recipes() -> None:
    assert len(RECIPES) >= 10


@pytest.mark.parametrize("recipe", RECIPES, ids=map(str, range(len(RECIPES))))
def test_each_recipe_loads_without_warnings(loader: ConfigLoader, recipe: str) -> None:
    (loader.directory / "intern-password").write_text("s3cret\n")
    warnings = loader.warnings(recipe.replace("/etc/dnslb", str(loader.directory)))
    assert [w for w in warnings if not any(text in w for text in HOST_DEPENDENT_WARNINGS)] == []


def test_docker_recipe_writes_a_valid_target_file(loader: ConfigLoader) -> None:
    """Two containers; the second one has two networks."""
    fake_docker = loader.directory / "docker"
    fake_docker.write_text(
        "#!/bin/sh\n"
        'if [ "$1" = ps ]; then echo a; echo b; exit; fi\n'
        "printf '%s\\n' '{\"targets\": [\"http://192.0.2.1/\"]}' ''\n"
        "printf '%s\\n' '{\"targets\": [\"http://192.0.2.2/\"]}'"
        " '{\"targets\": [\"http://192.0.2.3/\"]}' ''\n"
    )
    fake_docker.chmod(0o755)
    (script,) = (
        text
        for text in re.findall(r"```sh\n(.*?)```", RECIPES_PAGE_TEXT, re.DOTALL)
        if "docker" in text
    )
    path = f"{loader.directory}:{os.environ['PATH']}"
    script = script.replace("/etc/dnslb", str(loader.directory))
    subprocess.run(["sh", "-c", script], env={"PATH": path}, check=True)
    targets = read_targets(str(loader.directory / "web.json"))
    assert [listed_target.target.host for listed_target in targets] == [
        "192.0.2.1",
        "192.0.2.2",
        "192.0.2.3",
    ]
