"""The jail that other tests rely on does notice a client that deserves a ban."""

import http.client
from contextlib import closing

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.ports import HOST
from tests.system.servers.apache import METHOD_RULE, Apache, running_apache
from tests.system.servers.fail2ban import Jail

pytestmark = pytest.mark.slow


def status_of(apache: Apache, method: str) -> int:
    with closing(http.client.HTTPConnection(HOST, apache.port, WAIT_TIMEOUT_S)) as connection:
        connection.request(method, "/")
        return connection.getresponse().status


def test_jail_bans_at_the_fifth_refused_request() -> None:
    with running_apache(METHOD_RULE) as apache:
        jail = Jail("apache-auth", apache.error_log)
        assert status_of(apache, "GET") == 200
        assert jail.strikes() == 0
        assert [status_of(apache, "OPTIONS") for _ in range(4)] == [403] * 4
        assert not jail.has_banned()
        assert status_of(apache, "OPTIONS") == 403
        assert jail.has_banned()
