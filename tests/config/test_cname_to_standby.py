"""The warning about a CNAME whose target is a load balancer with a standby."""

import pytest

from tests.config.loading import ConfigLoader

LAST_RESORT = ', { monitor = "https://sorry.example.net/", priority = 1 }'
CONFIG = f"""
[lb."pool.example.org"]
ttl = 120
endpoints = ["tcp://192.0.2.1:443", {{ monitor = "tcp://192.0.2.2:443", priority = 2 }}]

[lb."www.example.org"]
record = "CNAME"
endpoints = ["https://pool.example.org/"{LAST_RESORT}]
"""


def cname_warnings(loader: ConfigLoader, toml: str) -> list[str]:
    return [warning for warning in loader.load(toml).warnings if "is a CNAME to" in warning]


@pytest.mark.parametrize("label", ["pool", "*"])
def test_advised_down_after_outlasts_the_ttl_and_ends_the_warning(loader: ConfigLoader, label: str):
    toml = CONFIG.replace('lb."pool', f'lb."{label}')
    (warning,) = cname_warnings(loader, toml)
    assert f"www.example.org is a CNAME to {label}.example.org, which has a standby" in warning
    assert 'down-after = "150s"' in warning
    assert cname_warnings(loader, toml + 'down-after = "150s"') == []


def test_single_target_needs_only_a_plain_record(loader: ConfigLoader):
    (warning,) = cname_warnings(loader, CONFIG.replace(LAST_RESORT, ""))
    assert warning.endswith("replace the load balancer www.example.org with a plain CNAME record")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("priority = 2", "priority = 0"),
        ("https://pool.example.org/", "https://other.example.org/"),
        (
            '"https://pool.example.org/"',
            '{ monitor = "https://192.0.2.9/", target = "pool.example.org" }',
        ),
    ],
)
def test_check_that_no_standby_affects_gets_no_warning(loader: ConfigLoader, old: str, new: str):
    assert cname_warnings(loader, CONFIG.replace(old, new)) == []


def test_names_after_the_tenth_are_only_counted(loader: ConfigLoader):
    keys = 'record = "CNAME"\nendpoints = ["https://pool.example.org/"]\n'
    tables = "".join(f'[lb."n{n}.example.org"]\n{keys}' for n in range(299))
    warnings = loader.warnings(CONFIG + tables)
    assert sum("is a CNAME to" in warning for warning in warnings) == 10
    assert warnings[-1].startswith("290 more warnings about CNAMEs to a name with a standby; ")
