"""The programs, files and packages that a configuration needs on its host."""

from __future__ import annotations

import importlib.util
from pathlib import Path

import pytest

from dnslb.config.host_requirements import Requirement, host_requirements
from dnslb.config.load import load_config

LB_TABLE = '[lb]\n"www.example.org" = ["192.0.2.1"]\n'


def requirements_of(directory: Path, text: str) -> list[Requirement]:
    path = directory / "dnslb.toml"
    path.write_text(f'election = "singleton"\n{text}')
    return host_requirements(load_config([f"--config={path}"], {}))


@pytest.mark.parametrize(
    ("command", "scripts"),
    [
        ("/usr/bin/python3 /etc/dnslb/notify.py /var/log/new", ["/etc/dnslb/notify.py"]),
        ("/usr/bin/python3 -u -I /etc/dnslb/notify.py hunter2", ["/etc/dnslb/notify.py"]),
        ("/bin/sh -ec /etc/dnslb/notify", ["/etc/dnslb/notify"]),
        ("/bin/sh -c '/usr/bin/curl --user hunter2'", []),
        ("/usr/bin/python3 -m notifier /var/log/new", []),
        ("/usr/bin/python3 -u", []),
        ("/usr/bin/tee /var/log/new", []),
    ],
)
def test_interpreter_needs_its_script_but_no_other_argument(
    tmp_path: Path, command: str, scripts: list[str]
) -> None:
    requirements = requirements_of(tmp_path, f'{LB_TABLE}[notify]\ncommand = "{command}"\n')
    assert [requirement.name for requirement in requirements] == [
        command.split(maxsplit=1)[0],
        *scripts,
    ]


@pytest.mark.parametrize(
    "table",
    [
        '[lb."www.example.org"]\nendpoints-from = "k8s://shop/services/front?check=tcp:80"\n',
        '[discover."apps.example.org"]\nfrom = "k8s://shop/ingresses?check=tcp:80"\n',
    ],
)
def test_kubernetes_source_needs_the_package_that_debian_ships_separately(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, table: str
) -> None:
    [requirement] = requirements_of(tmp_path, table)
    assert requirement.unmet_reason() is None
    monkeypatch.setattr(importlib.util, "find_spec", lambda name: None)
    assert requirement.unmet_reason() == (
        "the Python package kubernetes (Debian: dnslb-kubernetes) is not installed"
    )


def test_route53_needs_botocore(tmp_path: Path) -> None:
    [requirement] = requirements_of(tmp_path, f'provider = "route53"\nowner-id = "a"\n{LB_TABLE}')
    assert str(requirement) == "the Python package botocore, to update DNS"
