"""The ``[provider.NAME]`` tables. For shared zones, see `tables/test_split_horizon.py`."""

from pathlib import Path

import pytest

from dnslb.config.provider_sections import AutodnsConfig
from dnslb.daemon.reload import differences_needing_restart, provider_change_error
from dnslb.model.dns.records import Capabilities
from tests.config.loading import ConfigLoader

LBS_TOML = (
    '[lb]\n"www.example.org" = ["tcp://192.0.2.1:80"]\n"db.corp.example" = ["tcp://192.0.2.2:80"]\n'
)
INTERNAL_TABLE = '[provider.internal]\ntype = "file"\nfile-dir = "{0}"\nzones = ["corp.example"]\n'
PUBLIC_TABLE = (
    '[provider.public]\ntype = "autodns"\nautodns-username = "u"\n'
    'autodns-password = "env:AUTODNS_PASSWORD"\nverify-servers = "192.0.2.53"\n'
)
ENVIRON = {"AUTODNS_PASSWORD": "geheim"}


def test_each_provider_gets_its_own_settings_and_names(
    loader: ConfigLoader, tmp_path: Path
) -> None:
    toml = f'owner-id = "o"\n{LBS_TOML}{INTERNAL_TABLE.format(tmp_path)}{PUBLIC_TABLE}'
    config = loader.load(toml, environ=ENVIRON)
    assert config.provider_text == "internal (file), public (autodns)"
    internal_config, public_config = config.provider_configs
    assert (
        internal_config.file is not None,
        internal_config.bind,
        internal_config.verify.servers,
    ) == (
        True,
        None,
        (),
    )
    assert isinstance(public_config.section, AutodnsConfig)
    assert public_config.section.password.reveal() == "geheim"
    assert [str(server) for server in public_config.verify.servers] == ["192.0.2.53:53"]
    assert [lb.name for lb in internal_config.loadbalancers] == ["db.corp.example"]
    assert [lb.name for lb in public_config.loadbalancers] == ["www.example.org"]
    assert "geheim" in [secret.reveal() for secret in config.secrets]
    assert not any("provider" in warning for warning in config.warnings)
    settings = config.to_settings(
        tuple(
            provider_config.to_provider_settings(Capabilities())
            for provider_config in (internal_config, public_config)
        )
    )
    provider_by_dns_name = {
        dns_name: settings.provider_of(dns_name).name
        for dns_name in ("corp.example", "a.b.corp.example", "org")
    }
    assert provider_by_dns_name == {
        "corp.example": "internal",
        "a.b.corp.example": "internal",
        "org": "public",
    }


@pytest.mark.parametrize(
    ("toml", "message"),
    [
        ("provider = {}", "1: provider: expected at least one table, such as [provider.internal]"),
        ('[provider]\ntype = "file"', "2: provider.type: expected a table for each provider, such"),
        ('[provider."a b"]\ntype = "file"', '1: provider."a b": invalid provider name'),
        (
            "[provider.a]",
            "1: provider.a.type: required; set it to autodns, bind, cloudflare, exec, file, oct",
        ),
        (
            '[provider.a]\ntype = "fil"',
            "2: provider.a.type: expected autodns, bind, cloudflare, exec, file, octo",
        ),
        ('[provider.a]\ntype = "file"', "1: provider.a.file-dir: required with provider file"),
        (
            '[provider.a]\ntype = "file"\nfile-dir = "{0}/no"',
            "3: provider.a.file-dir: expected an existing directory, found",
        ),
        ('[provider.a]\ntype = "bind"', "1: provider.a.bind-key-file: required with provid"),
        (
            (
                'owner-id = "o"\n[provider.a]\ntype = "bind"\nbind-server = "::1"\n'
                'bind-key-file = "{0}/no"'
            ),
            "5: provider.a.bind-key-file: ",
        ),
        (
            f"{INTERNAL_TABLE}file-dri = 1",
            "5: provider.internal.file-dri: unknown provider key; di",
        ),
        (
            f"{INTERNAL_TABLE}port = 1",
            "5: provider.internal.port: this is a top-level key; move it above the first [t",
        ),
        (
            f"{LBS_TOML}{INTERNAL_TABLE}",
            '2: lb."www.example.org": is not in any provider\'s zones; add',
        ),
    ],
)
def test_error_is_reported_with_its_location(
    loader: ConfigLoader, tmp_path: Path, toml: str, message: str
) -> None:
    problems = loader.problems(toml.replace("{0}", str(tmp_path)))
    assert any(problem.startswith(f"dnslb.toml:{message}") for problem in problems), problems


def test_two_providers_with_the_same_destination_are_rejected(
    loader: ConfigLoader, tmp_path: Path
) -> None:
    toml = f'{INTERNAL_TABLE}[provider.b]\ntype = "file"\nfile-dir = "{{0}}"'.format(tmp_path)
    (problem,) = loader.problems(toml)
    assert problem == (
        "dnslb.toml:5: provider.b: writes to the same destination as provider "
        "internal; merge the two tables into one that lists the zones of both"
    )


def test_settings_without_effect_give_warnings(loader: ConfigLoader, tmp_path: Path) -> None:
    top_level_keys = 'verify-servers = "off"\nfile-shared = true\n'
    toml = f"{top_level_keys}{INTERNAL_TABLE.format(tmp_path)}bind-ownership = false\n"
    warnings = loader.warnings(toml, environ=ENVIRON)
    no_effect_text = "has no effect when [provider.NAME] tables are used; move it into one of them"
    assert f"dnslb.toml:1: verify-servers: {no_effect_text}" in warnings
    assert f"dnslb.toml:2: file-shared: {no_effect_text}" in warnings
    location = "dnslb.toml:7: provider.internal.bind-ownership"
    assert f'{location}: has no effect without type = "bind"' in warnings
    assert not any("AUTODNS_PASSWORD" in text for text in warnings)


def test_provider_flag_overrides_provider_tables(loader: ConfigLoader, tmp_path: Path) -> None:
    argv = ["-election=singleton", "-provider=file", f"-file-dir={tmp_path}"]
    config = loader.load(INTERNAL_TABLE.format(tmp_path), argv)
    assert (config.provider, config.providers) == ("file", ())
    assert any("replaces all [provider.NAME] tables" in text for text in config.warnings)


def test_reload_can_change_zones_and_reports_changes_that_need_a_restart(
    loader: ConfigLoader, tmp_path: Path
) -> None:
    toml = INTERNAL_TABLE.format(tmp_path)
    old_config = loader.load(toml)
    new_config = loader.load(toml.replace("corp.example", "lab.example") + "file-shared = true")
    (notice,) = differences_needing_restart(old_config, new_config).values()
    assert notice.startswith("provider.internal.file-shared has changed from off to on: ")
    assert provider_change_error(old_config, new_config) is None
    extended_config = loader.load(
        toml + toml.replace("internal", "b").replace(str(tmp_path), "/tmp")
    )
    assert provider_change_error(old_config, extended_config) is None
    assert provider_change_error(extended_config, old_config) is None
    other_config = loader.load(
        f'owner-id = "o"\n{PUBLIC_TABLE.replace("public", "internal")}', environ=ENVIRON
    )
    assert provider_change_error(old_config, other_config) == (
        "changing the providers from internal (file) to internal (autodns) requires a restart"
    )
