"""Building a provider and its related objects from the provider's name."""

from collections.abc import Mapping
from pathlib import Path

from dnslb.daemon import factory
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

TSIG_KEY_TEXT = 'key "k" { algorithm hmac-sha256; secret "c2VjcmV0"; };'


def make_bundle(
    loader: ConfigLoader, toml: str, environ: Mapping[str, str] | None = None
) -> ProviderBundle:
    return factory.make_provider_bundle(loader.load(toml, environ=environ), Clock())


async def test_zone_files_keep_no_marker(loader: ConfigLoader, tmp_path: Path) -> None:
    bundle = make_bundle(loader, f'provider = "file"\nfile-dir = "{tmp_path}"')
    assert bundle.fence is None
    assert not bundle.provider.capabilities.shared
    await bundle.aclose()


async def test_a_dry_run_runs_no_reload_command(loader: ConfigLoader, tmp_path: Path) -> None:
    """Rule 3.7: it runs neither at startup nor on reload, even if something were written."""
    ran, zone_path = tmp_path / "ran", tmp_path / "zones" / "example.org.zone"
    zone_path.parent.mkdir()
    zone_path.write_text("@ 300 SOA ns1 hostmaster 7 3600 900 1w 300\n@ 300 NS ns1\n")
    config = loader.load(
        f'provider = "file"\nfile-dir = "{zone_path.parent}"\nfile-reload-command = "touch {ran}"',
        (*MINIMAL_ARGV, "-dry-run"),
    )
    bundle = factory.make_provider_bundle(config, Clock())
    bundle.reload(config)
    key = RRsetKey("www.example.org", "A")
    change = RRsetChange(key, None, RRset(key, 60, ("192.0.2.1",)), "a test", "health")
    prepared_write = await bundle.provider.prepare(
        Plan("example.org", (change,), 0), FencingToken("o", 1, 0, "n")
    )
    await prepared_write.send()
    await prepared_write.aclose()
    assert "192.0.2.1" in zone_path.read_text()
    assert not ran.exists()
    await bundle.aclose()


async def test_bind_is_fenced_by_default(loader: ConfigLoader, tmp_path: Path) -> None:
    path = tmp_path / "k"
    path.write_text(TSIG_KEY_TEXT)
    toml = (
        f'provider = "bind"\nowner-id = "o"\nbind-server = "127.0.0.1"\nbind-key-file = "{path}"\n'
    )
    bundle = make_bundle(loader, toml)
    assert bundle.fence is not None
    assert bundle.provider.capabilities.fenced
    await bundle.aclose()
    bundle = make_bundle(loader, f'{toml}bind-ownership = "off"')
    assert bundle.fence is None
    assert not bundle.provider.capabilities.fenced
    assert bundle.provider.capabilities.write_s_max > 0  # safety rule 2.4
    await bundle.aclose()


async def test_autodns_keeps_a_marker_and_is_not_fenced(loader: ConfigLoader) -> None:
    toml = 'provider = "autodns"\nowner-id = "o"\nautodns-username = "u"\nautodns-password = "p"'
    bundle = make_bundle(loader, toml)
    assert bundle.fence is not None
    assert not bundle.provider.capabilities.fenced
    assert bundle.provider.capabilities.calls_per_s == 2.5
    await bundle.aclose()


async def test_octodns_keeps_a_marker_by_default(loader: ConfigLoader) -> None:
    toml = (
        'provider = "octodns"\nowner-id = "o"\noctodns-class = "a.B"\n'
        '[octodns]\ntoken = "env:TOKEN"\ndnslb-zones = ["example.org"]\n'
    )
    bundle = make_bundle(loader, toml, {"TOKEN": "geheim"})
    assert bundle.fence is not None
    assert not bundle.provider.capabilities.fenced
    assert bundle.provider.capabilities.write_s_max > 0
    assert await bundle.provider.find_zone("www.example.org") == "example.org"
    await bundle.aclose()
    bundle = make_bundle(loader, f"{toml}dnslb-ownership = false", {"TOKEN": "geheim"})
    assert bundle.fence is None
    await bundle.aclose()
