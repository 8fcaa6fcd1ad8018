"""``dnslb check`` for an installation whose names are all discovered."""

import json

import pytest

from dnslb.cli.check import main
from dnslb.net.kubernetes import session
from tests.system.harness import ZONE

TABLE_NAME = 'discover."apps.example.org"'


@pytest.fixture
def run_check(tmp_path, capsys):
    def run_check(keys="", *flags, source=tmp_path / "names.json"):
        config_file = tmp_path / "dnslb.toml"
        config_file.write_text(
            f'election = "singleton"\nprovider = "file"\nfile-dir = "{tmp_path}"\nport = 0\n'
            f'state-dir = "{tmp_path}/state"\ncontrol-socket = "{tmp_path}/s.sock"\n'
            f'[{TABLE_NAME}]\nfrom = "{source}"\n{keys}'
        )
        main.run(["--config", str(config_file), "--json", *flags], {"SECRET": "hunter2"})
        return json.loads(capsys.readouterr().out)

    (tmp_path / "example.org.zone").write_text(ZONE)
    return run_check


@pytest.mark.parametrize(
    ("extra_toml", "is_secret"),
    [
        ('token = "env:SECRET"', True),
        ('user = "u"\npassword = "env:SECRET"', True),
        ('headers = { X-Key = "env:SECRET" }', True),
        ('headers = { X-Check = "dnslb" }', False),
    ],
)
def test_credentials_in_a_table_are_a_warning(run_check, extra_toml, is_secret):
    report = run_check(extra_toml, "--offline")
    assert report["ok"]
    assert ["its credentials reach every team" in warning for warning in report["warnings"]] == (
        [True] if is_secret else []
    )
    assert "hunter2" not in str(report)


def test_adopt_existing_beside_a_table_is_a_warning(run_check):
    (warning,) = run_check("", "--offline", "--adopt-existing")["warnings"]
    assert warning.startswith("adopt-existing lets any team that can declare a name overwrite")
    assert "below apps.example.org" in warning


@pytest.mark.parametrize("key", ["publish-before-healthy", "override-wildcard"])
def test_keys_for_new_names_are_switches(run_check, key):
    assert run_check(f"{key} = true", "--offline")["ok"]
    assert not run_check(f"{key} = 7", "--offline")["ok"]


def test_missing_zone_file_is_reported_for_the_table(run_check, tmp_path):
    (tmp_path / "example.org.zone").unlink()
    [warning] = run_check("", "--offline")["warnings"]
    assert warning.startswith(f"{TABLE_NAME}: there is no zone file for it")


def test_declared_name_that_named_would_reject_is_only_a_warning(run_check, tmp_path):
    target_group = {"targets": ["192.0.2.1:80"], "labels": {"name": "a_b.apps.example.org"}}
    (tmp_path / "names.json").write_text(json.dumps([target_group]))
    report = run_check()
    assert report["ok"]
    [warning] = report["warnings"]
    assert "a_b.apps.example.org" in warning


def test_kubernetes_source_requires_the_package(run_check, monkeypatch):
    monkeypatch.setattr(session, "is_kubernetes_installed", lambda: False)
    report = run_check(source="k8s://*/ingresses?check=tcp:80")
    assert [error["place"] for error in report["errors"]] == [TABLE_NAME]
    assert report["warnings"] == []


def test_invalid_source_of_a_cname_table_is_one_error(run_check):
    [error] = run_check('record = "CNAME"', source="k8s://nodes")["errors"]
    assert error["place"].endswith(f"{TABLE_NAME}.from")
