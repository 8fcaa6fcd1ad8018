"""The fencing rules of `leadership.md` 2.1 to 2.3 and 3.1: the marker is taken before any write."""

from collections.abc import Iterable

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    ClaimMarker,
    Event,
    LeaseChanged,
    MarkerClaimEnded,
    ReadZone,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.model.dns.records import Capabilities, Failure, ZoneReading
from dnslb.model.election.lease import FencingToken
from dnslb.model.state.decision_settings import ProviderSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.healthy_setup import NAME, THREE_IPS, start_sim

pytestmark = pytest.mark.slow

FENCING_CAPABILITIES = Capabilities(fenced=True, marked=True, shared=True)
EXAMPLE_NET_NAME = "www.example.net"
FOREIGN_TOKEN = FencingToken("others", 9, 9, "x")


def two_zone_sim(capabilities: Capabilities = FENCING_CAPABILITIES) -> ControllerSim:
    balancers = make_balancer(NAME, *THREE_IPS), make_balancer(EXAMPLE_NET_NAME, *THREE_IPS)
    sim = ControllerSim(
        settings(*balancers, capabilities=capabilities), ("example.org", "example.net")
    )
    sim.start()
    sim.vote_all("up")
    sim.wait(4)
    assert (sim.dns(NAME), sim.dns(EXAMPLE_NET_NAME)) == (THREE_IPS, THREE_IPS)
    return sim


def fenced_sim(**options: object) -> ControllerSim:
    return start_sim(capabilities=FENCING_CAPABILITIES, **options)


def test_deposed_writer_is_fenced_out_and_changes_nothing() -> None:
    """Rule 2.1 of `leadership.md`."""
    sim = fenced_sim()
    sim.markers_by_zone["example.org"] = sim.token._replace(term=1, nonce="n2")
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns(NAME) == THREE_IPS
    assert len(sim.fence_out_reasons) == 1
    assert sim.alert_kinds()[0] == "resigned"
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(600)
    assert (sim.dns(NAME), len(sim.fence_out_reasons), sim.marker_claim_count) == (THREE_IPS, 1, 1)
    del sim.markers_by_zone["example.org"]
    sim.feed(LeaseChanged(sim.make_lease(term=2, nonce="n3")))
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS[2:]
    assert "resigned" not in sim.alert_kinds()


def test_marker_is_acquired_once_per_lease() -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = fenced_sim()
    assert sim.markers_by_zone == {"example.org": sim.token}
    sim.wait(900)
    sim.command("sync")
    sim.settings = settings(
        make_balancer(NAME, *THREE_IPS),
        make_balancer("api.example.org", "192.0.2.9"),
        capabilities=FENCING_CAPABILITIES,
    )
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(4)
    assert sim.dns("api.example.org") == ("192.0.2.9",)
    assert sim.marker_claim_count == 1


@pytest.mark.parametrize(
    "token",
    [None, FencingToken("owner", 0, 0, "a person's"), FencingToken("owner", 1, 0, "r1.before")],
    ids=["gone", "adopted", "restored"],
)
def test_missing_or_older_marker_is_reacquired(
    token: FencingToken | None,
) -> None:
    """Rule 2.2: a recreated or restored zone affects only that zone, and needs no operator."""
    sim = two_zone_sim()
    sim.run_nonces = frozenset({"r1.before", sim.token.nonce})
    sim.markers_by_zone.pop("example.org")
    if token is not None:
        sim.markers_by_zone["example.org"] = token
    sim.publish(NAME)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(300)
    assert (sim.dns(NAME), sim.dns(EXAMPLE_NET_NAME)) == (THREE_IPS[1:], THREE_IPS[1:])
    assert sim.markers_by_zone["example.org"] == sim.token
    assert sim.fence_out_reasons == []
    assert {*sim.alert_kinds()} == {"drift-restored", "outage", "degraded"}


def test_marker_from_a_cloned_state_directory_fences_this_instance_out() -> None:
    """Rule 2.2: the clone took the marker with our epoch and term, so one of the two must stop."""
    sim = two_zone_sim()
    sim.run_nonces = frozenset({"r1.before", sim.token.nonce})
    clone_token = sim.markers_by_zone["example.org"] = sim.token._replace(nonce="r2.copy")
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(600)
    assert (sim.markers_by_zone["example.org"], sim.dns(NAME)) == (clone_token, THREE_IPS)
    assert len(sim.fence_out_reasons) == 1
    alert = sim.status.attention[0]
    assert (alert.kind, alert.severity) == ("resigned", "critical")
    assert "a copy of this state directory" in alert.sentence
    assert "dnslb fence reset ZONE --config FILE" in alert.next


