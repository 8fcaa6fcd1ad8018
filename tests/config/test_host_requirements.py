"""The programs, files and packages that a configuration needs on its host."""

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
        ("/usr/bin/env python3 /srv/notify.py", ["python3", "/srv/notify.py"]),
        ("/usr/bin/env PATH=/srv/bin python3 /srv/notify.py", ["/srv/notify.py"]),
        ("/usr/bin/env -C /srv KEY=/hunter2 /srv/notify /var/log/new", ["/srv/notify"]),
        ("/usr/bin/timeout -s KILL 9 nice /bin/sh /srv/notify", ["nice", "/bin/sh", "/srv/notify"]),
        ("/usr/bin/nice tee /var/log/new", ["tee"]),
        ("/usr/bin/env -S 'tee /var/log/new'", []),
        ("/usr/bin/curl -K /etc/dnslb/curl.conf -o /var/log/new", ["/etc/dnslb/curl.conf"]),
        ("/usr/bin/mariadb --defaults-file=/etc/dnslb/my.cnf", ["/etc/dnslb/my.cnf"]),
        ("/usr/bin/psql 'passfile=/etc/dnslb/pgpass user=dnslb'", ["/etc/dnslb/pgpass"]),
        ("/usr/bin/cat /etc/dnslb/{zone}.key /srv/etc/dnslb/key /etc/dnslb/a*", []),
        ("/usr/bin/ssh ns1 rndc -k /etc/bind/rndc.key reload", []),
    ],
)
def test_command_needs_what_it_runs_and_its_files_in_our_directory(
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
