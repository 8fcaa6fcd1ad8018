"""What the two pages show and withhold, for the state of a real controller."""

import re
from dataclasses import replace
from html.parser import HTMLParser

import pytest

from dnslb.api.codec import from_time, to_time
from dnslbctl.web.html.operator_page import ROWS_SHOWN, OperatorPage
from dnslbctl.web.html.public_page import PublicPage
from dnslbctl.web.public_names import Selection, public_names
from dnslbctl.web.view import HistoryState
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.overrides.harness import reload
from tests.dnslbctl.shared_servers import MACHINES, labelled_names, named_servers
from tests.dnslbctl.web.views import make_report, outage, view_of

FIRST = "n000.example.org"
GOLD = Selection(frozenset(), frozendict(tier="gold"))
ALL_ADDRESSES = [address for addresses in MACHINES.values() for address in addresses]
MARKUP = "</li><img src=x onerror=\"alert('x')\">&amp;"


class Parsed(HTMLParser):
    """A page's elements, and its text without the style and the script."""

    def __init__(self, html):
        super().__init__()
        self.elements = []
        self.text = ""
        self.feed(re.sub(r"(?s)<(script|style)>.*?</\1>", "", html))
        self.is_stale = "stale" in (self.by_id("page").get("class") or "")

    def handle_starttag(self, tag, attrs):
        self.elements.append({"tag": tag, **dict(attrs)})

    def handle_data(self, data):
        self.text += data

    def by_id(self, id_):
        (element,) = (element for element in self.elements if element.get("id") == id_)
        return element

    def states(self):
        return {
            e["id"].removeprefix("name-"): e["data-state"]
            for e in self.elements
            if "data-state" in e
        }


def with_outage(sim, cause="HTTP 503"):
    now_s = sim.now.wall
    return view_of(
        sim,
        make_report(sim.status.loadbalancers, now_s, [outage(FIRST, now_s - 900, 60, cause=cause)]),
    )


def public_states(sim, *names):
    selection = Selection(frozenset(names), frozendict())
    return {row.name: row.state for row in public_names(view_of(sim).model, selection)}


def test_sections_come_in_the_order_of_urgency():
    view = view_of(named_servers(2, *ALL_ADDRESSES))
    incident = {"id": "i-7", "severity": "critical", "title": "2 names are down", "ended": None}
    view.model.status["incidents"] = [{**incident, "since": view.model.timestamp}]
    page = Parsed(OperatorPage().render(view))
    sections = [element["id"] for element in page.elements if element["tag"] == "section"]
    assert sections == ["headline", "incidents", "alerts", "servers", "names", "work"]
    assert "ACTION REQUIRED" in page.text
    assert "i-7 2 names are down" in page.text


def test_each_name_has_one_tab_stop():
    page = Parsed(OperatorPage().render(with_outage(named_servers(3))))
    bars = [element for element in page.elements if "tabindex" in element]
    assert [bar["data-days"] for bar in bars] == ["u" * 89 + "d", "u" * 90, "u" * 90]


def test_text_from_servers_labels_and_reasons_stays_text():
    sim = named_servers(1)
    reload(sim, replace(sim.settings.loadbalancers[0], labels=(("customer", MARKUP),)))
    sim.command("drain", "web3", reason=MARKUP, user=MARKUP)
    sim.wait(5)
    view = with_outage(sim, cause=f"{MARKUP}\N{RIGHT-TO-LEFT OVERRIDE}")
    view.model.status["instance_id"] = MARKUP
    html = OperatorPage().render(view._replace(offline=f"x{MARKUP}"))
    page = Parsed(html)
    assert [element for element in page.elements if element["tag"] == "img"] == []
    assert f"customer={MARKUP}" in page.text
    assert f'(reason "{MARKUP}")' in page.text
    assert "\N{RIGHT-TO-LEFT OVERRIDE}" not in html


def test_rows_follow_the_state_although_they_are_cached():
    sim = named_servers(2)
    page = OperatorPage()
    page.render(with_outage(sim))
    sim.vote_all(dict.fromkeys(MACHINES["web2"], "down"))
    sim.wait(5)
    view = with_outage(sim, cause="timeout")
    assert page.render(view) == OperatorPage().render(view)