def test_foreign_marker_blocks_writes_only_in_its_zone() -> None:
    """Rule 2.3 of `leadership.md`."""
    sim = two_zone_sim()
    sim.markers_by_zone["example.org"] = FOREIGN_TOKEN
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(300)
    assert (sim.dns(NAME), sim.dns(EXAMPLE_NET_NAME)) == (THREE_IPS, THREE_IPS[1:])
    assert (sim.markers_by_zone["example.org"], sim.fence_out_reasons) == (FOREIGN_TOKEN, [])
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert "dnslb adopt example.org --config FILE" in alert.sentence


def test_a_foreign_marker_is_noticed_before_a_failover() -> None:
    """Rule 2.3 of `leadership.md`."""
    sim = two_zone_sim()
    sim.markers_by_zone["example.org"] = FOREIGN_TOKEN
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert "dnslb adopt example.org --config FILE" in alert.sentence
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(300)
    assert (sim.dns(NAME), sim.dns(EXAMPLE_NET_NAME)) == (THREE_IPS, THREE_IPS[1:])
    assert (sim.markers_by_zone["example.org"], sim.fence_out_reasons) == (FOREIGN_TOKEN, [])


@pytest.mark.parametrize("token", [FOREIGN_TOKEN, None], ids=["foreign", "gone"])
def test_periodic_read_checks_the_marker_if_writes_are_not_fenced(
    token: FencingToken | None,
) -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = two_zone_sim(Capabilities(marked=True, shared=True))
    sim.wait(900)
    assert (sim.alert_kinds(), sim.marker_claim_count) == ([], 2)
    if token is None:
        del sim.markers_by_zone["example.org"]
    else:
        sim.markers_by_zone["example.org"] = token
    sim.wait(300)
    assert sim.markers_by_zone["example.org"] == (token or sim.token)
    assert sim.alert_kinds() == ([] if token is None else ["zone-error"])
    assert (sim.fence_out_reasons, sim.dns(NAME)) == ([], THREE_IPS)


def test_a_newer_marker_of_ours_is_noticed_before_a_failover() -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = two_zone_sim()
    sim.markers_by_zone["example.org"] = sim.token._replace(term=1, nonce="n2")
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert len(sim.fence_out_reasons) == 1
    assert sim.alert_kinds()[0] == "resigned"


def test_a_marker_that_cannot_be_read_or_is_still_ours_changes_nothing() -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = two_zone_sim()
    old_kinds = sim.alert_kinds()
    sim.feed(ZonesPossiblyChanged(("example.org", "example.net")))
    sim.markers_by_zone["example.org"] = FOREIGN_TOKEN
    sim.marker_read_failures.append(Failure("temporary", "the server is busy"))
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert not sim.marker_read_failures
    assert (sim.alert_kinds(), sim.fence_out_reasons, sim.marker_claim_count) == (old_kinds, [], 2)
    sim.markers_by_zone["example.org"] = sim.token
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(4)
    assert (sim.dns(NAME), sim.marker_claim_count) == (THREE_IPS[1:], 2)


def test_newer_marker_found_during_acquisition_fences_out_without_retry() -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = ControllerSim(
        settings(make_balancer(NAME, *THREE_IPS), capabilities=FENCING_CAPABILITIES)
    )
    sim.markers_by_zone["example.org"] = FencingToken("owner", 1, 5, "n9")
    sim.start()
    sim.vote_all("up")
    sim.wait(600)
    assert (sim.applied_plans, sim.marker_claim_count, len(sim.fence_out_reasons)) == ([], 1, 1)


def test_marker_acquisition_with_unknown_outcome_is_retried() -> None:
    """Rule 2.2 of `leadership.md`."""
    sim = ControllerSim(
        settings(make_balancer(NAME, *THREE_IPS), capabilities=FENCING_CAPABILITIES)
    )
    sim.fence_failures.append(Failure("unknown", "sent, and no answer came"))
    sim.start()
    sim.vote_all("up")
    sim.wait(10)
    assert (sim.dns(NAME), sim.marker_claim_count) == (THREE_IPS, 2)


def test_foreign_marker_at_startup_is_kept_and_blocks_no_other_zone() -> None:
    """Rule 2.3 of `leadership.md`."""
    balancers = make_balancer(NAME, *THREE_IPS), make_balancer("www.example.net", "192.0.2.9")
    sim = ControllerSim(
        settings(*balancers, capabilities=FENCING_CAPABILITIES), ("example.org", "example.net")
    )
    sim.markers_by_zone["example.org"] = FOREIGN_TOKEN
    sim.start()
    sim.vote_all("up")
    sim.wait(600)
    assert sim.dns(NAME) == ()
    assert sim.markers_by_zone["example.org"] == FOREIGN_TOKEN
    assert sim.dns("www.example.net") == ("192.0.2.9",)
    assert sim.fence_out_reasons == []
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-error"]
    assert alert.severity == "critical"
    assert "dnslb adopt example.org --config FILE" in alert.sentence
    sim.markers_by_zone["example.org"] = FencingToken("owner", 0, 0, "adopted")
    sim.command("sync")
    assert sim.dns(NAME) == THREE_IPS


