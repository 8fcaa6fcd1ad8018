"""Compares command previews with golden/previews.txt; `DNSLB_GOLDEN=write` regenerates it."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dnslb.api.codec import Malformed, encode
from dnslb.control.request_parsing import parse_preview_request
from dnslb.decide.commands import forecast
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.control.previews import preview_in
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.overrides.harness import API, IP_1, IP_2, IP_3, WWW, start, with_sites
from tests.doubles.operations import NOW

GOLDEN_FILE = Path(__file__).with_name("golden") / "previews.txt"


ZONE = "example.org"
SITE_BY_OCTET = {1: "fra", 2: "ham", 3: "fra", 4: "ham", 7: "ber", 8: "fra", 9: "ham"}


def balancer(label: str, *octets: int, **policy: object) -> LoadBalancer:
    """Return a load balancer in which 192.0.2.9 is a standby."""
    endpoints = (
        replace(
            make_endpoint(f"tcp://192.0.2.{i}:80", priority=int(i == 9)),
            site=SITE_BY_OCTET.get(i, ""),
        )
        for i in octets
    )
    return make_balancer(f"{label}.{ZONE}", *endpoints, **policy)


def make_sim() -> ControllerSim:
    """Return a leader with drains, a pause, held changes, a manual failback and a released name."""
    lbs = (
        balancer("web", 1, 2, 3, 4, min_published=2),
        balancer("api", 1, 9),
        balancer("one", 1),
        balancer("old", 4),
        balancer("far", 7, 8),
        balancer("paused", 11, 12),
        balancer("held", 4, 12, max_withdraw=0.0),
        balancer("theirs", 11, 12),
        balancer("manual", 5, 12, failback="manual"),
        balancer("dark", 13, 14),
    )
    sim = ControllerSim(settings(*lbs, balancer("gone", 11)))
    sim.publish(f"theirs.{ZONE}", "192.0.2.11", "198.51.100.1")
    sim.start()
    for votes in ("up", {"192.0.2.4": "down", "192.0.2.5": "down"}, {"192.0.2.5": "up"}):
        sim.vote_all(votes)
        sim.wait(10)
    sim.vote_all({"192.0.2.13": "unknown", "192.0.2.14": "unknown"})
    sim.feed(SettingsChanged(settings(*lbs)))
    for kind, subject in (
        ("drain", "192.0.2.3"),
        ("drain", "site:ber"),
        ("pause", f"paused.{ZONE}"),
    ):
        assert sim.command(kind, subject).ok
    sim.wait(1)
    return sim


def endpoint_commands(kind: str, *targets: str) -> list[dict[str, object]]:
    """Build commands for ``targets``, such as ``web 1``."""
    lb_octet_pairs = [target.split() for target in targets]
    return [
        {"kind": kind, "lb": f"{n}.{ZONE}", "subjects": [f"tcp://192.0.2.{i}:80"]}
        for n, i in lb_octet_pairs
    ]


def subject_commands(kind: str, *subjects: str, **fields: object) -> list[dict[str, object]]:
    return [{"kind": kind, "subjects": [subject], **fields} for subject in subjects]


COMMAND_BATCHES = (
    *(
        endpoint_commands("drain", target)
        for target in (
            "web 1",
            "web 4",
            "api 1",
            "one 1",
            "old 4",
            "web 99",
            "paused 11",
            "theirs 11",
            "dark 13",
        )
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
    *(subject_commands(kind, "HELD-held") for kind in ("approve", "drop")),
    *(
        subject_commands(kind, "HELD-held", "HELD-theirs", "0000000c")
        for kind in ("approve", "drop")
    ),
    subject_commands("approve", "0000000c"),
    *(subject_commands(kind, f"manual.{ZONE}") for kind in ("approve", "drop")),
    subject_commands("approve", f"web.{ZONE}"),
    *(subject_commands("release", f"{label}.{ZONE}") for label in ("gone", "web")),
    subject_commands("release", f"gone.{ZONE}", delete=True),
)


def preview_lines(sim: ControllerSim, commands: list[dict[str, Any]]) -> Iterator[str]:
    """Yield the commands and their preview; ``HELD-web`` stands for that name's held change."""
    held = (change for change in sim.status.changes if change.state == "held")
    ids = {f"HELD-{change.key.name.partition('.')[0]}": change.id for change in held}
    requests = [{**c, "subjects": [ids.get(s, s) for s in c["subjects"]]} for c in commands]
    preview = preview_in(sim, *requests)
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


