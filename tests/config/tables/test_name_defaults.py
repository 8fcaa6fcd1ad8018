"""The keys at the top of the file that are defaults for all names."""

from pathlib import Path

import pytest
import trustme

from dnslb.config.load import load_config
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

WEBSITE = '[lb."www.example.org"]\nendpoints = ["192.0.2.1", "2001:db8::1"]\n'
HTTPS = '[lb."api.example.org"]\nendpoints = ["https://192.0.2.1/", "tls://192.0.2.2:993"]\n'
MAIL = '[lb."mail.example.org"]\nendpoints = ["smtp://192.0.2.1"]\n'
CNAME = '[lb."cdn.example.org"]\nrecord = "CNAME"\nendpoints = ["https://a.cdn.example/"]\n'
DISCOVER = '[discover."apps.example.org"]\nfrom = "/etc/dnslb/names.json"\n'
TABLES = (WEBSITE, HTTPS, MAIL, CNAME, DISCOVER)


@pytest.fixture(autouse=True)
def ca_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("ca.pem", "other.pem"):
        trustme.CA().cert_pem.write_to_path(name)


@pytest.mark.parametrize(
    ("line", "applicable_tables"),
    [
        ('ca = "ca.pem"', (WEBSITE, HTTPS, CNAME, DISCOVER)),
        ('path = "/health"', (WEBSITE,)),
        ('down-after = "10s"', TABLES),
        ("up-after = 3", TABLES),
        ('failback = "manual"', TABLES),
    ],
)
def test_default_equals_the_key_in_each_name_that_it_applies_to(
    loader: ConfigLoader, line: str, applicable_tables: tuple[str, ...]
) -> None:
    short = loader.load(f"{line}\n{''.join(TABLES)}")
    long = loader.load("".join(f"{t}{line}\n" if t in applicable_tables else t for t in TABLES))
    assert short.lbs_and_templates == long.lbs_and_templates
    assert (short.digest, short.warnings) == (long.digest, long.warnings)
    assert short.lbs_and_templates != loader.load("".join(TABLES)).lbs_and_templates


@pytest.mark.parametrize(
    ("default", "own", "equivalent"),
    [
        ('ca = "ca.pem"', 'ca = "other.pem"', 'ca = "other.pem"'),
        ('ca = "ca.pem"', 'ca = ""', ""),
        ('ca = ""', "", ""),
        ('path = "/health"', 'path = "/"', 'path = "/"'),
        ("down-after = 10", "down-after = 0", ""),
        ("up-after = 10", "up-after = 0", "up-after = 0"),
        ('failback = "manual"', 'failback = "auto"', ""),
    ],
)
def test_own_value_wins(loader: ConfigLoader, default: str, own: str, equivalent: str) -> None:
    expected = loader.load(WEBSITE + equivalent).loadbalancers
    assert loader.load(f"{default}\n{WEBSITE}{own}").loadbalancers == expected


@pytest.mark.parametrize("key", ["ca", "path", "down-after", "up-after", "failback"])
def test_default_is_neither_a_variable_nor_a_flag(loader: ConfigLoader, key: str) -> None:
    environ = {key.upper().replace("-", "_"): "5"}
    assert loader.load(WEBSITE, environ=environ).digest == loader.load(WEBSITE).digest
    assert f"-{key}" in loader.problems(WEBSITE, (*MINIMAL_ARGV, f"--{key}=5"))[0]


def test_server_may_be_called_like_a_default(loader: ConfigLoader) -> None:
    config = loader.load('[servers.pki]\nca = ["192.0.2.1"]\npath = ["192.0.2.2"]\n' + WEBSITE)
    assert config.server_by_address == {"192.0.2.1": "ca", "192.0.2.2": "path"}


@pytest.mark.parametrize(
    "line", ['ca = "missing.pem"', "ca = 1", 'path = "health"', "up-after = -1", 'failback = "no"']
)
def test_invalid_default_is_one_error_at_its_line(loader: ConfigLoader, line: str) -> None:
    (problem,) = loader.problems(f"{line}\n{''.join(TABLES)}")
    assert problem.startswith(f"dnslb.toml:1: {line.split(maxsplit=1)[0]}: ")


def test_unreadable_ca_at_startup_freezes_only_the_names_that_need_it(loader: ConfigLoader) -> None:
    loader.file.write_text(f'ca = "missing.pem"\n{WEBSITE}{MAIL}{CNAME}{HTTPS}ca = ""\n')
    config = load_config([*MINIMAL_ARGV, "-cfg", str(loader.file)], {}, is_startup=True)
    frozen_names = [lb.name for lb in config.loadbalancers if lb.fault]
    assert frozen_names == ["www.example.org", "cdn.example.org"]
    (error,) = config.lb_errors
    assert "dnslb.toml:1: ca: cannot read 'missing.pem'" in error


@pytest.mark.parametrize("key", ["interval", "timeout"])
def test_timing_of_checks_belongs_to_a_name(loader: ConfigLoader, key: str) -> None:
    (problem,) = loader.problems(f"{key} = 5\n{WEBSITE}")
    assert problem == (
        f"dnslb.toml:1: {key}: has no default for all names, because no value suits every check; "
        'it belongs to a name, in its table [lb."NAME"]'
    )
