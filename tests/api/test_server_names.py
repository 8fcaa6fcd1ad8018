"""Tests for grouping addresses into servers, and for their labels."""

from dnslb.api.server_names import group_by_server, server_labels

SERVERS = {"192.0.2.1": "web1", "2001:db8::1": "web1", "192.0.2.2": "web2", "2001:db8::2": "web2"}
ADDRESSES = ["2001:db8::1", "192.0.2.9", "192.0.2.1", "2001:db8::2", "192.0.2.1", "cdn.example."]


def test_address_without_a_name_is_a_server_of_its_own():
    assert list(group_by_server(ADDRESSES, SERVERS)) == [
        "web1",
        "192.0.2.9",
        "web2",
        "cdn.example.",
    ]


def test_label_lists_only_the_given_addresses_once_each_with_ipv4_first():
    labels = server_labels(ADDRESSES, SERVERS)
    assert labels == [
        "web1 (192.0.2.1, 2001:db8::1)",
        "192.0.2.9",
        "web2 (2001:db8::2)",
        "cdn.example",
    ]


def test_short_label_omits_the_addresses_of_named_servers():
    assert server_labels(ADDRESSES[:3], SERVERS, with_addresses=False) == ["web1", "192.0.2.9"]