@pytest.mark.slow
def test_command_previews_match_golden_file() -> None:
    sim = make_sim()
    output = (
        "\n\n".join("\n".join(preview_lines(sim, commands)) for commands in COMMAND_BATCHES) + "\n"
    )
    if os.environ.get("DNSLB_GOLDEN") == "write":
        GOLDEN_FILE.write_text(output)
    assert output == GOLDEN_FILE.read_text()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["force-up", "force-down", "drain", "clear"])
def test_batch_of_unconfigured_endpoints_is_forbidden_for_that_reason(kind: str) -> None:
    preview = preview_in(make_sim(), *endpoint_commands(kind, "web 98", "web 99"))
    assert preview["forbids"]
    assert ["no endpoint in" in effect["text"] for effect in preview["effects"]] == [True, True]
    assert preview["left_out"] == [0, 1]


@pytest.mark.slow
def test_follower_says_that_it_cannot_check_the_holds() -> None:
    sim = make_sim()
    sim.feed(LeaseChanged(None))
    effects = preview_in(sim, *endpoint_commands("drain", "paused 11"))["effects"]
    assert ["paused" in effects[1]["text"], "still starting" in effects[2]["text"]] == [True] * 2
    approval = preview_in(sim, *subject_commands("approve", "0000000c"))
    assert (approval["forbids"], approval["confirm"]) == (None, True)


@pytest.mark.slow
def test_preview_of_very_many_names_says_how_many_it_leaves_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(forecast, "NAMES_MAX", 1)
    preview = preview_in(make_sim(), *subject_commands("force-down", "192.0.2.1"))
    text = "this preview covers only 1 of the 3 affected names; the others may change too"
    assert preview["effects"][-1] == {"text": text, "warns": True}


@pytest.mark.parametrize(
    ("first_sites", "totals"),
    [
        ({IP_2: "fra"}, "no DNS change in the previewed names"),
        (
            {IP_1: "ams", IP_2: "fra"},
            "1 address withdrawn and 0 added, in 1 name among those previewed",
        ),
    ],
)
def test_totals_of_an_incomplete_preview_claim_nothing_about_the_other_names(
    monkeypatch: pytest.MonkeyPatch, first_sites: dict[str, str], totals: str
) -> None:
    monkeypatch.setattr(forecast, "NAMES_MAX", 1)
    last_lb = with_sites("z.example.org", {IP_1: "ams", IP_2: "fra"})
    sim = start(with_sites("a.example.org", first_sites), last_lb)
    preview = preview_in(sim, *subject_commands("drain", "site:fra"))
    assert {"text": totals} in preview["effects"]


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


def warnings_of(sim: ControllerSim, kind: str, subject: str, **fields: object) -> list[str]:
    effects = preview_in(sim, *subject_commands(kind, subject, **fields))["effects"]
    return [effect["text"] for effect in effects if effect.get("warns")]


def test_site_preview_uses_the_site_that_an_address_has_in_each_name() -> None:
    www = with_sites(WWW, {IP_2: "ams", IP_3: "fra"})
    sim = start(www, with_sites(API, {IP_1: "ams", IP_2: "fra"}))
    assert warnings_of(sim, "drain", "site:fra") == []
    assert sim.command("force-up", IP_3).ok
    assert warnings_of(sim, "drain", "site:fra") == [
        f"the site stays in DNS for {WWW}: an endpoint's own force-up takes precedence"
    ]


def test_preview_does_not_count_a_failed_address_as_healthy() -> None:
    sim = ControllerSim(settings(balancer("web", 1, 2, down_after_s=60.0))).start()
    sim.vote_all("up")
    sim.wait(10)
    sim.vote_all({IP_1: "down"})
    preview = preview_in(sim, *subject_commands("drain", IP_2))
    assert preview["effects"][0]["text"].startswith("healthy endpoints drop from 1 to 0")
    assert (preview["confirm"], preview["insist"]) == (True, [0])


