"""A copy of a monitor that skips validation cannot be told from a validated one."""

from dataclasses import replace

from dnslb.model.checks.monitor import Monitor


def test_unchecked_copy_does_not_inherit_cached_values() -> None:
    monitor = Monitor.from_url("http://192.0.2.1:80/")
    old_values = (hash(monitor), monitor.url)
    copy = monitor.replace_unchecked(protocol="https", port=443)
    expected = replace(monitor, protocol="https", port=443)
    assert copy == expected
    assert (hash(copy), copy.url) == (hash(expected), expected.url) != old_values