def test_the_marker_is_taken_before_the_zone_is_read() -> None:
    """Rule 3.1 of `leadership.md`."""
    sim = ControllerSim(
        settings(make_balancer(NAME, *THREE_IPS), capabilities=FENCING_CAPABILITIES)
    )
    sim.fence_failures.append(Failure("temporary", "the server is busy"))
    actions: list[Action] = sim.start(with_lease=False).feed(LeaseChanged(sim.make_lease()))
    assert [type(i) for i in actions if isinstance(i, ClaimMarker | ReadZone)] == [ClaimMarker]
    sim.wait(0.3)
    assert sim.marker_claim_count == 1
    sim.vote_all("up")
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS


def test_zone_read_before_the_marker_was_acquired_is_read_again() -> None:
    """Rule 3.1 of `leadership.md`."""
    sim = fenced_sim()
    sim.holds_reads = True
    sim.command("sync")
    sim.publish(NAME, "192.0.2.3")
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    (request,) = sim.pending_reads
    sim.finish_read(ZoneReading("example.org", request.names, {}))
    assert sim.applied_plans[1:] == []
    assert len(sim.pending_reads) == 1
    sim.finish_read()
    assert sim.dns(NAME) == THREE_IPS
    assert sim.markers_by_zone["example.org"].term == 1


def test_a_zone_is_read_again_after_its_marker_was_taken_again() -> None:
    """Rule 3.1 of `leadership.md`."""
    sim = start_sim(capabilities=Capabilities(marked=True, shared=True))
    sim.holds_reads = True
    del sim.markers_by_zone["example.org"]
    sim.wait(300)
    sim.finish_read()
    assert sim.markers_by_zone == {"example.org": sim.token}
    assert len(sim.pending_reads) == 1


def test_the_marker_is_taken_at_once_and_the_zone_read_after_the_wait() -> None:
    """Rule 2.4: a predecessor that is still running is fenced out during the wait."""
    capabilities = Capabilities(marked=True, shared=True, write_s_max=10.0)
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), capabilities=capabilities)).start(
        with_lease=False
    )
    sim.vote_all("up")
    sim.wait(4)
    sim.holds_reads = True
    sim.feed(LeaseChanged(sim.make_lease(is_clean_start=False)))
    assert sim.markers_by_zone == {"example.org": sim.token}
    sim.wait(9.9)
    assert sim.pending_reads == []
    sim.wait(0.2)
    assert len(sim.pending_reads) == 1


class SlowFenceSim(ControllerSim):
    """A slow fence. ``taking`` has the tokens whose marker update has no response yet."""

    def _execute(self, intent: Action) -> Iterable[Event]:
        if not isinstance(intent, ClaimMarker):
            return super()._execute(intent)
        self.__dict__.setdefault("taking", []).append(intent.token)
        return []


def test_slow_marker_acquisition_is_requested_once_per_lease() -> None:
    """Rule 2.2: the response to an older lease's request does not count for the newer lease."""
    sim = SlowFenceSim(settings(make_balancer(NAME, *THREE_IPS), capabilities=FENCING_CAPABILITIES))
    sim.start()
    sim.wait(60)
    old_token = sim.token
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    sim.holds_reads = True
    sim.feed(MarkerClaimEnded("example.org", old_token, None))
    sim.wait(60)
    assert sim.taking == [old_token, sim.token]  # type: ignore[attr-defined]
    assert sim.pending_reads == []
    sim.feed(MarkerClaimEnded("example.org", sim.token, None))
    assert len(sim.pending_reads) == 1


def test_nothing_is_written_while_the_marker_is_being_taken_again() -> None:
    """Rule 3.1 of `leadership.md`."""
    capabilities = Capabilities(marked=True, shared=True)
    sim = SlowFenceSim(settings(make_balancer(NAME, *THREE_IPS), capabilities=capabilities))
    sim.start()
    sim.markers_by_zone["example.org"] = sim.token
    sim.feed(MarkerClaimEnded("example.org", sim.token, None))
    sim.vote_all("up")
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS
    del sim.markers_by_zone["example.org"]
    sim.wait(300)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS
    sim.markers_by_zone["example.org"] = sim.token
    sim.feed(MarkerClaimEnded("example.org", sim.token, None))
    assert sim.dns(NAME) == THREE_IPS[1:]


def test_marker_lists_all_names_even_if_their_zone_lookups_finish_separately() -> None:
    names = ("old.example.org", "www.example.org")
    provider = ProviderSettings("bind", capabilities=Capabilities(fenced=True, marked=True))
    lbs = [make_balancer(name, "192.0.2.1") for name in names]
    sim = ControllerSim(settings(*lbs, providers=(provider,))).start()
    assert sim.listed_names_by_zone["example.org"] == names
