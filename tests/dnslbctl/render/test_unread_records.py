"""The reason that status and the endpoint table give for unknown DNS records."""

from dnslbctl.render.status import unread_records_reason
from tests.dnslbctl.render.messages import status
from tests.dnslbctl.sample_data import DAEMON_SAMPLES


def test_records_are_not_read_yet_only_where_they_will_be_read() -> None:
    status_json = status(DAEMON_SAMPLES["well"].status)
    assert unread_records_reason(status_json) == "DNS records not read yet"
    status_json |= {"role": "follower", "leader": {"id": "c", "address": "c:1"}}
    assert unread_records_reason(status_json) == "DNS records are read by the leader c"
    status_json["provider"] = None
    assert unread_records_reason(status_json) == "no provider is configured"
