"""What is specific to Route 53: zones, special record sets, paging, errors and credentials."""

from __future__ import annotations

import json
import shlex
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from dnslb.errors import (
    ConfigError,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.providers.hosted.api import Batch
from dnslb.providers.hosted.condition_probe import BatchConditionProbe
from dnslb.providers.route53.credentials import AwsCredentials
from tests.conformance.fence import fence_of
from tests.conformance.provider import (
    API,
    NAMES,
    NEW,
    TOKEN,
    WWW,
    ZONE,
    carry_out,
    plan_for,
    rrset,
    write,
)
from tests.doubles.hosted.api import SECRET, Fault, Reply
from tests.doubles.route53_moto import KEY_ID, error
from tests.providers.route53.harness import MARKER, Route53Bench, bench, use_fake_aws_credentials

__all__ = ["bench"]
WITHDRAWN = rrset(WWW, "192.0.2.1")
SOA = (
    f"<ResourceRecordSet><Name>{ZONE}.</Name><Type>SOA</Type><TTL>1</TTL><ResourceRecords>"
    "<ResourceRecord><Value>ns. me. 1 1 1 1 1</Value></ResourceRecord></ResourceRecords>"
    "</ResourceRecordSet>"
)


def page(sets: str = SOA, end: str = "<IsTruncated>false</IsTruncated>") -> Reply:
    inner = f"<ResourceRecordSets>{sets}</ResourceRecordSets>{end}"
    return Reply(200, f"<ListResourceRecordSetsResponse>{inner}</ListResourceRecordSetsResponse>")


async def fail_over(bench: Route53Bench, *wanted: RRset) -> list[str]:
    """Read the names, write ``wanted``, and return the method and start name of each write call."""
    reading = await bench.provider.read(ZONE, frozenset(one.key.name for one in wanted))
    bench.aws.calls.clear()
    await carry_out(bench.provider, plan_for(reading, {one.key: one for one in wanted}))
    return [f"{call.method} {call.query.get('name', '')}".strip() for call in bench.aws.calls]


def addresses(bench: Route53Bench, name: str = WWW) -> list[str]:
    return bench.aws.rrsets()[name, "A"][1]


@pytest.mark.parametrize(
    ("others", "calls"),
    [(0, ["GET", "POST", "GET"]), (2000, [f"GET {MARKER}.", "POST", f"GET {WWW}."])],
)
async def test_failover_takes_three_calls(
    bench: Route53Bench, others: int, calls: list[str]
) -> None:
    bench.fill(others)
    assert await fail_over(bench, WITHDRAWN) == calls
    assert addresses(bench) == ["192.0.2.1"]


async def test_fifty_names_share_one_batch(bench: Route53Bench) -> None:
    bench.fill(50)
    wanted = [rrset(f"host{number}.{ZONE}", "198.51.100.1") for number in range(50)]
    assert await fail_over(bench, *wanted) == ["GET", "POST", "GET"]


@pytest.mark.long
async def test_change_beyond_the_batch_limit_is_split_and_pages_are_followed(
    bench: Route53Bench,
) -> None:
    bench.fill(400)
    values = [f"192.0.2.{host}" for host in range(1, 9)]
    wanted = [rrset(f"host{number}.{ZONE}", *values) for number in range(150)]
    assert await fail_over(bench, *wanted) == [
        *(f"GET {MARKER}.", "POST", "POST", "GET"),
        f"GET {bench.aws.calls[-1].query['name']}",
    ]
    assert addresses(bench, f"host149.{ZONE}") == values


async def test_takeover_between_read_and_batch_changes_nothing(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fence_of(bench).take(ZONE, TOKEN)
    send = bench.api.send

    async def take_over_first(batch: Batch) -> None:
        bench.mark(TOKEN._replace(term=2))
        await send(batch)

    monkeypatch.setattr(bench.api, "send", take_over_first)
    with pytest.raises(ProviderConflict, match="another writer changed"):
        await fail_over(bench, WITHDRAWN)
    assert addresses(bench) == ["192.0.2.1", "192.0.2.2"]


async def test_zone_is_updated_without_the_condition_if_route53_rejects_it(
    bench: Route53Bench, caplog: pytest.LogCaptureFixture
) -> None:
    bench.aws.unchanged_set = "rejected"
    await fence_of(bench).take(ZONE, TOKEN)
    assert "will send unconditional updates" in caplog.text
    assert await fail_over(bench, WITHDRAWN) == ["GET", "POST", "GET"]


@pytest.mark.parametrize(
    ("behaviour", "verdict"),
    [("checked", "holds"), ("rejected", "unsupported"), ("ignored", "ignored")],
)
async def test_condition_probe_reports_what_the_service_does_and_never_sends_the_marker(
    bench: Route53Bench, behaviour: str, verdict: str
) -> None:
    vars(bench.aws)["unchanged_set"] = behaviour
    probe = BatchConditionProbe(bench.api)
    assert (await probe.run(ZONE, API)).verdict == verdict
    await probe.clean(ZONE, API)
    assert (API, "TXT") not in bench.aws.rrsets()
    assert not any(b"_dnslb" in call.body for call in bench.aws.writes)


async def test_condition_probe_leaves_a_foreign_txt_record_alone(bench: Route53Bench) -> None:
    bench.aws.put(API, "TXT", 60, ['"theirs"'])
    probe = BatchConditionProbe(bench.api)
    with pytest.raises(ProviderRefusal, match="already has a TXT record"):
        await probe.run(ZONE, API)
    await probe.clean(ZONE, API)
    assert bench.aws.writes == []


# ---------------------------------------------------------------------------- zones and records


@pytest.mark.parametrize("others", [0, 700])
async def test_wildcard_is_created_and_withdrawn(bench: Route53Bench, others: int) -> None:
    bench.fill(others)
    await fail_over(bench, rrset(f"*.{ZONE}", "192.0.2.1", "192.0.2.2"))
    await fail_over(bench, rrset(f"*.{ZONE}", "192.0.2.2"))
    assert addresses(bench, rf"\052.{ZONE}") == ["192.0.2.2"]


@pytest.mark.parametrize(
    ("values", "fields", "feature"),
    [
        (["192.0.2.7"], {"SetIdentifier": "a", "Weight": 1}, "weighted routing"),
        (["192.0.2.7"], {"HealthCheckId": "abc"}, "a Route 53 health check"),
        ([], {"AliasTarget": {"DNSName": "elb.example.net.", "HostedZoneId": "Z1"}}, "an alias"),
    ],
)
async def test_special_record_set_blocks_only_its_name(
    bench: Route53Bench, values: list[str], fields: dict[str, object], feature: str
) -> None:
    bench.aws.add(NEW, "A", 60, values, **fields)
    reading = await bench.provider.read(ZONE, NAMES)
    assert {key.name for key in reading.blockers} == {NEW}
    assert f"uses {feature}" in reading.blockers[RRsetKey(NEW, "A")].cause
    with pytest.raises(ProviderRefusal, match=feature):
        await fail_over(bench, rrset(NEW, "192.0.2.8"))
    assert bench.aws.writes == []
    await fail_over(bench, WITHDRAWN)


async def test_ambiguous_zone_is_refused_until_its_id_is_configured(bench: Route53Bench) -> None:
    private = bench.aws.add_zone(ZONE, private=True)
    bench.aws.put(MARKER, "TXT", 0, ())
    with pytest.raises(ProviderRefusal, match=rf"{private} \(private\).*route53-zones"):
        await bench.provider.read(ZONE, NAMES)
    bench.aws.denied = {"ListHostedZones"}
    bench.restart({ZONE: private})
    public = bench.aws.rrsets()
    await fence_of(bench).take(ZONE, TOKEN)
    await fail_over(bench, WITHDRAWN)
    assert (await bench.api.hosted_zone(ZONE)).is_private
    assert bench.aws.rrsets() == public


async def test_id_of_another_zone_is_refused(bench: Route53Bench) -> None:
    bench.restart({ZONE: bench.aws.add_zone("example.net")})
    with pytest.raises(ProviderRefusal, match=r"is example\.net, not example\.org"):
        await bench.provider.find_zone(WWW)


async def test_second_zone_of_the_same_name_does_not_stop_a_running_provider(
    bench: Route53Bench, caplog: pytest.LogCaptureFixture
) -> None:
    await bench.provider.read(ZONE, NAMES)
    bench.aws.add_zone(ZONE, private=True)
    await bench.api.zones.get(0.0)
    await fail_over(bench, WITHDRAWN)
    assert addresses(bench) == ["192.0.2.1"]
    assert "route53-zones" in caplog.text


async def test_recreated_zone_is_found_at_the_second_attempt(bench: Route53Bench) -> None:
    await bench.provider.read(ZONE, NAMES)
    await bench.break_zone()
    bench.aws.add_zone(ZONE)
    with pytest.raises(ProviderRefusal, match="NoSuchHostedZone"):
        await bench.provider.read(ZONE, NAMES)
    assert (await bench.provider.read(ZONE, NAMES)).rrsets == {}


async def test_name_servers_are_read_once(bench: Route53Bench) -> None:
    assert "ns-2048.awsdns-64.com" in await bench.api.name_servers(ZONE)
    bench.aws.calls.clear()
    await bench.api.name_servers(ZONE)
    assert bench.aws.calls == []


async def test_next_page_starts_at_the_set_identifier(bench: Route53Bench) -> None:
    end = (
        f"<IsTruncated>true</IsTruncated><NextRecordName>{API}.</NextRecordName>"
        "<NextRecordType>A</NextRecordType><NextRecordIdentifier>a b+/</NextRecordIdentifier>"
    )
    bench.aws.faults.append(Fault("GET", "/rrset", page(end=end)))
    assert RRsetKey(WWW, "A") in (await bench.provider.read(ZONE, NAMES)).rrsets
    assert bench.aws.calls[-1].query == {"name": f"{API}.", "type": "A", "identifier": "a b+/"}


# --------------------------------------------------------------------------------------- errors


@pytest.mark.parametrize(
    "reply",
    [
        Reply(200, ""),
        Reply(200, "<html>Sign in</html>"),
        Reply(502, "Bad gateway"),
        page(sets=""),
        page(end=""),
        page(end="<IsTruncated>true</IsTruncated>"),
        page(end="<IsTruncated>true</IsTruncated><NextRecordName>a.</NextRecordName>"),
        page(sets=SOA.replace("<TTL>1", "<TTL>x")),
    ],
    ids=["empty", "html", "502", "no SOA", "no end", "no next", "loop", "bad TTL"],
)
async def test_unusable_listing_is_an_error_and_not_an_empty_zone(
    bench: Route53Bench, reply: Reply
) -> None:
    bench.aws.faults.append(Fault("GET", "/rrset", reply, times=3))
    with pytest.raises(ProviderTemporary):
        await bench.provider.read(ZONE, NAMES)


@pytest.mark.parametrize(
    ("reply", "kind"),
    [
        (error(500, "InternalFailure", "sorry"), OutcomeUnknown),
        (Reply(200, "<html/>"), OutcomeUnknown),
        (error(400, "InvalidChangeBatch", "The record set is protected"), ProviderRefusal),
        (error(400, "Throttling", "Rate exceeded"), ProviderTemporary),
    ],
)
async def test_failed_batch_is_classified(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch, reply: Reply, kind: type[ProviderError]
) -> None:
    monkeypatch.setattr("dnslb.providers.common.http_api.THROTTLE_PAUSES_S", (0.001,))
    await fence_of(bench).take(ZONE, TOKEN)
    bench.aws.faults.append(Fault("POST", "/rrset/", reply, times=2))
    with pytest.raises(kind):
        await fail_over(bench, WITHDRAWN)


@pytest.mark.parametrize("code", ["Throttling", "PriorRequestNotComplete"])
async def test_throttled_batch_is_repeated(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    monkeypatch.setattr("dnslb.providers.common.http_api.THROTTLE_PAUSES_S", (0.001, 0.001))
    bench.aws.faults.append(Fault("POST", "/rrset/", error(400, code, "busy"), times=2))
    assert await fail_over(bench, WITHDRAWN) == ["GET", "POST", "POST", "POST", "GET"]


async def test_no_call_is_made_before_retry_after(bench: Route53Bench) -> None:
    bench.aws.faults.append(Fault("GET", "", Reply(429, "slow down", {"Retry-After": "120"})))
    for _ in range(2):
        with pytest.raises(ProviderTemporary) as raised:
            await bench.provider.read(ZONE, NAMES)
        assert 60 < (raised.value.retry_after_s or 0) <= 120
    assert len(bench.aws.calls) == 1


@pytest.mark.parametrize(
    "action",
    ["ListHostedZones", "GetHostedZone", "ListResourceRecordSets", "ChangeResourceRecordSets"],
)
async def test_missing_permission_is_named(bench: Route53Bench, action: str) -> None:
    bench.aws.denied = {action}
    bench.restart({ZONE: bench.zone_id} if action == "GetHostedZone" else {})
    with pytest.raises(ProviderRefusal, match=f"must allow route53:{action} on"):
        await bench.provider.rehearse(ZONE, NAMES)


async def test_rehearsal_changes_nothing_and_finds_a_name_that_the_policy_omits(
    bench: Route53Bench,
) -> None:
    before = bench.aws.rrsets()
    bench.aws.writable = {MARKER, *NAMES}
    assert "IAM allows" in await bench.provider.rehearse(ZONE, NAMES)
    bench.aws.writable = {MARKER}
    with pytest.raises(ProviderRefusal, match=f"for {MARKER} TXT, {API} A"):
        await bench.provider.rehearse(ZONE, [API])
    assert bench.aws.rrsets() == before


# ---------------------------------------------------------------------------------- credentials


async def test_rotated_key_is_read_from_the_profile_after_a_rejection(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def rotate(key_id: str) -> None:
        bench.aws.keys = {key_id: (f"secret-of-{key_id}", "")}
        text = f"[dns]\naws_access_key_id={key_id}\naws_secret_access_key=secret-of-{key_id}\n"
        (tmp_path / "credentials").write_text(text)

    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    rotate("OLD")
    bench.restart(profile="dns")
    await bench.provider.read(ZONE, NAMES)
    rotate("NEW")
    await write(bench.provider, {WITHDRAWN.key: WITHDRAWN}, NAMES)
    assert addresses(bench) == ["192.0.2.1"]


async def test_expiring_credentials_are_refreshed(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def issue(token: str, expires: str) -> None:
        bench.aws.keys = {KEY_ID: (SECRET, token)}
        keys = {"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET, "SessionToken": token}
        (tmp_path / "issued").write_text(json.dumps({"Version": 1, "Expiration": expires, **keys}))

    command = shlex.join(["cat", str(tmp_path / "issued")])
    (tmp_path / "config").write_text(f"[profile dns]\ncredential_process = {command}\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setattr("dnslb.providers.route53.credentials.REFRESH_S_MAX", 60.0)
    issue("first-token", (datetime.now(UTC) + timedelta(minutes=5)).isoformat())
    bench.restart(profile="dns")
    await bench.provider.read(ZONE, NAMES)
    issue("second-token", "2999-01-01T00:00:00Z")
    assert await fail_over(bench, WITHDRAWN) == ["GET", "POST", "GET"]
    assert not any(text.startswith("< 403") for text in bench.dumped)


async def test_wrong_secret_is_explained_and_no_secret_is_shown(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = "session/token+value=="
    monkeypatch.setenv("AWS_SESSION_TOKEN", token)
    bench.aws.keys = {KEY_ID: ("another secret", token)}
    with pytest.raises(ProviderRefusal, match="check the AWS secret access key") as raised:
        await bench.provider.read(ZONE, NAMES)
    shown = "\n".join([str(raised.value), *bench.dumped])
    assert "x-amz-security-token:***" in shown
    assert not any(secret in shown for secret in (token, SECRET, "Signature="))


@pytest.mark.parametrize(
    ("profile", "text"),
    [(None, "no AWS credentials were found"), ("typo", "check route53-profile")],
)
async def test_missing_credentials_are_explained_without_a_call(
    bench: Route53Bench, monkeypatch: pytest.MonkeyPatch, profile: str | None, text: str
) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    bench.restart(profile=profile)
    with pytest.raises(ProviderError, match=text):
        await bench.provider.read(ZONE, NAMES)
    assert bench.aws.calls == []


@pytest.mark.parametrize(
    ("host", "region"),
    [
        ("route53.amazonaws.com", "us-east-1"),
        ("route53.amazonaws.com.cn", "cn-northwest-1"),
        ("route53.us-gov.amazonaws.com", "us-gov-west-1"),
        ("route53.amazonaws.eu", "eusc-de-east-1"),
        ("route53.us-gov.api.aws", "us-gov-west-1"),
        ("route53.global.api.aws", "us-east-1"),
        ("route53.global.api.amazonwebservices.com.cn", "cn-northwest-1"),
        ("vpce-1.route53.vpce.amazonaws.com.cn", "cn-northwest-1"),
        ("proxy.example.org", "us-east-1"),
    ],
)
async def test_signing_region_follows_the_partition(
    monkeypatch: pytest.MonkeyPatch, host: str, region: str
) -> None:
    use_fake_aws_credentials(monkeypatch)
    signed = await AwsCredentials(f"https://{host}").sign("GET", f"https://{host}/", b"")
    assert f"/{region}/route53/aws4_request" in signed.headers["Authorization"]


def test_missing_botocore_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "botocore", None)
    with pytest.raises(ConfigError, match="install dnslb with its route53 extra"):
        AwsCredentials("https://route53.amazonaws.com")
