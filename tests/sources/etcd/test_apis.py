"""Both etcd APIs in cases that are hard to produce for real: gaps, huge values, expired tokens."""

import json
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, cast

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.errors import SourceError
from dnslb.model.redaction import NO_SECRETS
from dnslb.net.http.client import ClientResponse
from dnslb.sources.etcd import source
from dnslb.sources.etcd.apis import EtcdV2Api, EtcdV3Api
from dnslb.sources.etcd.client import NO_CREDENTIALS, Credentials, EtcdHttp, EtcdResponseTooLarge
from dnslb.sources.etcd.codec import KeyReading, KeyVersion
from dnslb.sources.etcd.source import OMITTED_KIND, EtcdMonitorListStore
from tests.fake_clock import FakeClock
from tests.sources.etcd.sample_data import OWN_MONITORS, REAUTHENTICATION_ERRORS, monitor_list
from tests.sources.statuses import HTTP_MONITOR, READY_PATH_MONITOR

URL = "http://192.0.2.53:2379"
V2_HEADERS = {"x-etcd-index": "9", "x-etcd-cluster-id": "c"}
type CallHandler = Callable[[str, str, bytes | None], ClientResponse]


class FakeStreamingResponse:
    """A response whose headers have arrived; its body comes from ``get_body``, or a failure."""

    def __init__(self, index: int, get_body: Callable[[], Any]) -> None:
        self.status, self.headers = 200, {**V2_HEADERS, "x-etcd-index": str(index)}
        self.scrub = NO_SECRETS
        self._get_body = get_body

    async def read_line(self) -> bytes | None:
        return cast("bytes | None", await self._get_body())

    async def read_all(self) -> ClientResponse:
        return cast("ClientResponse", await self._get_body())


