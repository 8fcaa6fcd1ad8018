"""While an address is down and withdrawn, a zone that no name server covers is read every 20 s."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import PublicationChecked, SettingsChanged
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.records import (
    Capabilities,
    ConfirmedRRset,
    Failure,
    ServerLag,
    VerificationReport,
    ZoneReading,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

WWW, ZONE = "www.example.org", "example.org"
IP_A, IP_B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"


class ReadRecordingSim(ControllerSim):
    """A simulation that records its reads. ``proxied_names`` are behind the provider's proxy."""

    proxied_names: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        super().__post_init__()
        self.zones_read: list[str] = []

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        self.zones_read.append(zone)
        reading = super()._read(zone, names)
        assert isinstance(reading, ZoneReading)
        return replace(reading, calls=1, proxied=self.proxied_names)

    def start_and_withdraw(self, address: str) -> ReadRecordingSim:
        """Start with healthy addresses, and then withdraw ``address``."""
        self.start().vote_all("up")
        self.wait(70)
        self.zones_read.clear()
        self.vote_all({address: "down"})
        return self

    def confirm_at_name_servers(self) -> None:
        confirmations = tuple(
            ConfirmedRRset(rrset, 0.0) for rrset in self.expected_rrsets_by_zone[ZONE].values()
        )
        self.feed(PublicationChecked(VerificationReport(ZONE, seen=confirmations)))


@pytest.mark.parametrize("is_drained", [False, True])
def test_restored_address_is_withdrawn_again(is_drained: bool) -> None:
    sim = ReadRecordingSim(settings(make_balancer(WWW, IP_A, IP_B))).start_and_withdraw(IP_B)
    if is_drained:
        assert sim.command("drain", IP_B).ok
    for _ in range(5):
        sim.publish(WWW, IP_A, IP_B)
        sim.wait(20)
        assert sim.dns(WWW) == (IP_A,)


def test_restored_rrset_that_dnslb_had_deleted_is_unmanaged_and_raises_a_critical_alert() -> None:
    sim = ReadRecordingSim(settings(make_balancer(WWW, IP_A, IPV6))).start_and_withdraw(IPV6)
    sim.wait(LAST_IPV6_WAIT_S)
    sim.publish(WWW, IPV6, rtype="AAAA")
    sim.wait(50.1)
    assert {"failover-blocked", "held-first-contact"} <= set(sim.alert_kinds())


def test_restored_address_that_cannot_be_withdrawn_raises_a_critical_alert() -> None:
    sim = ReadRecordingSim(settings(make_balancer(WWW, IP_A, IP_B))).start_and_withdraw(IP_B)
    sim.publish(WWW, IP_A, IP_B)
    sim.holds_writes = True
    sim.wait(50.1)
    assert "failover-blocked" in sim.alert_kinds()


@pytest.mark.parametrize("resolution", ["recovery", "removal"])
def test_one_read_covers_a_zones_names_until_no_address_is_down(resolution: str) -> None:
    other_lb = make_balancer("www.example.net", IP_A)
    lbs = [make_balancer(f"n{i}.{ZONE}", IP_A, IP_B) for i in range(5)]
    sim = ReadRecordingSim(settings(other_lb, *lbs), (ZONE, "example.net")).start_and_withdraw(IP_B)
    sim.wait(19)
    assert sim.zones_read == []
    sim.wait(42)
    assert sim.zones_read == [ZONE] * 3
    if resolution == "recovery":
        sim.vote_all("up")
    else:
        sim.feed(SettingsChanged(settings(other_lb, make_balancer(WWW, IP_A))))
    sim.zones_read.clear()
    sim.wait(150)
    assert sim.zones_read == []


@pytest.mark.parametrize("down_s", [5, 3600])
def test_failed_address_is_watched_for_ten_minutes_after_its_removal(down_s: int) -> None:
    sim = ReadRecordingSim(settings(make_balancer(WWW, IP_A, IP_B))).start_and_withdraw(IP_B)
    sim.wait(down_s)
    sim.feed(SettingsChanged(settings(make_balancer(WWW, IP_A))))
    for _ in range(29):  # Unlike the repair of another edit, this one never backs off.
        sim.publish(WWW, IP_A, IP_B)
        sim.wait(20)
        assert sim.dns(WWW) == (IP_A,)
    sim.wait(800)
    sim.zones_read.clear()
    sim.wait(600)
    assert len(sim.zones_read) == 600 / sim.settings.download_interval_s


def test_removed_address_is_watched_after_a_restart() -> None:
    old_sim = ReadRecordingSim(settings(make_balancer(WWW, IP_A, IP_B))).start_and_withdraw(IP_B)
    old_sim.wait(5)
    sim = ReadRecordingSim(
        settings(make_balancer(WWW, IP_A)), records=old_sim.records, state=old_sim.state
    )
    sim.now = old_sim.now
    sim.start().vote_all("up")
    sim.wait(500)
    sim.publish(WWW, IP_A, IP_B)
    sim.wait(20)
    assert sim.dns(WWW) == (IP_A,)


def test_zone_is_left_to_the_verifier_while_its_name_servers_respond() -> None:
    sim = ReadRecordingSim(
        settings(make_balancer(WWW, IP_A, IP_B), unverified=None)
    ).start_and_withdraw(IP_B)
    sim.wait(21)
    assert sim.zones_read == [], "the verifier has yet to report"
    lag = ServerLag("ns2", False, "returns old records", (), 1, sim.now.wall, overdue=False)
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(lag,))))
    sim.wait(21)
    assert sim.zones_read == [ZONE], "the name servers have not confirmed the withdrawal"
    sim.confirm_at_name_servers()
    sim.wait(100)
    assert sim.zones_read == [ZONE]
    sim.feed(PublicationChecked(VerificationReport(ZONE, silent=True)))
    sim.wait(21)
    assert sim.zones_read == [ZONE] * 2


def test_proxied_name_is_read_although_its_zone_is_verified() -> None:
    sim = ReadRecordingSim(
        settings(
            make_balancer(WWW, IP_A, IP_B), make_balancer(f"api.{ZONE}", IP_A), unverified=None
        )
    )
    sim.proxied_names = frozenset({WWW})
    sim.publish(WWW, IP_A, IP_B)
    sim.start().vote_all("up")
    sim.wait(5)
    sim.confirm_at_name_servers()
    sim.publish(WWW, IP_A)
    sim.vote_all({IP_B: "down"})
    sim.confirm_at_name_servers()
    assert sim.status.zones[ZONE].is_confirmed
    sim.zones_read.clear()
    sim.wait(41)
    assert sim.zones_read == [ZONE] * 2


def test_reads_stay_within_half_of_the_rate_limit_and_delay_no_withdrawal() -> None:
    """Rule 3.15 of `guard.md`."""
    zones = tuple(f"zone{n}.example" for n in range(8))
    lbs = [make_balancer(f"www.{zone}", IP_A, IP_B, IPV6) for zone in zones]
    capabilities = Capabilities(call_limits=CallLimits((RateLimit(30, 60.0),), 1, 1))
    sim = ReadRecordingSim(settings(*lbs, capabilities=capabilities), zones).start_and_withdraw(
        IP_B
    )
    sim.wait(300)
    assert len(sim.zones_read) <= 75
    assert min(map(sim.zones_read.count, zones)) > 300 / sim.settings.download_interval_s
    sim.vote_all({IPV6: "down"})
    sim.wait(LAST_IPV6_WAIT_S)
    assert not any(sim.dns(lb.name, "AAAA") for lb in lbs)
