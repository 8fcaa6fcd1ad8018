"""The location of a zone at a local BIND."""

from dnslb.cli.init.zone_location import ZoneLocation
from dnslb.verify.dns_query import NameServer

BIND_SETTINGS = {"provider": "bind", "bind-server": "127.0.0.1", "bind-key-file": "/etc/bind/k"}
BIND_ZONE_LOCATION = ZoneLocation(
    "example.org", "named on this machine", (NameServer("127.0.0.1"),), BIND_SETTINGS
)
