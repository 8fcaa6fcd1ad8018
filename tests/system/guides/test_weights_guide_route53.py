"""Follows the weights and geo guide against the Route 53 double, which serves no DNS."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from dnslb.cli.steer import main as steer_command
from dnslb.providers.route53.codec import RecordSet, encode_change_batch
from tests.doubles.route53_moto import MotoRoute53
from tests.doubles.route53_routing import InvalidBatch, apply_batch, stored_fields
from tests.providers.route53.harness import use_fake_aws_credentials
from tests.system.guides.steering_harness import (
    CANARY,
    FRA_IP,
    FRA_POOL,
    IAD_IP,
    IAD_POOL,
    LOCATIONS,
    NEW_IP,
    NEW_POOL_NAME,
    POOLS,
    WITHOUT_CANARY,
    WWW,
    ZONE,
    SteeringHarness,
    harness,
)
from tests.system.ports import HOST

pytestmark = pytest.mark.slow

__all__ = ["harness"]


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch) -> Iterator[MotoRoute53]:
    use_fake_aws_credentials(monkeypatch)
    account = MotoRoute53()
    with account.serving():
        account.add_zone(ZONE)
        yield account


def route53_toml(aws: MotoRoute53) -> str:
    return f'provider = "route53"\nroute53-url = "{aws.url}"\n'


def routes(aws: MotoRoute53, field: str, rtype: str = "A") -> list[tuple[str, Any]]:
    """Return the first label of the target, and ``field``, of each record set of www."""
    (zone,) = aws.backend.zones.values()
    sets = [stored_fields(s) for s in zone.rrsets if (s.name, s.type) == (f"{WWW}.", rtype)]
    return sorted(((s["AliasTarget"]["DNSName"].split(".")[0], s[field]) for s in sets), key=str)


def test_each_policy_replaces_the_previous_records_in_one_batch(
    aws: MotoRoute53, harness: SteeringHarness
) -> None:
    def apply(*tables: str) -> None:
        harness.write(POOLS, *tables)
        call_count = len(aws.calls)
        harness.steer("apply", "--yes")
        assert sum(f">{WWW}.<".encode() in call.body for call in aws.calls[call_count:]) == 1
        harness.steer("plan", "--check")

    aws.add(WWW, "A", 60, [FRA_IP, IAD_IP], SetIdentifier="by hand", Weight=0, HealthCheckId="h")
    aws.add(WWW, "TXT", 60, ['"kept"'])
    harness.start_with(route53_toml(aws), POOLS, IAD_POOL)
    apply(CANARY)
    assert routes(aws, "Weight") == [("fra", 90), ("new", 10)]
    (saved,) = harness.directory.glob("*.replaced-*")
    assert "HealthCheckId=h SetIdentifier='by hand' TTL=60" in saved.read_text()
    apply(CANARY.replace("10", "0").replace("90", "255"))
    assert routes(aws, "Weight") == [("fra", 255)]
    locations = LOCATIONS.replace("cdn", "www")
    apply(locations)
    assert routes(aws, "GeoLocation") == [
        ("fra", {"ContinentCode": "EU"}),
        ("fra", {"CountryCode": "TR"}),
        ("iad", {"CountryCode": "*"}),
    ]
    latency = locations.replace('continent:EU", "country:TR', "aws:eu-central-1")
    apply(latency.replace("default", "aws:us-east-1"))
    harness.write(POOLS, latency.replace("default", "aws:us-middle-1"))
    assert "invalid ResourceRecordSetRegion" in harness.steer("apply", "--yes", exit_code=1)
    assert routes(aws, "Region") == [("fra", "eu-central-1"), ("iad", "us-east-1")]
    tables = harness.tables
    harness.reload(tables, f'[lb."{WWW}"]\nendpoints = ["http://{FRA_IP}/healthz"]')
    harness.wait(lambda: "run dnslb steer undo" in json.dumps(harness.json("status")))
    harness.reload(tables)
    harness.wait_sentence("not applied")
    harness.reload(tables.replace("us-middle-1", "us-east-1"))
    harness.wait_sentence("verify-servers is off")
    harness.steer("undo", WWW, "--yes")
    assert aws.rrsets()[WWW, "A"] == (60, [FRA_IP, IAD_IP])
    assert aws.rrsets()[WWW, "TXT"] == (60, ['"kept"'])


def test_pool_cannot_be_deleted_while_an_alias_points_to_it(
    aws: MotoRoute53, harness: SteeringHarness
) -> None:
    harness.start_with(route53_toml(aws), POOLS)
    harness.write(POOLS, CANARY)
    harness.steer("apply", "--yes")
    harness.reload(FRA_POOL, WITHOUT_CANARY)
    harness.wait_sentence("not applied")
    assert f"run dnslb steer apply {WWW} " in harness.refused_deletion(NEW_POOL_NAME)
    assert aws.rrsets()[NEW_POOL_NAME, "A"] == (60, [NEW_IP])
    harness.steer("apply", "--yes")
    assert harness.ctl("release", NEW_POOL_NAME, "--delete", "--yes").returncode == 0
    harness.wait(lambda: (NEW_POOL_NAME, "A") not in aws.rrsets())


@pytest.mark.parametrize("protects_targets", [False, True])
def test_alias_to_a_failed_address_family_blocks_no_failover(
    aws: MotoRoute53, harness: SteeringHarness, protects_targets: bool
) -> None:
    monitor = f"http://{HOST}:{harness.endpoints[0].port}/healthz"
    ipv6 = f'{{ monitor = "{monitor}", address = "2001:db8::1", site = "fra" }},'
    pools = POOLS.replace("endpoints = [", f"endpoints = [{ipv6}", 1)
    harness.start_with(route53_toml(aws), pools)
    harness.write(pools, CANARY)
    assert f"new.pool.{ZONE} has no AAAA records" in harness.steer("apply", "--yes")
    assert routes(aws, "Weight", "AAAA") == [("fra", 90)]
    harness.reload()
    harness.wait_sentence(f"{NEW_POOL_NAME} publishes no IPv6 address")
    aws.protects_alias_targets = protects_targets
    harness.endpoints[0].down()
    harness.wait(lambda: aws.rrsets().get((f"fra.pool.{ZONE}", "A")) == (60, [IAD_IP]))
    harness.steer("plan", "--check")


@pytest.mark.parametrize(("reply", "error"), [("y", "changed meanwhile"), ("", "not confirmed")])
def test_edit_during_the_prompt_is_not_overwritten(
    aws: MotoRoute53,
    harness: SteeringHarness,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    reply: str,
    error: str,
) -> None:
    def edit_and_reply(question: str, flag_hint: str) -> str:
        aws.put_rrset(WWW, "A", 60, [NEW_IP])
        return reply

    aws.put_rrset(f"fra.pool.{ZONE}", "A", 60, [FRA_IP])
    harness.provider_toml = f'owner-id = "tests"\n{route53_toml(aws)}'
    harness.write(POOLS, CANARY)
    monkeypatch.setattr(steer_command, "prompt_operator", edit_and_reply)
    assert steer_command.run(["undo", WWW, "--config", str(harness.config)]) == 1
    assert error in capsys.readouterr().err
    assert aws.rrsets()[WWW, "A"] == (60, [NEW_IP])


def test_cname_pools_are_aliased_except_at_the_apex(
    aws: MotoRoute53, harness: SteeringHarness
) -> None:
    pools = "".join(
        f'[lb."{pool}.pool.{ZONE}"]\nrecord = "CNAME"\nendpoints = ["https://{pool}.example.net"]\n'
        for pool in ("fra", "new")
    )
    harness.provider_toml = f'owner-id = "tests"\n{route53_toml(aws)}'
    harness.write(pools, CANARY)
    assert "no pool is published" in harness.steer("undo", WWW, "--yes", exit_code=1)
    for pool in ("fra", "new"):
        aws.put_rrset(f"{pool}.pool.{ZONE}", "CNAME", 60, [f"{pool}.example.net."])
    assert f"{WWW}. CNAME DNSName=new.pool.{ZONE}." in harness.steer("plan")
    harness.steer("undo", WWW, "--yes")
    assert aws.rrsets()[WWW, "CNAME"] == (60, ["fra.example.net."])
    harness.write(pools, CANARY.replace(WWW, ZONE))
    assert "cannot coexist with the NS records" in harness.steer("plan", exit_code=1)


@pytest.mark.parametrize(
    ("action", "rtype", "fields", "error"),
    [
        ("CREATE", "AAAA", {"SetIdentifier": "b", "Weight": "1"}, "target was not found"),
        ("CREATE", "A", {"SetIdentifier": "b", "Weight": "256"}, "invalid ResourceRecordSetWeight"),
        ("CREATE", "A", {"SetIdentifier": "a", "Weight": "1"}, "already exists"),
        ("CREATE", "A", {"SetIdentifier": "b", "Region": "us-east-1"}, "another routing policy"),
        ("CREATE", "A", {"SetIdentifier": "b", "Weight": "1", "TTL": "5"}, "has no TTL"),
        ("CREATE", "A", {"Weight": "1"}, "SetIdentifier"),
        ("CREATE", "CNAME", {}, "conflicts"),
        ("DELETE", "A", {"SetIdentifier": "a", "Weight": "1"}, "do not match"),
    ],
)
def test_double_rejects_what_the_api_reference_rejects(
    aws: MotoRoute53, action: str, rtype: str, fields: dict[str, str], error: str
) -> None:
    aws.add_routed(WWW)
    aws.put_rrset(f"up.{ZONE}", "A", 60, [FRA_IP])
    ((zone_id, zone),) = aws.backend.zones.items()
    alias = {"HostedZoneId": zone_id, "DNSName": f"up.{ZONE}.", "EvaluateTargetHealth": "false"}
    leaves = (*fields.items(), *((f"AliasTarget/{key}", value) for key, value in alias.items()))
    body = encode_change_batch([(action, RecordSet(WWW, rtype, 0, (), leaves=leaves))])
    with pytest.raises(InvalidBatch, match=error):
        apply_batch(zone, body)
