"""Which configuration changes need a restart, and which take effect on reload."""

from pathlib import Path

import pytest

from dnslb.config.config import FLAGS
from dnslb.daemon.reload import differences_needing_restart, leader_with_other_config
from dnslb.model.election.cluster import ClusterView, MemberView
from tests.config.loading import MINIMAL_ARGV, ConfigLoader


def test_unchanged_configuration_needs_no_restart(loader: ConfigLoader) -> None:
    assert differences_needing_restart(loader.load("port = 1"), loader.load("port = 1")) == {}


@pytest.mark.parametrize(
    "toml",
    [
        '[lb]\n"x.example" = ["tcp://192.0.2.1:1"]',
        'agents = ["a", "b", "c"]',
        '[guard]\nwindow = 5\nmax-withdraw-total = "10%"',
        "report-max-age = 20",
        'drift = "hold"\nadopt-existing = true',
        "zone-sync-interval-upload = 5\nzone-sync-interval-download = 5",
        "debug = true",
        "port = 3649",
    ],
)
def test_reloadable_changes_need_no_restart(loader: ConfigLoader, toml: str) -> None:
    assert differences_needing_restart(loader.load(""), loader.load(toml)) == {}


def test_non_reloadable_changes_are_listed_as_needing_restart(
    loader: ConfigLoader, tmp_path: Path
) -> None:
    old_config = loader.load("port = 1\ndry-run = true\n")
    new_config = loader.load(
        f'port = 2\nlisten = "::1"\nprovider = "file"\nfile-dir = "{tmp_path}"\n'
        'verify-servers = "off"\nverify-timeout = "2m"'
    )
    assert tuple(differences_needing_restart(old_config, new_config).values()) == (
        "provider has changed from nothing to 'file': this takes effect after a restart",
        "listen has changed from '127.0.0.1' to '::1': this takes effect after a restart",
        "port has changed from 1 to 2: this takes effect after a restart",
        "verify-servers has changed from nothing to off: this takes effect after a restart",
        "verify-timeout has changed from 60.0 to 120.0: this takes effect after a restart",
        "dry-run has changed from on to off: this takes effect after a restart",
        f"file-dir has changed from nothing to '{tmp_path}': this takes effect after a restart",
    )


def test_restart_notice_shows_a_port_for_a_server_but_not_a_keyword(loader: ConfigLoader) -> None:
    old_config = loader.load('verify-servers = "192.0.2.1"')
    new_config = loader.load('verify-servers = "authoritative"')
    (notice,) = differences_needing_restart(old_config, new_config).values()
    assert "from 192.0.2.1:53 to authoritative: this" in notice


def test_restart_notices_do_not_show_secret_values(loader: ConfigLoader) -> None:
    def make_toml(secret: str) -> str:
        return (
            f'provider = "octodns"\nowner-id = "o"\noctodns-class = "a.B"\n'
            f'etcd-user = "u"\netcd-password = "{secret}"\n[octodns]\ntoken = "{secret}"'
        )

    notices_by_setting = differences_needing_restart(
        loader.load(make_toml("geheim1")), loader.load(make_toml("geheim2"))
    )
    assert notices_by_setting == {
        "-etcd-password": "etcd-password has changed: this takes effect after a restart",
        "[octodns]": "[octodns] has changed: this takes effect after a restart",
    }


def test_only_the_expected_flags_are_reloadable() -> None:
    reloadable_flags = {flag.name for flag in FLAGS if flag.live}
    assert reloadable_flags == {
        *("lb", "agent", "anchor", "report-max-age", "adopt-existing", "drift", "debug"),
        *("zone-sync-interval-upload", "zone-sync-interval-download", "autodns-password"),
        *("bind-server", "bind-key-file", "file-reload-command", "warn-below", "powerdns-key"),
        "cloudflare-token",
    }


def test_different_file_path_alone_needs_no_restart(loader: ConfigLoader, tmp_path: Path) -> None:
    (tmp_path / "other.toml").write_text("")
    other_config = loader.load(argv=[*MINIMAL_ARGV, f"-cfg={tmp_path}/other.toml"])
    assert differences_needing_restart(loader.load(""), other_config) == {}


@pytest.mark.parametrize(("leader_digest", "leader_id"), [("old", "a"), ("new", None), ("", None)])
def test_follower_waits_only_for_a_leader_known_to_differ(
    leader_digest: str, leader_id: str | None
) -> None:
    leader = MemberView("a", "", "voter", "leader", False, "", leader_digest)
    follower = MemberView("b", "", "voter", "follower", True, "", "new")
    cluster = ClusterView("follower", 1, ("a", ""), (leader, follower))
    assert leader_with_other_config(cluster, "new") == leader_id
