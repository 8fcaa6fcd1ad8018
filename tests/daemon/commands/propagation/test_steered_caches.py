"""Which drains wait for the records that ``dnslb steer`` has replaced."""

import pytest

from dnslb.daemon.commands.propagation.steered_caches import replaced_record_expiries
from dnslb.daemon.commands.routes.affected_records import Record
from dnslb.model.steered_facts import ReplacedRecord, SteeredFacts
from tests.cli.steer.plans import FRA, FRA_IP, NEW_IP, WWW, ZONE
from tests.doubles.operations import make_status


@pytest.mark.parametrize(
    ("name", "old_addresses", "expiries"),
    [
        (FRA, (FRA_IP,), [5000.0]),
        (f"{FRA}@second", (FRA_IP,), [5000.0]),
        (WWW, (FRA_IP,), [5000.0]),
        (FRA, (), [5000.0]),
        (FRA, (NEW_IP,), []),
        (f"api.{ZONE}", (FRA_IP,), []),
    ],
)
def test_drain_waits_if_the_replaced_record_may_have_had_the_address(name, old_addresses, expiries):
    replaced = ReplacedRecord(ttl=3600, addresses=old_addresses, pools=(FRA,), until_wall=5000.0)
    status = make_status(steered_facts={WWW: SteeredFacts(replaced=(replaced,))})
    record = Record(name, FRA_IP, ZONE, is_published=False, ttl=60)
    assert list(replaced_record_expiries(status, record)) == expiries
