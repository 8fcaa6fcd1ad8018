"""While a source has failed, dnslb knows which stored declarations the others no longer have."""

import pytest

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.names.gaps import find_gaps
from dnslb.model.balancers.discovered_names import SourceGaps
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
)

WEB = f"web.{DOMAIN}"
OBJECT = DeclaringObject("shop", "Ingress shop/web", (f"{WEB.upper()}.",), ())
STORED = {WEB: (make_declaration(FRA_SOURCE, "192.0.2.1"),)}


@pytest.mark.parametrize("objects", [[], [OBJECT._replace(hosts=(f"api.{DOMAIN}",))]])
def test_deleted_object_or_host_is_found(objects):
    gaps = find_gaps([AMS_SOURCE], {FRA_SOURCE: objects}, STORED)
    assert gaps == SourceGaps((AMS_SOURCE,), {WEB: ((OBJECT.label, FRA_SOURCE),)})


@pytest.mark.parametrize(
    "readings", [{}, {FRA_SOURCE: [OBJECT]}, {FRA_SOURCE: [OBJECT._replace(hosts=(), error="x")]}]
)
def test_unread_present_or_invalid_object_is_not_deleted(readings):
    assert not find_gaps([AMS_SOURCE], readings, STORED).deleted
