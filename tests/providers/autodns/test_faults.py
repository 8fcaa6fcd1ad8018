"""AutoDNS faults: rate limits, rejections, error bursts, resets, slow and malformed responses."""

import itertools
import random
from typing import Any

import pytest
import trio

from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.providers.autodns.rate_limit import AutoDnsRateLimiter
from tests.doubles.autodns.server import BAD_GATEWAY_HTML
from tests.providers.autodns.harness import TOKEN, WWW, ZONE, AutoDnsHarness, address_rrset

NAMES = frozenset({WWW})
WWW_RRSET = address_rrset(WWW, "192.0.2.1")


@pytest.mark.slow
async def test_single_process_never_hits_the_rate_limit(autodns_harness: AutoDnsHarness) -> None:
    """The double enforces the documented limit, across all concurrent calls."""
    zones = [f"zone{n}.example" for n in range(8)]
    for zone in zones:
        autodns_harness.api.zones.add(zone)

    async def call_provider(zone: str) -> None:
        for _ in range(3):
            await autodns_harness.provider.read(zone, frozenset({f"www.{zone}"}))

    async with trio.open_nursery() as nursery:
        for zone in zones:
            nursery.start_soon(call_provider, zone)
        nursery.start_soon(autodns_harness.write, WWW_RRSET)
    assert autodns_harness.api.throttled_count == 0
    call_times = [request.received_at for request in autodns_harness.api.requests]
    assert (
        min(next_time - prev_time for prev_time, next_time in itertools.pairwise(call_times))
        >= 0.4 - 1e-6
    )


@pytest.mark.slow
async def test_a_restart_loop_stays_below_the_limit(autodns_harness: AutoDnsHarness) -> None:
    for _ in range(12):
        await autodns_harness.make_provider().find_zone(WWW)
    assert autodns_harness.api.throttled_count == 0


