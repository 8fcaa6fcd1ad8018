"""Copies of a view, and which load balancers differ between two statuses."""

from dataclasses import fields, replace
from itertools import permutations

import pytest

from dnslb.model.views.status import changed_views
from tests.doubles.operations import ep, make_lb_view

ENDPOINT = ep("tcp://192.0.2.1:80")
OLD_VIEWS = {name: make_lb_view(name, ENDPOINT) for name in ("a", "b", "c")}
NEW_VIEWS = {name: make_lb_view(name, ENDPOINT) for name in ("a", "b", "c", "d")}


@pytest.mark.parametrize("lb_count", range(5))
def test_changed_views_are_detected_by_identity_in_any_order(lb_count: int) -> None:
    for names in permutations(NEW_VIEWS, lb_count):
        for changed_names in ({"d"}, {"a", "d"}, {"b", "c", "d"}, NEW_VIEWS.keys()):
            views_by_name = {
                name: NEW_VIEWS[name] if name in changed_names else OLD_VIEWS[name]
                for name in names
            }
            assert [view.name for view in changed_views(views_by_name, OLD_VIEWS)] == [
                name for name in names if name in changed_names
            ]


def test_copy_has_every_field_but_no_cached_property_of_the_original() -> None:
    original = replace(make_lb_view("a", ENDPOINT), down_count=1, is_starting=True)
    assert original.endpoints
    changes = {"name": "b", "build": tuple, "is_starting": False}
    copy, expected = original.with_fields(**changes), replace(original, **changes)
    for field in fields(expected):
        assert getattr(copy, field.name) is getattr(expected, field.name)
    assert copy.endpoints == ()
