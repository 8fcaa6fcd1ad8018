"""A check's result has none of its secrets, even if the command or the server repeats them."""

import hashlib
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.echoed_secrets import redact_reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.http import is_body_mismatch
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult

VALUE = "Zq7vK2pX9wLm"
LONG_VALUE = hashlib.shake_128(b"seed").hexdigest(300)
HOST = "127.0.0.1"


def command(arguments: str, program: object = "/bin/check") -> Monitor:
    return Monitor("exec", "192.0.2.1", 80, f"{program} {arguments}", timeout_s=60)


@asynccontextmanager
async def serving(reply_to: Callable[[bytes], bytes], *, hangs: bool = False) -> AsyncIterator[int]:
    async def handle(stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(reply_to(bytes(await stream.receive_some())))
            if hangs:
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(partial(trio.serve_tcp, handle, 0, host=HOST))
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


async def run_scheduled(monitor: Monitor) -> CheckResult:
    """Return the runner's result, or the one that a timeout would report."""
    async with trio.open_nursery() as nursery:
        with CheckRunner[int](nursery, TrustStore(), lambda: None) as runner:
            check = runner.start(0, monitor)
            assert not isinstance(check, CheckResult)
            result = None
            while result is None:  # A partial result wakes nobody.
                await trio.sleep(0.01)
                result = dict(runner.collect()).get(0) or check.failure_so_far
            nursery.cancel_scope.cancel()
    return result


async def messages_of(monitor: Monitor) -> set[str]:
    one_off_result = await check_once(monitor, CheckContext(TrustStore()))
    return {one_off_result.message, (await run_scheduled(monitor)).message}


@pytest.mark.parametrize(
    ("arguments", "output", "shown"),
    [
        (
            f"--spider http://{{host}}/health?token={VALUE}",
            f"http://192.0.2.1/health?token={VALUE}: broken link",
            "http://192.0.2.1/health?token=***: broken link",
        ),
        ("http://{host}/?pin=123", "GET /?pin=123 failed", "GET /?*** failed"),
        (f"http://{{host}}/ping/{VALUE}", f"no check {VALUE}", "no check ***"),
        ("redis://me:hunter@{host}", "bad hunter at 192.0.2.1", "bad *** at 192.0.2.1"),
        (f"--token={VALUE}", f"bad option --token={VALUE}", "bad option --token=***"),
        (f"-p{VALUE}", f"bad login {VALUE}", "bad login ***"),
        (f"-H 'X-Key: {VALUE}'", f"{VALUE} has expired", "*** has expired"),
        ("-a me:hunter", "hunter is wrong", "*** is wrong"),
        ("-a me:hunter", "Basic bWU6aHVudGVy", "Basic ***"),
        ("-p 'a&b=c:d/e'", "sent a%26b%3Dc%3Ad%2Fe", "sent ***"),
        ("-p 'my dog is old'", "bad login my dog is old", "bad login ***"),
        ("-p 493817", "bad PIN 493817", "bad PIN ***"),
        (VALUE, f"bad '{VALUE[:7]}'", "bad '***'"),
        (VALUE, f"bad {VALUE[:3]}…", "bad ***…"),
        (VALUE, f"{VALUE[-7:]} is bad", "*** is bad"),
    ],
)
def test_argument_is_masked(arguments: str, output: str, shown: str) -> None:
    assert redact_reason(command(arguments), Reason("other", output)).detail == shown


@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        ("-c check_load -w 5 --critical 5.0,4.0", "CRITICAL - load 5 (critical: 5.0,4.0)"),
        ("-c 'echo CRITICAL - load 5; exit 2'", "CRITICAL - load 5"),
        ("-H 192.0.2.1 -p 15432", "connect to 192.0.2.1:15432: Connection refused"),
        ("root@192.0.2.1 check_connections", "root@192.0.2.1: Connection refused"),
        ("--path /var/lib/mysql", "DISK CRITICAL - /var/lib/mysql is full"),
        ("https://www.example.org/healthz", "https://www.example.org/healthz: 503"),
    ],
)
def test_ordinary_output_stays_readable(arguments: str, output: str) -> None:
    assert redact_reason(command(arguments), Reason("other", output)).detail == output


def test_reasons_that_decisions_compare_are_still_recognized() -> None:
    options = HttpOptions(body='"database": true')
    monitor = Monitor("http", HOST, 80, "/?a=connection&b=database", http=options)
    reset = Reason("other", "connection reset")
    assert redact_reason(monitor, reset) == reset
    mismatch = Reason("other", f"the response body does not contain {options.body!r}")
    assert is_body_mismatch(monitor, redact_reason(monitor, mismatch))


@pytest.mark.parametrize(("value", "shown"), [(VALUE, "bad ***"), (LONG_VALUE, "***…")], ids=len)
async def test_command_repeats_its_argument(tmp_path: Path, value: str, shown: str) -> None:
    script = tmp_path / "check"
    script.write_text('#!/bin/sh\necho "bad $2"\nexit 2\n')
    script.chmod(0o700)
    assert await messages_of(command(f"--token {value}", script)) == {shown}


@pytest.mark.parametrize("hangs", [False, True])
async def test_server_repeats_send(hangs: bool) -> None:
    async with serving(lambda request: b"-ERR args: " + request.split()[1], hangs=hangs) as port:
        send = f"LOGIN {VALUE}\r\n"
        monitor = Monitor("tcp", HOST, port, send=send, expect_text="+OK", timeout_s=1)
        shown = "the response does not contain '+OK'; received \"-ERR args: ***\""
        assert await messages_of(monitor) == {shown}


@pytest.mark.parametrize("place", ["query", "header"])
async def test_redirect_repeats_a_secret(place: str) -> None:
    def reply_to(request: bytes) -> bytes:
        if request.startswith(b"GET /login"):
            return b"HTTP/1.0 500 Error\r\n\r\n"
        return f"HTTP/1.0 302 Found\r\nLocation: /login/{VALUE}\r\n\r\n".encode()

    path = f"/?t={VALUE}" if place == "query" else "/"
    headers = (("X-Id", SourcedValue(VALUE, VALUE)),) if place == "header" else ()
    async with serving(reply_to) as port:
        monitor = Monitor("http", HOST, port, path, timeout_s=60, http=HttpOptions(headers=headers))
        shown = f"redirected to http://{HOST}:{port}/login/***: HTTP 500"
        assert await messages_of(monitor) == {shown}


async def test_diagnosis_masks_the_query_in_an_error_page() -> None:
    page = f"HTTP/1.0 500 Error\r\n\r\nunknown client {VALUE}".encode()
    async with serving(lambda _: page) as port, trio.open_nursery() as nursery:
        monitor = Monitor("http", HOST, port, f"/?t={VALUE}", timeout_s=60)
        with CheckRunner[int](nursery, TrustStore(), lambda: None) as runner:
            text = await runner.explain(monitor, (), Reason("status", status=500), has_passed=True)
    assert text == ', body "unknown client ***"'


def test_redirect_to_the_www_twin_is_not_masked() -> None:
    monitor = Monitor("http", HOST, 80, "/?site=shop.example.org", host_header="example.org")
    reason = Reason("status", status=404, leads_to="https://www.example.org")
    assert redact_reason(monitor, reason) == reason