async def test_slow_connect_does_not_shorten_the_gap_between_calls(
    autodns_harness: AutoDnsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    real_connect, delays_s = trio.open_tcp_stream, [0.7]

    async def delayed_connect(*arguments, **options):
        await trio.sleep(delays_s.pop() if delays_s else 0)
        return await real_connect(*arguments, **options)

    monkeypatch.setattr(trio, "open_tcp_stream", delayed_connect)
    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(autodns_harness.provider.read, ZONE, NAMES)
    assert not delays_s
    call_times = [request.received_at for request in autodns_harness.api.requests]
    assert (
        min(next_time - prev_time for prev_time, next_time in itertools.pairwise(call_times))
        >= 0.4 - 1e-6
    )


async def test_providers_sharing_a_budget_stay_below_the_rate_limit(
    autodns_harness: AutoDnsHarness,
) -> None:
    rate_limiter = AutoDnsRateLimiter()
    providers = [autodns_harness.make_provider(limiter=rate_limiter) for _ in range(3)]
    async with trio.open_nursery() as nursery:
        for provider in providers:
            nursery.start_soon(provider.read, ZONE, NAMES)
    assert autodns_harness.api.throttled_count == 0


async def test_repeated_429_responses_back_off_exponentially(
    autodns_harness: AutoDnsHarness,
) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    retry_delays = []
    for _ in range(8):
        autodns_harness.api.fail_next(status=429, body=BAD_GATEWAY_HTML)
        with pytest.raises(ProviderTemporary, match="too many requests") as exc_info:
            await autodns_harness.provider.read(ZONE, NAMES)
        retry_delays.append(exc_info.value.retry_after_s)
    assert retry_delays == [1.5, 3, 6, 12, 24, 45, 45, 45]
    await autodns_harness.provider.read(ZONE, NAMES)
    autodns_harness.api.fail_next(status=429)
    with pytest.raises(ProviderTemporary) as exc_info:
        await autodns_harness.provider.read(ZONE, NAMES)
    assert exc_info.value.retry_after_s == 1.5


async def test_no_call_is_made_until_retry_after_has_passed(
    autodns_harness: AutoDnsHarness,
) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    autodns_harness.api.fail_next(status=429, headers={"Retry-After": "17"})
    with pytest.raises(ProviderTemporary) as exc_info:
        await autodns_harness.provider.read(ZONE, NAMES)
    assert exc_info.value.retry_after_s == 17
    refused_at = trio.current_time()
    await autodns_harness.provider.read(ZONE, NAMES)
    assert autodns_harness.api.requests[-1].received_at - refused_at == pytest.approx(17)


# ------------------------------------------------------------------------------------- reading


READ_FAULTS: dict[str, dict[str, Any]] = {
    "bad-gateway": {"status": 502, "body": BAD_GATEWAY_HTML},
    "unavailable": {"status": 503, "headers": {"Retry-After": "9"}},
    "html-with-200": {"status": 200, "body": BAD_GATEWAY_HTML},
    "nothing-with-200": {"status": 200},
    "error-with-200": {"status": 200, "body": b'{"status":{"code":"E0205","type":"ERROR"}}'},
    "job-with-200": {"status": 200, "body": b'{"status":{"code":"N0205","type":"NOTIFY"}}'},
    "no-data": {"status": 200, "body": b'{"status":{"code":"S0205","type":"SUCCESS"}}'},
    "deep": {"status": 200, "body": b'{"a":' * 20_000},
    "reset": {"reset": True},
    "hangs-up": {"hangs_up": True},
    "slow": {"status": 200, "delay_s": 60.0},
    "drips": {"status": 200, "body": b'{"status":' + b" " * 400, "drip_s": 1.0},
}


@pytest.mark.parametrize("fault", READ_FAULTS.values(), ids=READ_FAULTS)
async def test_failed_read_is_a_temporary_error_not_an_empty_result(
    autodns_harness: AutoDnsHarness, fault: dict[str, Any]
) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    autodns_harness.api.fail_next(**fault)
    start_time = trio.current_time()
    with pytest.raises(ProviderTemporary) as exc_info:
        await autodns_harness.provider.read(ZONE, NAMES)
    assert trio.current_time() - start_time < 21
    assert len(str(exc_info.value)) < 400
    assert (await autodns_harness.provider.read(ZONE, NAMES)).rrsets


async def test_server_error_carries_a_retry_delay(autodns_harness: AutoDnsHarness) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    for fault_name, wait_s in (("bad-gateway", 5), ("unavailable", 9)):
        autodns_harness.api.fail_next(**READ_FAULTS[fault_name])
        with pytest.raises(ProviderTemporary) as exc_info:
            await autodns_harness.provider.read(ZONE, NAMES)
        assert exc_info.value.retry_after_s == wait_s


@pytest.mark.parametrize("fault", READ_FAULTS.values(), ids=READ_FAULTS)
async def test_failed_search_is_not_reported_as_missing_zone(
    autodns_harness: AutoDnsHarness, fault: dict[str, Any]
) -> None:
    if fault == READ_FAULTS["no-data"]:
        # Nothing at all: more likely the wrong context than an account without zones.
        expected_error: type[ProviderError] = ProviderRefusal
    else:
        expected_error = ProviderTemporary
    autodns_harness.api.fail_next(**fault)
    with pytest.raises(expected_error):
        await autodns_harness.provider.find_zone("www.example.net")
    assert await autodns_harness.provider.find_zone("www.example.net") is None


async def test_a_redirection_is_not_followed(autodns_harness: AutoDnsHarness) -> None:
    await autodns_harness.provider.read(ZONE, NAMES)
    old_call_count = len(autodns_harness.api.requests)
    autodns_harness.api.fail_next(
        status=302, headers={"Location": f"{autodns_harness.api.url}/elsewhere"}
    )
    with pytest.raises(ProviderRefusal, match="autodns-url"):
        await autodns_harness.provider.read(ZONE, NAMES)
    assert len(autodns_harness.api.requests) == old_call_count + 1


async def test_proxy_refusal_is_attributed_to_the_proxy(
    autodns_harness: AutoDnsHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The double opens no tunnel."""
    monkeypatch.setenv("https_proxy", autodns_harness.api.url)
    provider = autodns_harness.make_provider(url="https://autodns.test/v1")
    with pytest.raises(ProviderTemporary, match=r"the proxy returned .*; check that the proxy"):
        await provider.find_zone(WWW)


# ------------------------------------------------------------------------------------- writing


AMBIGUOUS_FAULTS: dict[str, dict[str, Any]] = {
    "bad-gateway": {"status": 502, "body": BAD_GATEWAY_HTML},
    "internal": {"status": 500, "body": b'{"status":{"code":"E00000","type":"ERROR"}}'},
    "gateway-timeout": {"status": 504},
    "reset": {"reset": True},
    "hangs-up": {"hangs_up": True},
    "slow": {"delay_s": 60.0, "status": 200},
    "html-with-200": {"status": 200, "body": BAD_GATEWAY_HTML},
}


@pytest.mark.slow
@pytest.mark.parametrize("is_applied", [False, True])
@pytest.mark.parametrize("fault", AMBIGUOUS_FAULTS.values(), ids=AMBIGUOUS_FAULTS)
async def test_ambiguous_write_has_unknown_outcome_and_converges_on_retry(
    autodns_harness: AutoDnsHarness, fault: dict[str, Any], is_applied: bool
) -> None:
    autodns_harness.api.fail_next(**fault, takes_effect=is_applied, method="PATCH")
    with pytest.raises(OutcomeUnknown, match="unknown, so the zone will be read again"):
        await autodns_harness.write(WWW_RRSET)
    reading = await autodns_harness.provider.read(ZONE, NAMES)
    assert (reading.rrsets[WWW_RRSET.key] == WWW_RRSET) is is_applied
    if not is_applied:
        await autodns_harness.write(WWW_RRSET)
    assert autodns_harness.values("www") == ["192.0.2.1"]


async def test_stalled_write_times_out_within_write_s_max(autodns_harness: AutoDnsHarness) -> None:
    """This is the limit that ``write_s_max`` promises."""
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(WWW_RRSET), TOKEN
    )
    autodns_harness.api.fail_next(delay_s=3600.0, status=200, method="PATCH")
    start_time = trio.current_time()
    with pytest.raises(OutcomeUnknown, match="within 10 s"):
        await prepared_write.send()
    assert trio.current_time() - start_time <= autodns_harness.provider.capabilities.write_s_max
    await prepared_write.aclose()


async def test_rate_limited_write_is_a_temporary_error_and_writes_nothing(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.fail_next(status=429, method="PATCH")
    with pytest.raises(ProviderTemporary, match="too many requests"):
        await autodns_harness.write(WWW_RRSET)
    assert autodns_harness.api.zones.write_count == 0


async def test_an_accepted_write_that_cannot_be_read_back_is_unknown(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(WWW_RRSET), TOKEN
    )
    autodns_harness.api.fail_next(status=503, method="GET")
    with pytest.raises(OutcomeUnknown, match="reading it back failed"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert autodns_harness.values("www") == ["192.0.2.1"]


@pytest.mark.parametrize("status", [200, 202])
async def test_outcome_of_asynchronous_job_is_determined_by_read_back(
    autodns_harness: AutoDnsHarness, status: int
) -> None:
    body = b'{"stid":"s","status":{"code":"N0202001","type":"NOTIFY"}}'
    autodns_harness.api.fail_next(status=status, body=body, method="PATCH")
    with pytest.raises(OutcomeUnknown, match="still returns the old records"):
        await autodns_harness.write(WWW_RRSET)
    autodns_harness.api.fail_next(status=status, body=body, takes_effect=True, method="PATCH")
    assert (await autodns_harness.write(WWW_RRSET)).rrsets == (WWW_RRSET,)


async def test_send_does_not_reconnect_if_the_prepared_connection_closed(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(WWW_RRSET), TOKEN
    )
    connection = prepared_write.session._session._connection  # type: ignore[attr-defined]
    await connection._client._client._transport.aclose()
    old_call_count = len(autodns_harness.api.requests)
    with pytest.raises(ProviderTemporary, match="closed the connection before"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert len(autodns_harness.api.requests) == old_call_count
    assert autodns_harness.api.zones.write_count == 0


async def test_write_succeeds_when_server_does_not_keep_connections_alive(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.keep_alive = False
    assert (await autodns_harness.write(WWW_RRSET)).rrsets == (WWW_RRSET,)


async def test_closing_an_unsent_write_returns_its_permit(autodns_harness: AutoDnsHarness) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(WWW_RRSET), TOKEN
    )
    await prepared_write.aclose()
    await prepared_write.aclose()
    start_time = trio.current_time()
    await autodns_harness.provider.read(ZONE, NAMES)
    assert autodns_harness.api.requests[-1].received_at - start_time < 0.4
    with pytest.raises(ProviderTemporary, match="was not sent"):
        await prepared_write.send()


async def test_write_with_expired_permit_is_not_sent(autodns_harness: AutoDnsHarness) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(WWW_RRSET), TOKEN
    )
    await trio.sleep(5)
    with pytest.raises(ProviderTemporary, match="missed its time slot"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert autodns_harness.api.zones.write_count == 0


@pytest.mark.parametrize("cancel_after_s", [0.0, 0.01, 0.2, 0.39, 0.5, 0.81, 1.0])
async def test_cancelled_write_leaves_zone_consistent_and_releases_its_permit(
    autodns_harness: AutoDnsHarness, cancel_after_s: float
) -> None:
    plan = await autodns_harness.plan(WWW_RRSET)
    with trio.move_on_after(cancel_after_s):
        prepared_write = await autodns_harness.provider.prepare(plan, TOKEN)
        try:
            await prepared_write.send()
        finally:
            await prepared_write.aclose()
    assert autodns_harness.values("www") in (["192.0.2.1", "192.0.2.2"], ["192.0.2.1"])
    start_time = trio.current_time()
    await autodns_harness.provider.read(ZONE, NAMES)
    assert trio.current_time() - start_time < 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
async def test_zone_converges_despite_random_faults(
    autodns_harness: AutoDnsHarness, seed: int
) -> None:
    """The faults are 429, 502, resets and slow responses, before and after a change is applied."""
    rng = random.Random(seed)
    other_records = [r for r in autodns_harness.api.zones.records(ZONE) if r.get("name") != "www"]
    for _ in range(25):
        fault = dict(rng.choice([{"status": 429}, *AMBIGUOUS_FAULTS.values()]))
        autodns_harness.api.fail_next(
            **fault, takes_effect=fault.get("status") != 429 and rng.random() < 0.5
        )
    for attempt in range(200):
        desired_rrset = address_rrset(WWW, f"192.0.2.{min(attempt, 40) + 1}")
        try:
            reading = await autodns_harness.provider.read(ZONE, NAMES)
            if reading.rrsets.get(desired_rrset.key) != desired_rrset:
                await autodns_harness.write(desired_rrset)
        except ProviderTemporary, OutcomeUnknown, ProviderConflict:
            await trio.sleep(1)
            continue
        if attempt >= 40:
            break
    assert not autodns_harness.api.faults
    assert autodns_harness.values("www") == ["192.0.2.41"]
    kept_records = [r for r in autodns_harness.api.zones.records(ZONE) if r.get("name") != "www"]
    assert kept_records == other_records
