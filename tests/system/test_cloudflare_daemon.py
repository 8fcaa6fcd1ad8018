"""The daemon and ``dnslb check provider`` as processes, with the double of Cloudflare's API."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.hosted.api import SECRET, ZONE
from tests.doubles.hosted.cloudflare import ZONE_ID, Cloudflare
from tests.system import daemons
from tests.system.harness import Stage

WWW, ONE, TWO = f"www.{ZONE}", "192.0.2.1", "192.0.2.2"
FIELDS = ("ttl", "proxied", "comment", "tags")


@pytest.fixture
def api() -> Iterator[Cloudflare]:
    api = Cloudflare()
    api.add(WWW, ONE, proxied=True, comment="first")
    api.add(WWW, TWO, proxied=True, comment="second", tags=["site:b"])
    with api.serving():
        yield api


@pytest.fixture
def stage(tmp_path: Path, api: Cloudflare) -> Iterator[Stage]:
    (tmp_path / "token").write_text(f"{SECRET}\n")
    publisher = (
        f'provider = "cloudflare"\nowner-id = "tests"\ncloudflare-url = "{api.url}/client/v4"\n'
        f'cloudflare-token = "file:{tmp_path}/token"\n'
    )
    made = Stage(tmp_path, publisher=publisher)
    yield made
    made.close()


def start_and_adopt(stage: Stage, *flags: str) -> None:
    """Start the daemon, and wait until its stored state owns the records."""
    stage.start(*flags)
    # After a clean stop, the next run need not wait for a predecessor's write.
    assert stage.stop() == 0
    stage.start(*flags)
    state = stage.directory / "state" / "state.json"
    stage.wait(lambda: TWO in state.read_text())


def check_provider(stage: Stage, *flags: str) -> tuple[int, str]:
    done = daemons.run("check", "provider", "-cfg", str(stage.config), *flags)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


@pytest.mark.long
def test_check_provider_names_the_missing_write_permission(stage: Stage, api: Cloudflare) -> None:
    api.is_read_only = True
    code, output = check_provider(stage)
    assert code == 1
    assert f"Zone:DNS:Edit for {ZONE}" in output
    assert "a failover does not wait for a TTL" in output
    assert SECRET not in output


@pytest.mark.long
@pytest.mark.parametrize("checks_batch_ids", [True, False])
def test_canary_reports_whether_a_stale_batch_is_rejected(
    stage: Stage, api: Cloudflare, checks_batch_ids: bool
) -> None:
    api.checks_batch_ids, before = checks_batch_ids, dict(api.records)
    code, output = check_provider(stage, "--canary", f"canary.{ZONE}")
    assert code == 0
    assert ("Cloudflare itself also refused a stale write" in output) == checks_batch_ids
    assert "instead of" not in output
    assert api.records == before


def test_provider_table_with_zone_ids_survives_a_restart_and_a_rotated_token(
    stage: Stage, api: Cloudflare
) -> None:
    api.may_list_zones, before = False, api.at(WWW, *FIELDS)
    stage.publisher = 'owner-id = "tests"\n'
    stage.more = (
        f'[provider.edge]\ntype = "cloudflare"\ncloudflare-url = "{api.url}"\n'
        f'cloudflare-token = "file:{stage.directory}/token"\nverify-servers = "off"\n'
        f'cloudflare-zones = {{ "{ZONE}" = "{ZONE_ID}" }}\n'
    )
    stage.configure()
    start_and_adopt(stage, "--dump-http")
    api.token = "a-rotated-token"
    (stage.directory / "token").write_text(api.token)
    stage.endpoints[1].down()
    stage.wait(lambda: "verified through the provider's API" in stage.log)
    assert list(api.at(WWW)) == [ONE]
    assert stage.stop() == 0
    stage.endpoints[1].up()
    stage.start()
    stage.wait(lambda: TWO in api.at(WWW))
    assert api.at(WWW, *FIELDS) == before
    assert api.responses(WWW) == {"proxy"}
    assert SECRET not in stage.log
    assert api.token not in stage.log


@pytest.mark.long
@pytest.mark.parametrize("proxied", [True, False])
def test_switch_from_octodns_changes_no_record_and_holds_no_change(
    stage: Stage, api: Cloudflare, proxied: bool
) -> None:
    for address in (ONE, TWO):
        api.edit(WWW, address, proxied=proxied)
    native, stage.publisher = (
        stage.publisher,
        (
            'provider = "octodns"\nowner-id = "tests"\n'
            'octodns-class = "octodns_cloudflare.CloudflareProvider"\n'
        ),
    )
    stage.more = f'[octodns]\ntoken = "{SECRET}"\napi_url = "{api.url}"\n'
    stage.publisher += 'verify-servers = "off"\n'
    stage.configure()
    start_and_adopt(stage)
    stage.endpoints[1].down()
    stage.wait(lambda: "event=applied" in stage.log)
    assert stage.stop() == 0
    before, api.served = api.at(WWW, "id", *FIELDS), []

    stage.publisher, stage.more = native, ""
    stage.configure()
    stage.start()
    stage.wait(lambda: len(api.served) >= 3)  # The marker is deleted, posted and patched.
    stage.endpoints[1].up()
    stage.wait(lambda: TWO in api.at(WWW))
    assert api.at(WWW, "id", *FIELDS)[ONE] == before[ONE]
    assert api.at(WWW, "ttl", "proxied") == {ONE: (1, proxied), TWO: (1, proxied)}
    assert all(ONE in {one["content"] for one in step.values()} for step in api.served)
    assert len(api.served) == 5  # The recovery adds one record, and patches the marker.
    assert "event=held" not in stage.log
    assert "unmanaged" not in stage.log
