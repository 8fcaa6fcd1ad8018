"""The sample configuration is valid, also with each of its commented alternatives enabled."""

import re
import tomllib
from pathlib import Path

import pytest
import trustme

from dnslb.cli.main import run
from dnslb.config.config import Config
from tests.config.loading import ConfigLoader
from tests.repository import ROOT

SAMPLE = (ROOT / "dnslb/config/sample.toml").read_text()
DISABLED_PROVIDER = r"^#provider = .*\n(?:#\S.*\n)*"
DISABLED_LINE = r"^ *#\S.*\n"
ALTERNATIVES = re.findall(f"(?m){DISABLED_PROVIDER}|{DISABLED_LINE}", SAMPLE)
ENABLED_PROVIDER_RE = re.compile(r"(?m)^provider = .*\n(?:\w.*\n)*")
TSIG_KEY = 'key "dnslb" { algorithm hmac-sha256; secret "c2VjcmV0c2VjcmV0c2VjcmV0"; };\n'


def with_enabled(alternative: str) -> str:
    text = ENABLED_PROVIDER_RE.sub("", SAMPLE) if alternative.startswith("#provider") else SAMPLE
    return text.replace(alternative, re.sub(r"(?m)^( *)#", r"\1", alternative))


def load_on_prepared_host(loader: ConfigLoader, text: str) -> Config:
    """Load the text, with the files and the variable that it names."""
    root = loader.directory
    for directory in ("bind", "dnslb/secrets", "nsd/zones"):
        (root / directory).mkdir(parents=True)
    files = {
        root / "bind/dnslb.key": TSIG_KEY,
        root / "dnslb/secrets/powerdns-key": "not-a-real-key",
        root / "dnslb/internal-ca.pem": trustme.CA().cert_pem.bytes().decode(),
        loader.file: "",
    }
    for path, content in files.items():
        path.write_text(content)
        path.chmod(0o600)
    environ = {"CLOUDFLARE_API_TOKEN": "not-a-real-token"}
    return loader.load(text.replace("/etc/", f"{root}/"), ["-instance-id=one"], environ)


def test_sample_is_short() -> None:
    lines = SAMPLE.splitlines()
    assert len(lines) <= 76
    assert max(map(len, lines)) <= 100


@pytest.mark.slow
def test_sample_loads_without_warnings(loader: ConfigLoader) -> None:
    config = load_on_prepared_host(loader, SAMPLE)
    assert (len(config.loadbalancers), config.warnings) == (7, ())


def test_sample_shows_status_codes_required_https_and_a_cname() -> None:
    tables = tomllib.loads(SAMPLE)["lb"]
    assert "expect" in tables["api.example.org"]
    assert tables["api.example.org"]["endpoints"][0].startswith("https://")
    assert tables["cdn.example.org"]["record"] == "CNAME"


def test_every_alternative_is_found() -> None:
    assert len(ALTERNATIVES) == 11


@pytest.mark.slow
@pytest.mark.parametrize("alternative", ALTERNATIVES, ids=map(str, range(len(ALTERNATIVES))))
def test_alternative_loads_without_warnings(loader: ConfigLoader, alternative: str) -> None:
    text = with_enabled(alternative)
    assert tomllib.loads(text) != tomllib.loads(SAMPLE)
    assert load_on_prepared_host(loader, text).warnings == ()


def test_command_prints_the_sample_in_any_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["config", "sample"]) == 0
    assert capsys.readouterr() == (SAMPLE, "")
