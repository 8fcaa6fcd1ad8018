"""A test sees neither the machine's settings nor its processes."""

import subprocess

import pytest

from tests.inner_pytest import run_inner_pytest

pytestmark = pytest.mark.slow

TESTS = """
import os, subprocess, time, urllib.request
from pathlib import Path
from dnslb.cli.init.name_servers.local_servers import discover_local_servers
from dnslb.cli.init.probes.proxied_paths import read_local_proxy

def test_settings():
    assert urllib.request.getproxies() == {}
    assert not {"DNSLB_SOCKET", "OWNER_ID", "AWS_PROFILE", "LANG"} & os.environ.keys()
    assert time.localtime(0).tm_hour == 0
    assert os.umask(0o022) == 0o022
    assert not (Path.home() / "other.conf").exists()

def test_processes():
    assert not discover_local_servers().zones
    assert not read_local_proxy("example.org").routes
    command = ["nginx: master -c " + os.path.abspath("own.conf") + " "]
    with subprocess.Popen(command, executable="sh", stdin=subprocess.PIPE):
        assert list(read_local_proxy("example.org").routes) == ["/own/"]
"""
MACHINE_SETTINGS = {
    "https_proxy": "http://127.0.0.1:9",
    "ALL_PROXY": "http://127.0.0.1:9",
    "DNSLB_SOCKET": "/run/other.sock",
    "OWNER_ID": "other",
    "AWS_PROFILE": "other",
    "LANG": "tr_TR.ISO-8859-9",
    "TZ": "JST-9",
}


def test_settings_and_web_servers_of_the_machine_are_hidden(tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    for name in ("own", "other"):
        route = f"location /{name}/ {{ proxy_pass http://127.0.0.1:9; }}"
        (tmp_path / f"{name}.conf").write_text(f"http {{ server {{ {route} }} }}")
    command = [f"nginx: master -c {tmp_path}/other.conf "]
    with subprocess.Popen(command, executable="sh", stdin=subprocess.PIPE):
        result = run_inner_pytest(
            tmp_path, "-p", "tests.isolation", umask=0o077, HOME=str(tmp_path), **MACHINE_SETTINGS
        )
    assert " 2 passed in " in result.stdout, result.stdout + result.stderr
