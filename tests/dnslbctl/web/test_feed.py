"""The feed reports a lost daemon at once, and moves on to another member."""

from itertools import islice

import pytest

from dnslbctl.client import Broken, Denied, Refused
from dnslbctl.web import feed
from dnslbctl.web.feed import Feed
from tests.dnslbctl.console.watch_events import snapshot_event
from tests.doubles.operations import make_status


class Member:
    """A client whose streams have one event each, until it hangs."""

    timeout_s = 10.0

    def __init__(self, path, attempts, stream_count):
        self.path = path
        self._attempts = attempts
        self._stream_count = stream_count

    def watch(self, connect_s):
        self._attempts.append(self.path)
        if self._attempts.count(self.path) <= self._stream_count:
            yield snapshot_event(make_status())
        raise Broken(self.path, "has not responded")

    def get(self, target):
        raise Refused("the journal is off")


class Session:
    def __init__(self, *clients):
        self._clients = clients

    def console_clients(self):
        return self._clients

    def new_session(self):
        return self


def test_each_other_member_is_tried_before_a_hung_one(monkeypatch, capsys):
    monkeypatch.setattr(feed, "RECONNECT_DELAY_S", 0)
    attempts = []
    session = Session(Member("a", attempts, 1), Member("b", attempts, 0), Member("c", attempts, 1))
    views = [*islice(Feed(session).follow(), 6)]
    assert attempts == ["a", "b", "c", "a"]
    assert [bool(view.offline) for view in views] == [False, True, True, False, True, True]
    assert capsys.readouterr().err.count("the page shows STALE") == 2


def test_refusal_of_the_first_attempt_ends_the_command():
    class Denying(Member):
        def watch(self, connect_s):
            raise Denied("this certificate may not read the status")

    with pytest.raises(Denied):
        next(Feed(Session(Denying("a", [], 0))).follow())