class ScriptedEtcdHttp:
    """Replaces `EtcdHttp`: ``on_call`` handles calls, and ``on_open`` long polls.

    The store advances by one change for each poll.
    """

    def __init__(
        self, on_call: CallHandler, on_open: Callable[[], Any] = trio.sleep_forever
    ) -> None:
        self._on_call, self._on_open = on_call, on_open
        self.opened_paths: list[str] = []
        self.opened_headers: list[Mapping[str, str]] = []
        self.last_headers: Mapping[str, str] = {}

    async def call(
        self,
        url: str,
        method: str,
        path: str,
        *,
        content: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        body_secrets: object = (),
    ) -> ClientResponse:
        await trio.lowlevel.checkpoint()
        self.last_headers = headers or {}
        return self._on_call(method, path, content)

    @asynccontextmanager
    async def open(
        self,
        url: str,
        method: str,
        path: str,
        *,
        content: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> AsyncIterator[FakeStreamingResponse]:
        self.opened_paths.append(path)
        self.opened_headers.append(headers or {})
        yield FakeStreamingResponse(8 + len(self.opened_paths), self._on_open)


def as_http(fake_http: ScriptedEtcdHttp) -> EtcdHttp:
    return cast("EtcdHttp", fake_http)


# ------------------------------------------------------------------------------------------ v2


def v2_value_response(value: str, index: int = 9) -> ClientResponse:
    body = {"action": "set", "node": {"key": "/k", "value": value, "modifiedIndex": index}}
    return ClientResponse(200, V2_HEADERS, json.dumps(body).encode())


async def test_long_poll_returns_value_only_for_change_during_the_poll() -> None:
    async def poll() -> ClientResponse:
        await trio.lowlevel.checkpoint()
        return v2_value_response("new", change_index)

    http = ScriptedEtcdHttp(lambda method, path, content: v2_value_response("old"), poll)
    api = EtcdV2Api(as_http(http), NO_CREDENTIALS)
    change_index = 10
    assert await api.wait(URL, "ams", 7) == KeyVersion("ams", b"new", 10)
    assert http.opened_paths == ["/v2/keys/ams?wait=true&waitIndex=8"]
    # It had changed before the second poll began, so it may have changed again.
    assert await api.wait(URL, "ams", 7) is None


async def test_oversized_long_poll_response_signals_change_without_value() -> None:
    async def poll() -> ClientResponse:
        await trio.lowlevel.checkpoint()
        raise EtcdResponseTooLarge("too large", V2_HEADERS)

    def respond(method: str, path: str, content: bytes | None) -> ClientResponse:
        raise EtcdResponseTooLarge("too large", V2_HEADERS)

    api = EtcdV2Api(as_http(ScriptedEtcdHttp(respond, poll)), NO_CREDENTIALS)
    assert await api.wait(URL, "ams", 7) is None
    # What stands there is no report, whatever it is, and the next poll waits behind it.
    assert await api.read(URL, "ams") == KeyReading(KeyVersion("ams", b"", 9), 9, "c")


async def test_a_poll_that_ends_without_an_event_is_a_failure() -> None:
    async def poll() -> ClientResponse:
        await trio.lowlevel.checkpoint()
        return ClientResponse(200, V2_HEADERS, b"")

    http = ScriptedEtcdHttp(lambda method, path, content: v2_value_response("old"), poll)
    with pytest.raises(SourceError, match="without reporting a change"):
        await EtcdV2Api(as_http(http), NO_CREDENTIALS).wait(URL, "ams", 7)


async def test_v2_reads_request_quorum() -> None:
    paths: list[str] = []

    def respond(method: str, path: str, content: bytes | None) -> ClientResponse:
        paths.append(path)
        return v2_value_response("fine")

    await EtcdV2Api(as_http(ScriptedEtcdHttp(respond)), NO_CREDENTIALS).read(URL, "a/b")
    assert paths == ["/v2/keys/a%2Fb?quorum=true"]


# ------------------------------------------------------------------------------------------ v3


class OversizedValueStore:
    """A v3 store whose key ams has a value that is too large, but for the full reading number
    ``valid_at_read``."""

    def __init__(self, valid_at_read: int = 0) -> None:
        self.full_read_count = 0
        self._valid_at_read = valid_at_read

    def __call__(self, method: str, path: str, content: bytes | None) -> ClientResponse:
        request = json.loads(content or b"")
        kv = {"key": request["key"], "mod_revision": "3"}
        if not request["keys_only"]:
            self.full_read_count += 1
            if self.full_read_count != self._valid_at_read:
                raise EtcdResponseTooLarge("too large", {})
            kv["value"] = b64encode(b"fine").decode()
        body = {"header": {"cluster_id": "7", "revision": "9"}, "kvs": [kv], "count": "1"}
        return ClientResponse(200, {}, json.dumps(body).encode())


async def test_oversized_value_reads_as_empty_unless_replaced_meanwhile() -> None:
    api = EtcdV3Api(as_http(ScriptedEtcdHttp(OversizedValueStore())), NO_CREDENTIALS)
    assert await api.read(URL, "ams") == KeyReading(KeyVersion("ams", b"", 3), 9, "7")
    api = EtcdV3Api(as_http(ScriptedEtcdHttp(OversizedValueStore(valid_at_read=2))), NO_CREDENTIALS)
    assert (await api.read(URL, "ams")).version.value == b"fine"


class ScriptedWatchStream:
    """The lines of v3 watches, one stream after the other; an error ends a stream."""

    def __init__(self, *lines: Mapping[str, Any] | Exception) -> None:
        self._lines = iter(lines)
        self.http = ScriptedEtcdHttp(OversizedValueStore(), self._next_line)

    async def _next_line(self) -> bytes:
        await trio.lowlevel.checkpoint()
        line = next(self._lines, None)
        if line is None:
            await trio.sleep_forever()
        if isinstance(line, Exception):
            raise line
        return json.dumps({"result": line}).encode()


def watch_message(revision: int, **fields: Any) -> dict[str, Any]:
    return {"header": {"cluster_id": "7", "revision": str(revision)}, **fields}


def put_event(key: str, revision: int) -> dict[str, Any]:
    kv = {"key": b64encode(key.encode()).decode(), "mod_revision": str(revision), "value": "eA=="}
    return watch_message(revision, events=[{"kv": kv}])


async def collect_watch_results(
    api: EtcdV3Api, **index_by_key: int
) -> dict[str, KeyVersion | None]:
    """Return what each key's watch reports after its index, within 1,000 s."""
    versions_by_key: dict[str, KeyVersion | None] = {}

    async def wait_for_key(key: str, index: int) -> None:
        versions_by_key[key] = await api.wait(URL, key, index)

    with trio.move_on_after(1000):
        async with trio.open_nursery() as nursery:
            for key, index in index_by_key.items():
                nursery.start_soon(wait_for_key, key, index)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(api.watch, URL, tuple(index_by_key))
    return versions_by_key


async def test_watch_delivers_changes_per_key(autojump_clock: MockClock) -> None:
    created_message = watch_message(9, created=True)
    # The watches of fra and waw begin later, which is reported after the change of ams.
    stream = ScriptedWatchStream(
        created_message,
        created_message,
        put_event("ams", 11),
        watch_message(10, created=True),
        put_event("fra", 12),
    )
    api = EtcdV3Api(as_http(stream.http), NO_CREDENTIALS)
    versions_by_key = await collect_watch_results(api, ams=9, fra=10, waw=10)
    assert versions_by_key == {
        "ams": KeyVersion("ams", b"x", 11),
        "fra": KeyVersion("fra", b"x", 12),
    }
    # Ends a watch at a member that has lost its peers, which would otherwise hang forever.
    assert stream.http.opened_headers[0]["Grpc-Metadata-hasleader"] == "true"
    # The next connection may lead to another store, whose revisions are lower.
    assert await collect_watch_results(api, ams=0) == {}


async def test_change_that_may_predate_the_wait_requires_a_read(autojump_clock: MockClock) -> None:
    api = EtcdV3Api(
        as_http(ScriptedWatchStream(watch_message(9, created=True)).http), NO_CREDENTIALS
    )
    assert await collect_watch_results(api, ams=8) == {"ams": None}
    api = EtcdV3Api(
        as_http(ScriptedWatchStream(watch_message(9, created=True), put_event("ams", 11)).http),
        NO_CREDENTIALS,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.watch, URL, ("ams",))
        await trio.testing.wait_all_tasks_blocked()
        # It is unknown how long ago it was reported.
        assert await api.wait(URL, "ams", 9) is None
        nursery.cancel_scope.cancel()


async def test_after_a_message_that_is_too_large_every_key_has_to_be_read(
    autojump_clock: MockClock,
) -> None:
    created_message, size_error = (
        watch_message(9, created=True),
        EtcdResponseTooLarge("too large", {}),
    )
    stream = ScriptedWatchStream(
        created_message,
        created_message,
        size_error,
        watch_message(10, created=True),
        watch_message(10, created=True),
    )
    api = EtcdV3Api(as_http(stream.http), NO_CREDENTIALS)
    assert await collect_watch_results(api, ams=9, fra=9) == {"ams": None, "fra": None}
    assert stream.http.opened_paths == ["/v3/watch"] * 2


class AuthenticatedStore:
    """A v3 store accepting only ``token``, refusing others with ``error_message`` as old gateways
    do.

    Without a token, it requires no login.
    """

    def __init__(self, error_message: str) -> None:
        self.http = ScriptedEtcdHttp(self)
        self.error_message, self.token = error_message, "first"

    def __call__(self, method: str, path: str, content: bytes | None) -> ClientResponse:
        if path == "/v3/auth/authenticate":
            if not self.token:
                return self._error_response("etcdserver: authentication is not enabled", 9)
            return ClientResponse(200, {}, json.dumps({"token": self.token}).encode())
        if self.http.last_headers.get("Authorization", "") != self.token:
            return self._error_response(self.error_message, 3)
        body = {"header": {"cluster_id": "7", "revision": "9"}}
        return ClientResponse(200, {}, json.dumps(body).encode())

    def _error_response(self, message: str, code: int) -> ClientResponse:
        return ClientResponse(400, {}, json.dumps({"error": message, "code": code}).encode())


@pytest.mark.parametrize("message", REAUTHENTICATION_ERRORS)
async def test_client_logs_in_again_when_token_is_rejected(message: str) -> None:
    etcd = AuthenticatedStore(message)
    api = EtcdV3Api(as_http(etcd.http), Credentials("dnslb", lambda: "geheim-1"))
    for token in ("first", "after a change of users", "", "login needed again"):
        etcd.token = token
        assert (await api.read(URL, "ams")).version == KeyVersion("ams", None, 0)


class RestoredStore(AuthenticatedStore):
    """A store that never responds to an old token, as after a restore from a snapshot."""

    def _error_response(self, message: str, code: int) -> ClientResponse:
        raise SourceError(f"{URL}: timed out")


async def test_client_logs_in_again_after_a_timeout() -> None:
    etcd = RestoredStore("")
    api = EtcdV3Api(as_http(etcd.http), Credentials("dnslb", lambda: "geheim-1"))
    await api.read(URL, "ams")
    etcd.token = "after the restore"
    with pytest.raises(SourceError, match="timed out"):
        await api.read(URL, "ams")
    assert (await api.read(URL, "ams")).version == KeyVersion("ams", None, 0)


# ------------------------------------------------------------------------------ the monitor list


async def test_monitor_list_above_etcd_size_limit_is_not_sent(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    alerts = ActiveAlerts(float, lambda: None)
    etcd_list = EtcdMonitorListStore(FakeClock(), alerts, "warning")
    await etcd_list.set_desired(OWN_MONITORS)
    http = ScriptedEtcdHttp(lambda method, path, content: v2_value_response("another"))
    etcd_list.set_connection(EtcdV2Api(as_http(http), NO_CREDENTIALS), URL)
    assert await etcd_list.prepare(OWN_MONITORS) is not None
    monkeypatch.setattr(source, "MONITOR_LIST_BYTES_MAX", 10)
    with pytest.raises(SourceError, match="exceeds etcd's size limit of 10 bytes"):
        await etcd_list.prepare(OWN_MONITORS)


@pytest.mark.parametrize("severity", ["warning", "info"])
async def test_omitted_monitors_alert_has_configured_severity(
    autojump_clock: MockClock, severity: Any
) -> None:
    alerts = ActiveAlerts(float, lambda: None)
    etcd_list = EtcdMonitorListStore(FakeClock(), alerts, severity)
    await etcd_list.set_desired(monitor_list(HTTP_MONITOR.url, READY_PATH_MONITOR.url))
    alert = alerts._alerts[OMITTED_KIND, "monitors"]
    assert alert.severity == severity
    assert READY_PATH_MONITOR.url in alert.sentence
    assert HTTP_MONITOR.url not in alert.sentence
