"""Whether an error counts as a failure of the endpoint or as a local problem."""

import errno

import pytest

from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.sources.prober.result import (
    delayed_error_result,
    immediate_error_result,
    inconclusive,
    timed_out,
)
from tests.reasons import health_and_message


@pytest.mark.parametrize(
    ("error_code", "message"),
    [
        (errno.ECONNREFUSED, "connection refused"),
        (errno.ETIMEDOUT, "timed out"),
        (errno.ECONNRESET, "connection reset"),
    ],
)
def test_endpoint_error_means_down_whether_immediate_or_later(
    error_code: int, message: str
) -> None:
    assert (
        health_and_message(immediate_error_result(error_code))
        == health_and_message(delayed_error_result(error_code))
        == (False, message)
    )


@pytest.mark.parametrize(
    "error_code",
    [
        errno.EMFILE,
        errno.ENFILE,
        errno.ENOBUFS,
        errno.ENOMEM,
        errno.EADDRNOTAVAIL,
        errno.ENETDOWN,
    ],
)
def test_local_resource_shortage_yields_unknown(error_code: int) -> None:
    for result in (immediate_error_result(error_code), delayed_error_result(error_code)):
        assert result.healthy is None
        assert result.message.startswith("not checked: this ")


@pytest.mark.parametrize(
    ("error_code", "message"),
    [
        (errno.EHOSTUNREACH, "no route to host"),
        (errno.ENETUNREACH, "network is unreachable"),
        # ICMPv6 "administratively prohibited" arrives as EACCES.
        (errno.EACCES, "rejected by a firewall on the network path"),
    ],
)
def test_no_route_is_down_if_remote_and_unknown_if_local(error_code: int, message: str) -> None:
    assert health_and_message(delayed_error_result(error_code)) == (False, message)
    assert immediate_error_result(error_code).healthy is None


@pytest.mark.parametrize(
    "error_code",
    [errno.EAFNOSUPPORT, errno.EPERM, errno.EINVAL, errno.EAGAIN, errno.EADDRINUSE, 9999],
)
def test_error_before_sending_yields_unknown(error_code: int) -> None:
    assert immediate_error_result(error_code).healthy is None


def test_unrecognized_error_after_sending_means_down() -> None:
    assert health_and_message(delayed_error_result(errno.EPROTO)) == (False, "protocol error")


def test_messages_are_stable_and_limited_in_length() -> None:
    assert timed_out(1.0).message == "timed out after 1 s"
    assert timed_out(0.25).message == "timed out after 0.25 s"
    assert len(inconclusive("x" * 1000).message) <= MESSAGE_LENGTH_MAX
