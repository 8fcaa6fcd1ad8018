"""A copy of a monitor that skips validation cannot be told from a validated one."""

from dataclasses import FrozenInstanceError, fields, replace

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor


def test_unchecked_copy_does_not_inherit_cached_values() -> None:
    monitor = Monitor.from_url("http://192.0.2.1:80/")
    old_values = (hash(monitor), monitor.url)
    copy = monitor.replace_unchecked(protocol="https", port=443)
    expected = replace(monitor, protocol="https", port=443)
    assert copy == expected
    assert (hash(copy), copy.url) == (hash(expected), expected.url) != old_values


def test_unchecked_copy_is_frozen_and_has_no_dictionary() -> None:
    copy = Monitor.from_url("http://192.0.2.1:80/").replace_unchecked(port=8080)
    assert not hasattr(copy, "__dict__")
    with pytest.raises(FrozenInstanceError):
        copy.port = 80


def test_endpoint_with_another_monitor_keeps_every_other_field() -> None:
    endpoint = EndpointSpec(Monitor("tcp", "192.0.2.1", 25), "192.0.2.2", 1, "fra")
    assert all(getattr(endpoint, field.name) != field.default for field in fields(endpoint))
    monitor = Monitor("tcp", "192.0.2.1", 587)
    assert endpoint.with_monitor(monitor) == replace(endpoint, monitor=monitor)
