"""Compares command previews with golden/previews.txt; `DNSLB_GOLDEN=write` regenerates it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dnslb.api.codec import Malformed, encode
from dnslb.control.request_parsing import parse_preview_request
from dnslb.errors import InvalidValue
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.views.status import Status, StatusAlert
from tests.control.previews import build_preview
from tests.doubles.operations import NOW, NOW_WALL, ep, make_change, make_lb_view, make_status

GOLDEN_FILE = Path(__file__).with_name("golden") / "previews.txt"


def endpoint_at_site(
    site: str, octet: int, state: Any = "up", priority: int = 0, **kwargs: Any
) -> Any:
    endpoint_view = ep(f"tcp://192.0.2.{octet}:80", state, **kwargs)
    return endpoint_view._replace(
        endpoint=replace(endpoint_view.endpoint, site=site, priority=priority)
    )


ENDPOINT_DRAIN = Override("web", "tcp://192.0.2.3:80", "drain", "disk", "kim", NOW_WALL, None)
SITE_DRAIN = Override("", "site:ber", "drain", "power", "kim", NOW_WALL, None)
STATUS: Status = make_status(
    make_lb_view(
        "web",
        *(
            endpoint_at_site("fra", 1),
            endpoint_at_site("ham", 2),
            endpoint_at_site("ham", 4, "down"),
        ),
        endpoint_at_site("fra", 3, override=ENDPOINT_DRAIN, counts_as="drained", published=False),
        min_published=2,
    ),
    make_lb_view(
        "api", endpoint_at_site("fra", 1), endpoint_at_site("ham", 9, priority=1, published=False)
    ),
    make_lb_view("one", endpoint_at_site("fra", 1)),
    make_lb_view("old", endpoint_at_site("ham", 4, "down", published=True)),
    make_lb_view(
        "far", endpoint_at_site("ber", 7, override=SITE_DRAIN), endpoint_at_site("fra", 8)
    ),
    changes=(
        make_change("0000000a", key=RRsetKey("web", "A"), state="held"),
        make_change("0000000b", key=RRsetKey("api", "A"), state="held", after=()),
        make_change("0000000c", key=RRsetKey("one", "A")),
    ),
    operator=OperatorState(
        overrides={ENDPOINT_DRAIN.key: ENDPOINT_DRAIN, SITE_DRAIN.key: SITE_DRAIN}
    ),
    attention=(StatusAlert("warning", "held-return", "site:fra", NOW_WALL, "1 waits", ""),),
    released_names=("gone.org",),
)


def endpoint_commands(kind: str, *targets: str) -> list[dict[str, object]]:
    """Build commands for ``targets``, such as ``web 1``."""
    lb_octet_pairs = [target.split() for target in targets]
    return [
        {"kind": kind, "lb": n, "subjects": [f"tcp://192.0.2.{i}:80"]} for n, i in lb_octet_pairs
    ]


def subject_commands(kind: str, *subjects: str, **fields: object) -> list[dict[str, object]]:
    return [{"kind": kind, "subjects": [subject], **fields} for subject in subjects]


COMMAND_BATCHES = (
    *(
        endpoint_commands("drain", target)
        for target in ("web 1", "web 4", "api 1", "one 1", "old 4", "web 99")
    ),
    *(endpoint_commands("force-up", target) for target in ("web 2", "web 4")),
    *(endpoint_commands("force-down", target) for target in ("web 1", "one 1", "far 8")),
    *(endpoint_commands("clear", target) for target in ("web 3", "web 1", "web 99")),
    endpoint_commands("drain", "web 1", "api 1", "one 1", "old 4", "web 99"),
    endpoint_commands("drain", "one 1", "old 4"),
    endpoint_commands("force-up", "web 1", "web 4"),
    endpoint_commands("force-down", "web 1", "one 1"),
    endpoint_commands("clear", "web 3", "web 1", "far 7"),
    endpoint_commands("clear", "web 1", "far 7"),
    *(
        subject_commands("drain", subject)
        for subject in ("site:fra", "site:ham", "192.0.2.1", "192.0.2.99")
    ),
    *(subject_commands("clear", subject) for subject in ("site:ber", "site:fra")),
    *(subject_commands(kind, "0000000a") for kind in ("approve", "drop")),
    *(subject_commands(kind, "0000000a", "0000000b", "0000000c") for kind in ("approve", "drop")),
    subject_commands("approve", "0000000c"),
    *(subject_commands(kind, "site:fra") for kind in ("approve", "drop")),
    subject_commands("approve", "web"),
    *(subject_commands("release", name) for name in ("gone.org", "web")),
    subject_commands("release", "gone.org", delete=True),
)


def preview_lines(commands: list[dict[str, Any]]) -> Iterator[str]:
    preview = build_preview(STATUS, *commands)
    yield " + ".join(
        " ".join(
            [
                command["kind"],
                *command["subjects"],
                *(f"of {command['lb']}" for _ in command if _ == "lb"),
            ]
        )
        + " with its records" * command.get("delete", False)
        for command in commands
    )
    for effect in preview["effects"]:
        warning_mark = "!" if effect.get("warns") else " "
        name = f"{effect['name']}: " if "name" in effect else ""
        yield f"  {warning_mark} {'  ' * effect.get('lists', False)}{name}{effect['text']}"
    if preview["forbids"]:
        yield f"  forbidden: {preview['forbids']}"
    for field in ("confirm", "left_out", "insist"):
        if value := preview[field]:  # type: ignore[literal-required]
            yield f"  {field}: {value}"


def test_command_previews_match_golden_file() -> None:
    output = "\n\n".join("\n".join(preview_lines(commands)) for commands in COMMAND_BATCHES) + "\n"
    if os.environ.get("DNSLB_GOLDEN") == "write":
        GOLDEN_FILE.write_text(output)
    assert output == GOLDEN_FILE.read_text()


@pytest.mark.parametrize("kind", ["force-up", "force-down", "drain", "clear"])
def test_batch_of_unconfigured_endpoints_is_forbidden_for_that_reason(kind: str) -> None:
    preview = build_preview(STATUS, *endpoint_commands(kind, "web 98", "web 99"))
    assert preview["forbids"] == "none of them is still in the configuration"
    assert preview["left_out"] == [0, 1]


def test_address_is_healthy_only_if_all_its_monitors_are_up() -> None:
    status = make_status(
        make_lb_view(
            "web",
            endpoint_at_site("", 1),
            ep("tcp://192.0.2.1:81", "down"),
            endpoint_at_site("", 2),
        )
    )
    preview = build_preview(status, *endpoint_commands("drain", "web 2"))
    assert preview["effects"][0]["text"].startswith("healthy endpoints drop from 1 to 0")
    assert preview["forbids"]


def test_drain_preview_mentions_that_the_address_is_a_last_resort() -> None:
    down_lb = make_lb_view(
        "web",
        endpoint_at_site("", 1, "down", published=True),
        endpoint_at_site("", 2, "down", published=True),
    )
    last_resort_lb = replace(down_lb, rule="keep", desired=("192.0.2.1", "192.0.2.2"))
    effect_texts = [
        effect["text"]
        for effect in build_preview(
            make_status(last_resort_lb), *endpoint_commands("drain", "web 1")
        )["effects"]
    ]
    assert "it is in DNS as a last resort, which the drain overrides" in effect_texts


def test_approve_preview_rejects_endpoint_as_subject() -> None:
    """Only names and sites can wait for a failback approval."""
    with pytest.raises(InvalidValue, match="the id of a held change, a name or a site"):
        build_preview(STATUS, *subject_commands("approve", "192.0.2.1"))


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({}, "1 to 50 lists"),
        ({"orders": [[]]}, "1 to 100 commands"),
        ({"orders": [endpoint_commands("drain", "a 1")] * 51}, "1 to 50 lists"),
        ({"orders": [["drain"]]}, "of the same kind"),
        (
            {"orders": [[*endpoint_commands("drain", "a 1"), *endpoint_commands("clear", "a 1")]]},
            "of the same kind",
        ),
        ({"orders": [[{"kind": "pause"}]]}, "needs exactly one subject"),
        ({"orders": [[{"kind": "approve", "subjects": ["a", "b"]}]]}, "needs exactly one subject"),
        ({"orders": [[{"kind": "drain", "subject": "a"}]]}, "unknown key 'subject'"),
    ],
)
def test_invalid_preview_request_is_malformed(body: object, message: str) -> None:
    with pytest.raises(Malformed, match=message):
        parse_preview_request(encode(body), NOW.wall)


@pytest.mark.parametrize(
    ("other_endpoints", "should_name_replacement"),
    [
        ((), True),
        ((endpoint_at_site("", 3),), False),
        ((endpoint_at_site("", 3, "unknown"),), False),
        ((endpoint_at_site("", 3, priority=1, published=False),), False),
    ],
)
def test_drain_preview_names_the_address_that_skips_failback_approval(
    other_endpoints: tuple[Any, ...], should_name_replacement: bool
) -> None:
    lb_view = make_lb_view(
        "web", endpoint_at_site("", 1), endpoint_at_site("", 2, published=False), *other_endpoints
    )
    effect_texts = [
        effect["text"]
        for effect in build_preview(make_status(lb_view), *endpoint_commands("drain", "web 1"))[
            "effects"
        ]
    ]
    assert (
        "192.0.2.2 is published instead, without failback approval" in effect_texts
    ) == should_name_replacement
