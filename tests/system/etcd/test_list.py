"""The monitor list in a real etcd: which API stores it, and when it is written."""

from base64 import b64encode
from pathlib import Path

import pytest
import trio

from dnslb.config.syntax.value_parsing import read_secret
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from tests.doubles.pki import Authority
from tests.system.etcd.harness import (
    ADDR_A,
    ADDR_B,
    AGENTS,
    MONITORS,
    EtcdSourceHarness,
    fast_retries,
    monitor_list,
    running_source,
)
from tests.system.servers.etcd import Etcd, EtcdStore, StartEtcd

__all__ = ["fast_retries"]
pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("fast_retries")]
parametrize_api_version = pytest.mark.parametrize("api", ["v2", "v3"])
OWN_LIST_JSON = f'["http://{ADDR_A}","http://{ADDR_B}"]'


async def monitor_list_differs(harness: EtcdSourceHarness) -> bool:
    with trio.move_on_after(0.3):
        await harness.source.wait_differs(harness.monitors.value)
        return True
    return False


@parametrize_api_version
async def test_list_is_written_if_missing_or_different_ignoring_whitespace(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        for stored_list in (None, "", "[]", "no json", '{"a":1}', '["tcp://203.0.113.1:22"]'):
            if stored_list is not None:
                store.put("monitors", stored_list)
            await harness.source.wait_differs(MONITORS)
            await harness.put_monitor_list()
            assert store.get("monitors") == OWN_LIST_JSON
        store.put("monitors", f'[ "http://{ADDR_A}",\n "http://{ADDR_B}" ]')
        assert not await monitor_list_differs(harness)
        assert await harness.source.prepare(MONITORS) is None
        store.delete("monitors")
        await harness.source.wait_differs(MONITORS)


@parametrize_api_version
async def test_concurrently_changed_list_is_not_overwritten(
    start_etcd: StartEtcd, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    store = EtcdStore(server, api)
    async with running_source(server.url) as harness:
        await harness.wait_connected()
        for stored_list in (None, '["tcp://203.0.113.1:22"]'):
            if stored_list is not None:
                store.put("monitors", stored_list)
            else:
                assert store.get("monitors") is None
            list_write = await harness.source.prepare(MONITORS)
            assert list_write is not None
            store.put("monitors", '["tcp://203.0.113.2:22"]')
            with pytest.raises(SourceError, match="the key was changed concurrently"):
                await list_write.send()
            assert store.get("monitors") == '["tcp://203.0.113.2:22"]'


async def test_an_empty_list_is_never_written(start_etcd: StartEtcd) -> None:
    server = start_etcd()
    server.put("monitors", OWN_LIST_JSON)
    for monitors in (MonitorList(), monitor_list("http://[2001:db8::1]:80")):
        async with running_source(server.url, monitors=monitors) as harness:
            await harness.wait_connected()
            assert not await monitor_list_differs(harness)
            assert await harness.source.prepare(monitors) is None
    assert server.get("monitors") == OWN_LIST_JSON


async def test_monitors_that_go_agents_cannot_parse_are_omitted_and_reported(
    start_etcd: StartEtcd, caplog: pytest.LogCaptureFixture
) -> None:
    server = start_etcd()
    monitors = monitor_list(f"http://{ADDR_A}", "http://[2001:db8::1]:80", f"http://{ADDR_B}/ready")
    async with running_source(server.url, monitors=monitors) as harness:
        await harness.wait_connected()
        await harness.put_monitor_list()
        assert server.get("monitors") == f'["http://{ADDR_A}"]'
        alert = harness.alert_texts_by_kind["etcd-left-out"]
        assert "http://[2001:db8::1]:80, http://192.0.2.2:80/ready" in alert
        assert alert not in caplog.text, "the alert log writes it"
        EtcdStore(server, "v2").put_report("ams", {ADDR_A: True})
        await harness.wait_votes("ams", "up unknown unknown")
        report = harness.last_report("ams")
        assert report is not None
        assert report.complete
        harness.monitors.set(MONITORS)
        await harness.source.wait_differs(MONITORS)
        assert "etcd-left-out" not in harness.alert_texts_by_kind


async def test_v2_is_preferred_and_keys_in_both_stores_raise_an_alert(
    start_etcd: StartEtcd,
) -> None:
    server = start_etcd()
    EtcdStore(server, "v2").put_report("ams", {ADDR_A: True, ADDR_B: True})
    EtcdStore(server, "v3").put_report("ams", {ADDR_A: False, ADDR_B: False})
    EtcdStore(server, "v3").put_report("fra", {ADDR_A: False, ADDR_B: False})
    async with running_source(server.url, poll_interval_s=0.05) as harness:
        await harness.wait_connected()
        assert harness.source.api == "v2"
        await harness.wait_until(lambda: "etcd-both" in harness.alert_texts_by_kind)
        assert (
            "reports from ams, fra in etcd's v3 store are ignored"
            in harness.alert_texts_by_kind["etcd-both"]
        )
        assert "dnslb reads only the v2 store" in harness.alert_texts_by_kind["etcd-both"]
        assert harness.votes_text("ams") == "up up"
        assert harness.votes_text("fra") == "-"
        await harness.put_monitor_list()
        assert server.get("monitors") == OWN_LIST_JSON
        assert server.get_v3("monitors") is None
        server.delete_v3("ams")
        server.delete_v3("fra")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


async def test_explicit_v3_is_used_and_v2_only_keys_raise_an_alert(start_etcd: StartEtcd) -> None:
    server = start_etcd()
    EtcdStore(server, "v2").put_report("ams", {ADDR_A: True, ADDR_B: True})
    EtcdStore(server, "v3").put_report("ams", {ADDR_A: False, ADDR_B: False})
    EtcdStore(server, "v2").put_report("fra", {ADDR_A: True, ADDR_B: True})
    async with running_source(server.url, api_version="v3", poll_interval_s=0.05) as harness:
        await harness.wait_votes("ams", "down down")
        await harness.wait_until(lambda: "etcd-both" in harness.alert_texts_by_kind)
        # The statuses of ams in both are no news to whoever has chosen.
        assert (
            "reports from fra in etcd's v2 store are ignored"
            in harness.alert_texts_by_kind["etcd-both"]
        )


async def test_v2_without_a_gateway_is_enough(start_etcd: StartEtcd) -> None:
    server = start_etcd(gateway=False)
    async with running_source(server.url, poll_interval_s=0.05) as harness:
        await harness.wait_connected()
        EtcdStore(server, "v2").put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await trio.sleep(0.3)
        assert harness.alert_texts_by_kind == {}


async def test_etcd_without_v2_or_v3_gateway_raises_an_alert(start_etcd: StartEtcd) -> None:
    server = start_etcd(v2=False, gateway=False)
    async with running_source(server.url) as harness:
        await harness.wait_until(
            lambda: (
                "the v3 JSON gateway is not available"
                in harness.alert_texts_by_kind.get("etcd", "")
            )
        )
        assert not await monitor_list_differs(harness)


async def test_v3_is_used_only_when_no_endpoint_serves_v2(start_etcd: StartEtcd) -> None:
    """Endpoints of one cluster may be of several versions while it is upgraded."""
    v3_server, v2_server = start_etcd(v2=False), start_etcd()
    EtcdStore(v2_server, "v2").put_report("ams", {ADDR_A: True, ADDR_B: True})
    EtcdStore(v3_server, "v3").put_report("ams", {ADDR_A: False, ADDR_B: False})
    async with running_source(v3_server.url, v2_server.url) as harness:
        await harness.wait_votes("ams", "up up")
        assert harness.source.api == "v2"
        await trio.to_thread.run_sync(v2_server.stop)
        await harness.wait_until(lambda: "etcd" in harness.alert_texts_by_kind)
        assert "querying another etcd endpoint failed" in harness.alert_texts_by_kind["etcd"]
        assert harness.votes_text("ams") == "up up"


@parametrize_api_version
async def test_user_and_password_authentication_works(start_etcd: StartEtcd, api: str) -> None:
    server = start_etcd(v2=api == "v2")
    _enable_auth(server, api)
    store = EtcdStore(server, api)
    async with running_source(server.url, user="root", password="geheim-1") as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.put_monitor_list()
        assert store.get("monitors") == OWN_LIST_JSON
        failure_count = harness.source.counters["failures"]
        harness.source._v3_api._token = "expired.7"
        assert await harness.source.prepare(MONITORS) is None
        assert harness.source.counters["failures"] == failure_count
        # What a restart forgets are the tokens.
        await trio.to_thread.run_sync(server.stop)
        await trio.to_thread.run_sync(server.start)
        if api == "v3":
            _log_in_as_root(server)
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")


@parametrize_api_version
@pytest.mark.parametrize("user", ["root", None])
async def test_wrong_password_raises_an_alert_without_showing_it(
    start_etcd: StartEtcd, caplog: pytest.LogCaptureFixture, api: str, user: str | None
) -> None:
    server = start_etcd(v2=api == "v2")
    _enable_auth(server, api)
    async with running_source(server.url, user=user, password="geheim-2") as harness:
        await harness.wait_until(
            lambda: "etcd rejected the request: 40" in harness.alert_texts_by_kind.get("etcd", "")
        )
        assert "geheim" not in caplog.text + str(harness.alert_texts_by_kind)
        (alert,) = harness.alerts._alerts.values()
        next_step = (
            "etcd requires authentication" if user is None else "check the etcd user, password"
        )
        assert alert.next.startswith(next_step)


async def test_permission_denied_alert_names_the_missing_permission(start_etcd: StartEtcd) -> None:
    server = start_etcd(v2=False)
    server.call_v3("auth/user/add", name="dnslb", password="geheim-2")
    _enable_auth(server, "v3")
    async with running_source(server.url, user="dnslb", password="geheim-2") as harness:
        await harness.wait_alert("etcd")
        (alert,) = harness.alerts._alerts.values()
        assert "permission denied (key monitors)). " in alert.sentence
        assert alert.next.startswith("grant the etcd user dnslb read access to each agent's key")
        server.call_v3("auth/role/add", name="few")
        access_by_key = {"monitors": "READWRITE", **dict.fromkeys(AGENTS, "READ")}
        for key, access in access_by_key.items():
            permission = {"permType": access, "key": b64encode(key.encode()).decode()}
            server.call_v3("auth/role/grant", name="few", perm=permission)
        server.call_v3("auth/user/grant", user="dnslb", role="few")
        _log_in_as_root(server)
        EtcdStore(server, "v3").put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.put_monitor_list()
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


@parametrize_api_version
@pytest.mark.parametrize(
    ("refused_key", "effect"),
    [("ams", "the reports of ams, which"), ("monitors", "cannot update the list of checks")],
)
async def test_refused_key_does_not_affect_other_keys_and_is_read_once_granted(
    start_etcd: StartEtcd, api: str, refused_key: str, effect: str
) -> None:
    server = start_etcd(v2=api == "v2")
    _enable_auth(server, api)
    _add_limited_user(server, api)
    for key in {"monitors", *AGENTS} - {refused_key}:
        _set_access(server, api, key, is_granted=True)
    store = EtcdStore(server, api)
    async with running_source(server.url, user="dnslb", password="geheim-2") as harness:
        await harness.wait_connected()
        store.put_report("fra", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("fra", "down up")
        (alert,) = harness.alerts._alerts.values()
        assert (alert.severity, alert.kind) == ("warning", "etcd")
        assert effect in alert.sentence
        assert alert.next.startswith("grant the etcd user dnslb read")
        _set_access(server, api, refused_key, is_granted=True)
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await harness.put_monitor_list()
        assert store.get("monitors") == OWN_LIST_JSON
        assert harness.source.counters["failures"] == 0


@parametrize_api_version
async def test_revoked_key_is_not_reported_as_a_failed_connection(
    start_etcd: StartEtcd, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setattr("dnslb.sources.etcd.source.KEY_IDLE_S_MAX", 0.5)
    server = start_etcd(v2=api == "v2")
    _enable_auth(server, api)
    _add_limited_user(server, api)
    for key in ("monitors", *AGENTS):
        _set_access(server, api, key, is_granted=True)
    async with running_source(server.url, user="dnslb", password="geheim-2") as harness:
        await harness.wait_connected()
        _set_access(server, api, "ams", is_granted=False)
        await harness.wait_alert("etcd")
        assert "denies access to the reports of ams" in harness.alert_texts_by_kind["etcd"]
        EtcdStore(server, api).put_report("fra", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("fra", "down up")
        assert harness.source.counters["failures"] == 0


def _add_limited_user(server: Etcd, api_version: str) -> None:
    """Add the user dnslb with the role "few", which has no permissions yet."""
    if api_version == "v2":
        user = {"user": "dnslb", "password": "geheim-2", "roles": ["few"]}
        _put_v2_auth(server, "roles/few", {"role": "few"})
        _put_v2_auth(server, "users/dnslb", user)
        return
    server.call_v3("auth/role/add", name="few")
    server.call_v3("auth/user/add", name="dnslb", password="geheim-2")
    server.call_v3("auth/user/grant", user="dnslb", role="few")


def _set_access(server: Etcd, api_version: str, key: str, *, is_granted: bool) -> None:
    """Grant or revoke the read-write access of the role "few" to a key."""
    encoded_key = b64encode(key.encode()).decode()
    if api_version == "v2":
        access = {"kv": {"read": [f"/{key}"], "write": [f"/{key}"]}}
        action = "grant" if is_granted else "revoke"
        _put_v2_auth(server, "roles/few", {"role": "few", action: access})
    elif is_granted:
        permission = {"permType": "READWRITE", "key": encoded_key}
        server.call_v3("auth/role/grant", name="few", perm=permission)
    else:
        server.call_v3("auth/role/revoke", role="few", key=encoded_key)


def _put_v2_auth(server: Etcd, path: str, body: object) -> None:
    response = server._http.put(f"/v2/auth/{path}", json=body, headers=server.auth_headers)
    assert response.is_success, response.text


async def test_source_logs_in_when_authentication_is_enabled_later(start_etcd: StartEtcd) -> None:
    server = start_etcd(v2=False)
    store = EtcdStore(server, "v3")
    async with running_source(server.url, user="root", password="geheim-1") as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        _enable_auth(server, "v3")
        await harness.put_monitor_list()
        assert store.get("monitors") == OWN_LIST_JSON
        store.put_report("ams", {ADDR_A: False, ADDR_B: True})
        await harness.wait_votes("ams", "down up")


@parametrize_api_version
async def test_changed_password_file_is_picked_up_without_reload(
    start_etcd: StartEtcd, tmp_path: Path, api: str
) -> None:
    server = start_etcd(v2=api == "v2")
    _enable_auth(server, api)
    store, password_file = EtcdStore(server, api), tmp_path / "password"
    store.put_report("ams", {ADDR_A: True, ADDR_B: True})
    password_file.write_text("the one before")
    secret = read_secret(f"file:{password_file}", {})
    async with running_source(server.url, api_version=api, user="root", password=secret) as harness:
        await harness.wait_alert("etcd")
        assert harness.votes_text("ams") == "-"
        password_file.write_text("geheim-1")
        await harness.wait_connected()
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})


def _enable_auth(server: Etcd, api_version: str) -> None:
    if api_version == "v2":
        client, root_auth = server._http, ("root", "geheim-1")
        root_user = {"user": "root", "password": "geheim-1", "roles": ["root"]}
        assert client.put("/v2/auth/users/root", json=root_user).is_success
        assert client.put("/v2/auth/enable", auth=root_auth).is_success
        assert client.delete("/v2/auth/roles/guest", auth=root_auth).is_success
        credentials = b64encode(b"root:geheim-1").decode()
        server.auth_headers = {"Authorization": f"Basic {credentials}"}
        return
    server.call_v3("auth/user/add", name="root", password="geheim-1")
    server.call_v3("auth/role/add", name="root")
    server.call_v3("auth/user/grant", user="root", role="root")
    server.call_v3("auth/enable")
    _log_in_as_root(server)


def _log_in_as_root(server: Etcd) -> None:
    server.auth_headers = {}
    token = server.call_v3("auth/authenticate", name="root", password="geheim-1")["token"]
    server.auth_headers = {"Authorization": token}


@parametrize_api_version
async def test_mutual_tls_works_and_certificate_errors_raise_an_alert(
    start_etcd: StartEtcd, tmp_path: Path, api: str
) -> None:
    ca, other_ca = Authority(tmp_path / "pki"), Authority(tmp_path / "other")
    client_cert = ca.issue("dnslb.test", name="client")
    server = start_etcd(
        v2=api == "v2", tls=ca.issue("127.0.0.1", name="server"), client=client_cert
    )
    store = EtcdStore(server, api)
    async with running_source(server.url, tls_files=client_cert) as harness:
        await harness.wait_connected()
        store.put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
    tls_files_by_error = {
        "certificate comes from an unknown CA": other_ca.issue("dnslb.test", name="stranger"),
        "the peer rejected our certificate": other_ca.issue(
            "dnslb.test", name="unknown", trusted_ca=ca
        ),
    }
    for message, tls_files in tls_files_by_error.items():
        async with running_source(server.url, tls_files=tls_files) as harness:
            await harness.wait_alert("etcd")
            assert message in harness.alert_texts_by_kind["etcd"]
