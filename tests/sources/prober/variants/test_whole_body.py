"""A response that ends before its declared end fails the check."""

from functools import partial

import pytest
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.body_end import BodyEnd
from dnslb.sources.prober.checks.web.codec import CheckExchange
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.one_off_check import OneOffCheckServices
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

A, B = "192.0.2.1", "192.0.2.2"
OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n"


def page(declared_bytes, sent_bytes):
    return OK + b"Content-Length: %d\r\n\r\n" % declared_bytes + b"x" * sent_bytes


WHOLE, CUT = page(9000, 9000), page(9000, 5000)


class BodySim(ScheduleSim):
    """Two servers that send ``responses`` in two parts, and then close the connection."""

    def __init__(self, *responses, memory=None):
        self.responses = dict(zip((A, B), responses, strict=True))
        self.read_count = 0
        self.memory = memory or WebsiteMemory({}, {})
        monitors = monitor_list(Monitor("http", A, 80, "/"), Monitor("http", B, 80, "/"))
        super().__init__(monitors, self._respond, accepts_connections=True, memory=self.memory)

    def _respond(self, request, now):
        data = self.responses[request.host]
        response = CheckExchange("/", "any", request, keep_alive=False).receive(data[:4096])
        if self.schedule.probes[request].reads_to_end:
            self.read_count += request.host == A
            body_end = BodyEnd(data)
            body_end.receive(b"")
            response = response._replace(body_end=body_end)
        return http.evaluate_response(request, first_target(request), response, ()), 0.01

    def votes_after(self, duration_s):
        self.run_until(self.now + duration_s)
        return list(self.schedule.report.votes)


def test_server_stays_down_across_a_restart_until_its_page_is_complete():
    sim = BodySim(WHOLE, WHOLE)
    sim.votes_after(5)
    sim.responses[A] = CUT
    assert sim.votes_after(12) == [DOWN, UP]
    restarted = BodySim(CUT, WHOLE, memory=sim.memory)
    assert restarted.votes_after(30) == [DOWN, UP]
    assert not any(votes[0] == UP for _, votes, _ in restarted.reports)
    restarted.responses[A] = WHOLE
    assert restarted.votes_after(2) == [UP, UP]


def test_endpoint_that_has_always_declared_a_wrong_length_passes():
    assert BodySim(page(9, 2), page(9, 2)).votes_after(60) == [UP, UP]


@pytest.mark.parametrize(("size_bytes", "read_count"), [(100, 0), (9000, 9), (6_400_000, 3)])
def test_larger_page_is_read_to_its_end_less_often(size_bytes, read_count):
    sim = BodySim(page(size_bytes, size_bytes), WHOLE)
    sim.votes_after(100)
    assert read_count - 1 <= sim.read_count <= read_count * 1.2


@pytest.mark.parametrize(
    ("data", "closes", "ending"),
    [
        (WHOLE, False, "complete"),
        (CUT, True, "cut"),
        (CUT, False, "unfinished"),
        (CHUNKED + b"0\r\n\r\n", False, "complete"),
        (CHUNKED, True, "cut"),
        (OK + b"\r\n" + b"x" * 9000, True, "complete"),
        (b"HTTP/1.1 103 Early Hints\r\n\r\n" + CUT, True, "cut"),
        (OK + b"Content-Length: many\r\n\r\n", True, "complete"),
        (OK, True, "complete"),
    ],
    ids=range(9),
)
async def test_check_that_waits_for_the_end_reports_how_the_response_ends(
    nursery, data, closes, ending
):
    async def respond(stream):
        await stream.receive_some()
        await stream.send_all(data)
        if not closes:
            await trio.sleep_forever()

    (listener,) = await nursery.start(partial(trio.serve_tcp, respond, 0, host="127.0.0.1"))
    port = listener.socket.getsockname()[1]
    monitor = Monitor("http", "127.0.0.1", port, "/", interval_s=10, timeout_s=10)

    result = await http.check(monitor, services=OneOffCheckServices(None, reads_to_end=True))

    assert result.response.ending == ending


async def test_check_that_waits_for_the_end_keeps_text_beyond_the_first_read(nursery):
    body = b"x" * 9000 + b"<h1>Back soon</h1>"

    async def respond(stream):
        await stream.receive_some()
        await stream.send_all(OK + b"\r\n" + body)

    (listener,) = await nursery.start(partial(trio.serve_tcp, respond, 0, host="127.0.0.1"))
    monitor = Monitor("http", "127.0.0.1", listener.socket.getsockname()[1], "/")

    result = await http.check(monitor, services=OneOffCheckServices(None, reads_to_end=True))

    assert result.response.body_prefix == body
