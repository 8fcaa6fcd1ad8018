"""The subjects of alerts keep their stored spelling, and are read back as they were built."""

from dnslb.api import alert_key
from dnslb.api.alert_key import AlertKey


def test_subjects_keep_their_stored_spelling():
    assert alert_key.qualified("the DNS server", "bind") == "the DNS server (bind)"
    assert alert_key.address_of_name("192.0.2.1", "www") == "192.0.2.1 of www"
    assert alert_key.zone_at_server("example.org", "ns1:53") == "example.org at ns1:53"
    assert alert_key.zones_at_provider("bind") == "zones at bind"
    assert alert_key.zones_at_provider("") == "zones"
    assert alert_key.object_in_source("Ingress a/b", "prod") == "Ingress a/b in prod"


def test_zone_is_read_without_its_server_and_qualifier():
    at_server = AlertKey("not-published", "example.org at ns1:53")
    assert (at_server.zone, at_server.server) == ("example.org", "ns1:53")
    qualified = AlertKey("not-ready", "example.org (more)")
    assert (qualified.zone, qualified.qualifier) == ("example.org", "more")
    assert qualified.unqualified == AlertKey("not-ready", "example.org")


def test_plain_subject_has_no_other_parts():
    key = AlertKey("zone-error", "example.org")
    assert (key.name, key.zone, key.server, key.qualifier) == ("example.org", "example.org", "", "")


def test_source_is_not_confused_with_one_whose_name_it_ends():
    key = AlertKey("declaration-refused", "Ingress a/b in preprod")
    assert key.is_in_source("preprod")
    assert not key.is_in_source("prod")
