"""A removed load balancer's records stay until the operator decides about them."""

from __future__ import annotations

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.world import World, balancer, settings

WWW, OLD = "www.example.org", "old.example.org"
KEPT, GONE = balancer(WWW, "192.0.2.1"), balancer(OLD, "192.0.2.2", "2001:db8::2")


def reload(world: World, *names: str) -> None:
    world.settings = settings(*[lb for lb in (KEPT, GONE) if lb.name in names])
    world.feed(SettingsChanged(world.settings))


def released() -> World:
    world = World(settings(KEPT, GONE)).start()
    world.vote_all("up")
    world.wait(5)
    reload(world, WWW)
    return world


def test_released_records_stay_and_are_listed() -> None:
    world = released()
    world.wait(1000)
    assert world.dns(OLD) == ("192.0.2.2",)
    assert world.dns(OLD, "AAAA") == ("2001:db8::2",)
    assert world.status.released == (OLD,)
    assert world.kinds() == ["released"]


def test_release_of_a_short_name_suggests_the_full_name() -> None:
    world = released()
    for name in (WWW, OLD):
        reply = world.command("release", name.partition(".")[0])
        assert not reply.ok
        assert reply.sentence == f"this command requires the full name; did you mean {name}?"


def test_alert_for_a_released_name_without_records_reports_no_addresses() -> None:
    world = released()
    world.publish(OLD)
    world.publish(OLD, rtype="AAAA")
    assert world.command("sync").ok
    (row,) = world.status.attention
    assert row.sentence.endswith("has no addresses in DNS")
    assert row.next == f"to give up ownership and clear this alert, run dnslbctl release {OLD}"
    assert world.command("release", OLD).ok
    assert world.status.attention == ()


def test_completed_deletion_does_not_apply_when_the_name_is_released_again() -> None:
    """The approval ends with the deletion. A name that is added and removed again is only
    released.
    """
    world = released()
    assert world.command("release", OLD, delete=True).ok
    assert not world.dns(OLD)
    assert not world.dns(OLD, "AAAA")
    assert not world.status.operator.deletions
    assert not world.state.operator.deletions
    assert not world.status.released
    reload(world, WWW, OLD)
    world.vote_all("up")
    world.wait(5)
    assert world.dns(OLD) == ("192.0.2.2",)
    reload(world, WWW)
    world.wait(5)
    assert world.dns(OLD) == ("192.0.2.2",)
    assert world.status.released == (OLD,)


def test_pending_deletion_is_cancelled_if_the_name_is_configured_again() -> None:
    world = released()
    assert world.command("pause").ok
    assert world.command("release", OLD, delete=True).ok
    reload(world, WWW, OLD)
    world.vote_all("up")
    world.wait(5)
    assert not world.state.operator.deletions
    assert world.command("resume").ok
    reload(world, WWW)
    world.wait(5)
    assert world.dns(OLD) == ("192.0.2.2",)


def test_name_with_a_config_error_is_not_released() -> None:
    """Its records stay as they are, whatever is known of them (`safety.md` 3.4)."""
    faulty = LoadBalancer(OLD, (), fault="its configuration has a mistake: x")
    world = World(settings(KEPT, GONE)).start()
    world.vote_all("up")
    world.wait(5)
    successor = World(settings(KEPT, faulty), records=world.records, state=world.state)
    stateless = World(settings(KEPT, faulty), records=world.records)
    for again in (successor, stateless):
        again.start()
        again.vote_all("up")
        again.wait(1000)
        assert again.dns(OLD) == ("192.0.2.2",)
        assert not again.status.released
        assert not again.command("release", OLD, delete=True).ok
        assert again.dns(OLD, "AAAA") == ("2001:db8::2",)
        [row] = [row for row in again.status.attention if row.subject == OLD]
        assert (row.severity, row.kind) == ("critical", "frozen")
        assert row.next.startswith("fix the configuration")
    successor.settings = settings(KEPT, balancer(OLD, "192.0.2.3"))
    successor.feed(SettingsChanged(successor.settings))
    successor.vote_all("up")
    successor.wait(5)
    assert successor.dns(OLD) == ("192.0.2.3",)


def test_a_pause_holds_a_deletion_back() -> None:
    world = released()
    assert world.command("pause").ok
    assert world.command("release", OLD, delete=True).ok
    world.wait(5)
    assert world.dns(OLD) == ("192.0.2.2",)
    assert world.command("resume").ok
    assert world.dns(OLD) == ()


def test_externally_changed_record_is_not_deleted() -> None:
    world = released()
    world.publish(OLD, "203.0.113.9")
    assert world.command("release", OLD, delete=True).ok
    world.command("sync")
    assert world.dns(OLD) == ("203.0.113.9",)
    assert "was not deleted" in " ".join(row.sentence for row in world.status.attention)


def test_a_released_name_can_be_forgotten() -> None:
    world = released()
    assert world.command("release", OLD).ok
    assert world.dns(OLD) == ("192.0.2.2",)
    assert not world.status.released
    assert not [key for key in world.state.checkpoint.owned if key.name == OLD]


def test_pending_deletion_in_a_zone_that_no_longer_exists_can_be_cancelled() -> None:
    """The domain was given up, and with it its zone."""
    world = released()
    world.refuse_reads("there is no such zone")
    world.command("sync")
    assert world.command("release", OLD, delete=True).ok
    world.wait(100)
    (row,) = [row for row in world.status.attention if row.kind == "released"]
    assert "not been deleted yet" in row.sentence
    assert row.next.endswith(f"run dnslbctl release {OLD}")
    assert world.command("release", OLD).ok
    world.wait(5)
    assert not world.status.released
    assert not world.state.operator.deletions


def test_a_configured_name_is_not_released() -> None:
    answer = released().command("release", WWW, delete=True)
    assert not answer.ok
    assert "still configured" in answer.sentence