def test_many_servers_are_folded_with_the_failed_ones_in_view():
    addresses = [f"192.0.2.{host}" for host in range(1, ROWS_SHOWN + 6)]
    sim = ControllerSim(settings(make_balancer(FIRST, *addresses))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all({addresses[-1]: "down"})
    shown, _, folded = OperatorPage().render(view_of(sim)).partition("<summary>5 more</summary>")
    assert f"<th>{addresses[-1]}</th>" in shown
    assert f"<th>{addresses[-2]}</th>" in folded


def test_page_explains_why_it_has_no_bars():
    view = view_of(named_servers(1))._replace(uptime=HistoryState(None, "the journal is off"))
    assert "history is unavailable: the journal is off" in Parsed(OperatorPage().render(view)).text
    assert "journal" not in PublicPage(Selection(frozenset([FIRST]), frozendict())).render(view)


@pytest.mark.parametrize("page", [OperatorPage(), PublicPage(GOLD)], ids=["operator", "public"])
def test_page_without_the_daemon_is_stale_even_without_its_script(page):
    view = view_of(labelled_names(2))
    assert not Parsed(page.render(view)).is_stale
    stale = Parsed(page.render(view._replace(offline="cannot reach the daemon")))
    assert stale.is_stale
    assert "headline" not in [element.get("id") for element in stale.elements]


def test_public_page_has_nothing_but_the_chosen_names():
    sim = labelled_names(4)
    sim.command("drain", "web3", reason="secret work")
    sim.vote_all("down")
    sim.wait(40)
    view = with_outage(sim, cause="secret cause")._replace(offline="secret path")
    view = view._replace(uptime=view.uptime._replace(problem="secret member"))
    html = PublicPage(GOLD).render(view)
    assert Parsed(html).states() == {FIRST: "down", "n002.example.org": "down"}
    assert "down for 1m00s" in html
    secrets = [
        "secret",
        "n001",
        "n003",
        "gold",
        "Müller",
        "kim",
        "refused",
        *MACHINES,
        *ALL_ADDRESSES,
    ]
    assert [secret for secret in secrets if secret in html] == []


def test_completed_failover_is_operational_for_customers():
    assert public_states(named_servers(1, *MACHINES["web2"]), FIRST) == {FIRST: "operational"}


def test_failed_address_that_stays_in_dns_is_partly_down():
    sim = named_servers(1, *MACHINES["web2"], max_withdraw=0.0)
    assert public_states(sim, FIRST) == {FIRST: "operational"}
    sim.wait(30)
    assert public_states(sim, FIRST) == {FIRST: "partly-down"}


def test_name_without_ipv4_is_partly_down_unless_it_is_forced_up():
    sim = named_servers(1, *(ipv4 for ipv4, _ in MACHINES.values()))
    sim.wait(30)
    assert public_states(sim, FIRST) == {FIRST: "partly-down"}
    sim.command("force-up", "192.0.2.1", expires_wall=sim.now.wall + 600)
    sim.wait(5)
    assert public_states(sim, FIRST) == {FIRST: "operational"}


def test_customers_see_the_times_of_maintenance_and_operators_also_its_reason():
    sim = labelled_names(1)
    start_s = from_time("2023-11-14T22:20:00Z")
    window = {"starts_wall": start_s, "expires_wall": start_s + 3600}
    assert sim.command("maintenance", FIRST, reason="secret upgrade", **window).ok
    for state in ("operational", "maintenance"):
        view = view_of(sim)
        public = Parsed(PublicPage(GOLD).render(view))
        assert public.states() == {FIRST: state}
        assert "from 2023-11-14 22:20 UTC until 2023-11-14 23:20 UTC" in public.text
        assert "secret" not in public.text
        assert "secret upgrade" in OperatorPage().render(view).partition('id="work"')[2]
        sim.wait(400)


def test_removed_name_is_unknown_and_the_page_is_not_all_operational():
    selection = Selection(frozenset([FIRST, "gone.example.org"]), frozendict())
    page = Parsed(PublicPage(selection).render(view_of(named_servers(1))))
    assert page.states() == {"gone.example.org": "unknown", FIRST: "operational"}
    assert "Status unknown" in page.text


def test_name_at_two_providers_is_shown_once_without_them():
    model = view_of(named_servers(2)).model
    for lb, provider in zip(model.lbs.values(), ("inside", "outside"), strict=True):
        lb.name = f"{FIRST}@{provider}"
    lb.head["state"] = "down"
    model.lbs = {lb.name: lb for lb in model.lbs.values()}
    (row,) = public_names(model, Selection(frozenset([FIRST]), frozendict()))
    assert (row.name, row.state) == (FIRST, "down")


@pytest.mark.parametrize(("leaderless_s", "is_stale"), [(2, False), (60, True)])
def test_public_page_is_stale_without_a_leader_but_not_during_an_election(leaderless_s, is_stale):
    view = view_of(labelled_names(1))
    seen_at = to_time(view.model.now_s() - leaderless_s)
    view.model.status.update(leader=None, stale=True, leader_seen_at=seen_at)
    assert Parsed(PublicPage(GOLD).render(view)).is_stale == is_stale


def test_public_page_claims_nothing_while_the_daemon_lacks_some_names():
    view = view_of(labelled_names(1))
    view.model.status["names_awaiting_evaluation"] = 5
    assert Parsed(PublicPage(GOLD).render(view)).is_stale
