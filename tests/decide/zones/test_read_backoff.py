"""A back-off ends with its cause (`guard.md` 3.18)."""

from dnslb.decide.zones.zone import ZoneState
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure, ZoneReading

NOW = Now(1000.0, 1000.0, 1_700_000_000.0)
WWW, NEW = "www.example.org", "new.example.org"


def test_read_that_succeeds_early_lets_a_new_name_be_read_at_once():
    zone = ZoneState("example.org")
    zone.record_read_failure(Failure("temporary", "no response"), NOW)
    assert not zone.needs_reading({WWW}, 300, NOW.mono)
    zone.record_reading(ZoneReading("example.org", frozenset({WWW}), {}), NOW)
    assert zone.needs_reading({WWW, NEW}, 300, NOW.mono)
