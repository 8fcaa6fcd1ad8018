"""What ``dnslb steer`` writes and prints, with the Route 53 double and without a daemon."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dnslb.cli.steer import main
from dnslb.model.dns.rate_limit import RateLimit
from dnslb.providers.common.call_budget import CallBudget
from dnslb.providers.route53 import provider
from tests.cli.steer.plans import FRA, FRA_IP, NEW, NEW_IP, STANDBY_IP, WWW, ZONE
from tests.config.loading import MINIMAL_ARGV
from tests.doubles.route53_moto import MotoRoute53
from tests.providers.route53.harness import use_fake_aws_credentials

CONFIG = f"""
owner-id = "tests"
provider = "route53"
control-socket = "control.sock"
[lb]
"{FRA}" = ["{FRA_IP}"]
"{NEW}" = ["{NEW_IP}"]
[steer."{WWW}"]
pools = [{{ name = "{FRA}", weight = 90 }}, {{ name = "{NEW}", weight = 10 }}]
"""


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[MotoRoute53]:
    """Serve the published pools and a plain record at www, without a rate limit."""
    use_fake_aws_credentials(monkeypatch)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(main, "check_apply", AsyncMock())  # See test_preconditions.py.
    monkeypatch.setattr(
        provider, "CallBudget", lambda name, _: CallBudget(name, RateLimit(10_000, 1.0))
    )
    account = MotoRoute53()
    with account.serving():
        account.add_zone(ZONE)
        account.put_rrset(FRA, "A", 60, [FRA_IP])
        account.put_rrset(NEW, "A", 60, [NEW_IP])
        account.put_rrset(WWW, "A", 3600, [FRA_IP])
        Path("dnslb.toml").write_text(f'route53-url = "{account.url}"{CONFIG}')
        yield account


def steer(*arguments: str) -> int:
    return main.run([*arguments, "--config", "dnslb.toml", *MINIMAL_ARGV])


@pytest.mark.slow
def test_apply_keeps_txt_and_mx_records(aws):
    aws.put_rrset(WWW, "TXT", 60, ['"v=spf1 -all"'])
    aws.put_rrset(WWW, "MX", 60, ["10 mail.example.org."])
    assert steer("apply", "--yes") == 0
    (zone,) = aws.backend.zones.values()
    assert sorted(s.type for s in zone.rrsets if s.name == f"{WWW}.") == ["A", "A", "MX", "TXT"]


@pytest.mark.slow
def test_apply_does_not_overwrite_an_edit_made_during_its_prompt(aws, monkeypatch, capsys):
    def edit_and_confirm(question: str, flag_hint: str) -> str:
        aws.put_rrset(WWW, "A", 60, [STANDBY_IP])
        return "y"

    monkeypatch.setattr(main, "prompt_operator", edit_and_confirm)
    assert steer("apply") == 1
    assert "changed meanwhile" in capsys.readouterr().err
    assert aws.rrsets()[WWW, "A"] == (60, [STANDBY_IP])


@pytest.mark.slow
@pytest.mark.parametrize("action", ["apply", "undo"])
def test_dry_run_writes_nothing(aws, action):
    assert steer(action, WWW, "--yes", "--dry-run") == 0
    assert {call.method for call in aws.calls} == {"GET"}


@pytest.mark.slow
def test_plan_shows_what_the_name_would_lose_and_the_warnings_about_its_pools(aws, capsys):
    aws.add(WWW, "AAAA", 60, ["2001:db8::1"], SetIdentifier="a", Weight=1, HealthCheckId="h1")
    assert steer("plan") == 0
    output = capsys.readouterr().out
    assert "would no longer get: 2001:db8::1\n" in output
    assert "would no longer use: the Route 53 health check h1\n" in output
    assert f"the pool {FRA} has no standby" in output


@pytest.mark.slow
def test_apply_says_until_when_drains_are_unsafe_if_it_cannot_notify_the_daemon(aws, capsys):
    assert steer("apply", "--yes") == 0
    output = capsys.readouterr().out
    assert "may cache the previous records (TTL 3600)" in output
    assert f"warning: drains of {FRA_IP} are unsafe until 2" in output


@pytest.mark.slow
def test_plan_notes_the_unknown_ttl_of_a_replaced_alias(aws, capsys):
    assert steer("apply", "--yes") == 0
    config = Path("dnslb.toml")
    config.write_text(config.read_text().replace(f', {{ name = "{NEW}", weight = 10 }}', ""))
    assert steer("plan") == 0
    assert f"the replaced alias for the TTL of {NEW}" in capsys.readouterr().out