@pytest.mark.parametrize("subject", [IP_1, "site:ams"])
@pytest.mark.parametrize("duration_s", [None, 3600])
def test_preview_warns_that_a_drain_shortens_an_earlier_one(
    subject: str, duration_s: int | None
) -> None:
    sim = start(with_sites(WWW, {IP_1: "ams", IP_2: "fra"}))
    start_wall = max(sim.now.wall, NOW.wall)
    assert sim.command("drain", subject, expires_wall=duration_s and start_wall + duration_s).ok
    (warning,) = warnings_of(sim, "drain", subject, reason="test", for_seconds=600)
    assert warning.startswith("this replaces the drain by ")


@pytest.mark.parametrize("subject", [IP_2, "site:fra"])
def test_preview_warns_that_a_drained_address_returns(subject: str) -> None:
    sim = start(with_sites(WWW, {IP_1: "ams", IP_2: "fra"}))
    assert sim.command("drain", "site:ams").ok
    warning = f"{IP_1} is drained, but added to DNS for {WWW} as a last resort"
    assert warning in warnings_of(sim, "force-down", subject)


def texts_of(sim: ControllerSim, kind: str, subject: str) -> list[str]:
    return [e["text"] for e in preview_in(sim, *subject_commands(kind, subject))["effects"]]


def test_preview_of_a_site_clear_names_the_endpoint_that_keeps_its_own_override() -> None:
    sim = start(with_sites(WWW, {IP_1: "fra", IP_2: "fra", IP_3: "ams"}))
    assert sim.command("force-up", IP_1).ok
    assert sim.command("drain", "site:fra").ok
    assert texts_of(sim, "clear", "site:fra")[:2] == [
        f"{IP_1} is still forced up in {WWW}",
        "health checks apply again to the others",
    ]


def test_preview_of_an_address_clear_names_the_site_drain_that_still_covers_it() -> None:
    sim = start(with_sites(WWW, {IP_1: "fra", IP_2: "ams"}))
    assert sim.command("drain", "site:fra").ok
    assert sim.command("force-up", IP_1).ok
    assert texts_of(sim, "clear", IP_1) == [
        f"{IP_1} is still drained in {WWW}, as part of site:fra",
        f"{IP_1} is withdrawn from DNS immediately",
    ]


def test_preview_of_a_site_clear_ignores_the_same_address_outside_the_site() -> None:
    api = with_sites(API, {IP_1: "ams", IP_2: "fra", IP_3: "ams"})
    sim = start(with_sites(WWW, {IP_1: "fra", IP_3: "ams"}), api)
    assert sim.command("drain", IP_1, lb=API).ok
    assert sim.command("drain", "site:fra").ok
    assert texts_of(sim, "clear", "site:fra")[0] == (
        "health checks apply again to all of its endpoints"
    )


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [5, 6, 20])
def test_preview_lists_every_name_of_a_shared_server(name_count: int) -> None:
    lbs = [balancer(f"n{index:02}", 1, 2, 3) for index in range(name_count)]
    preview = preview_in(start(*lbs), *subject_commands("drain", IP_1))
    effects = preview["effects"]
    assert [e["name"] for e in effects if "name" in e] == [lb.name for lb in lbs]
    assert [e["text"] for e in effects if e.get("lists")] == [IP_1] * name_count
    totals = f"{name_count} addresses withdrawn and 0 added, in {name_count} names"
    assert preview.get("summary") == ([{"text": totals}] if name_count > 5 else None)


def test_name_that_changes_comes_before_those_that_do_not() -> None:
    failed_lbs = [balancer(label, 1, 2) for label in ("api", "app", "blog", "shop")]
    static_endpoints = (
        replace(make_endpoint(f"tcp://10.0.0.{i}:80"), address=f"192.0.2.{i}") for i in (1, 2)
    )
    sim = ControllerSim(settings(*failed_lbs, make_balancer(f"static.{ZONE}", *static_endpoints)))
    sim.start()
    for votes in ("up", {"192.0.2.2": "down"}):
        sim.vote_all(votes)
        sim.wait(70)
    effects = preview_in(sim, {"kind": "drain", "subjects": ["192.0.2.2"]})["effects"]
    texts = [effect["text"] for effect in effects]
    assert effects[0]["name"] == f"static.{ZONE}"
    assert texts.count("no DNS change") == len(failed_lbs)
    assert texts.index("192.0.2.2 is withdrawn from DNS immediately") < texts.index("no DNS change")
