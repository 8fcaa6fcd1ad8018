"""Regenerates docs/operations/web.webp: `python -m tests.dnslbctl.web.screenshots`.

This is not a test. The page shows a simulated controller with an invented history. With `--all
DIR`, it instead saves both pages in each size and theme there, and prints how fast they load.
"""

import argparse
import random
import time
from contextlib import closing
from dataclasses import replace
from itertools import product
from pathlib import Path

from dnslb import __version__
from dnslb.api.report import Report
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import GuardSettings
from dnslbctl.web.days import DAY_S
from dnslbctl.web.html.operator_page import OperatorPage
from dnslbctl.web.html.public_page import PublicPage
from dnslbctl.web.options import ServerOptions
from dnslbctl.web.public_names import Selection
from dnslbctl.web.server import PageServer
from dnslbctl.web.view import View
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.web.browser import DESKTOP, PHONE, new_page, running_chromium
from tests.dnslbctl.web.views import make_report, outage, period, view_of
from tests.repository import ROOT

README_IMAGE = ROOT / "docs/operations/web.webp"
NAME_COUNTS = (6, 200, 2000)
HOSTS = ("www", "shop", "api", "login", "blog", "static")
CUSTOMERS = ("acme", "globex", "initech")
SERVERS = {"web1": "192.0.2.1", "web2": "192.0.2.2", "web3": "192.0.2.3", "web4": "192.0.2.4"}
CAUSES = {
    "down": "HTTP 503",
    "partly-down": "web3: connection refused",
    "planned": "database upgrade",
}


def sample_view(name_count: int) -> View:
    """Return an installation in which one server has failed over, and another is drained."""
    lbs = []
    for index in range(name_count):
        site, host = divmod(index, len(HOSTS))
        name = f"{HOSTS[host]}.{f'site{site}.' if site else ''}example.org"
        servers = ("web1", "web2", "web3") if host < 2 else ("web1", "web3", "web4")[: 2 + host % 2]
        pairs = tuple((SERVERS[server], server) for server in servers)
        labels = (("customer", CUSTOMERS[index % len(CUSTOMERS)]),)
        lbs.append(replace(make_balancer(name, *dict(pairs)), server_names=pairs, labels=labels))
    sim = ControllerSim(settings(*lbs, guard=GuardSettings(1.0)))
    sim.now = Now(1000.0, 1000.0, time.time() - 400)
    sim.start().vote_all("up")
    sim.wait(70)
    sim.command("drain", "web4", reason="new disk", expires_wall=sim.now.wall + 7200)
    start_s = (sim.now.wall // DAY_S + 2) * DAY_S
    window = {"starts_wall": start_s, "expires_wall": start_s + 7200}
    assert sim.command("maintenance", lbs[4].name, reason="database upgrade", **window).ok
    sim.vote_all({SERVERS["web2"]: "down"})
    sim.wait(330)
    report = sample_report([lb.name for lb in lbs], sim.now.wall)
    return view_of(sim, report, instance_id="fra-1", version=__version__)


def sample_report(names: list[str], now_s: float) -> Report:
    generator = random.Random(3)
    outages = [
        outage(name, now_s - days * DAY_S, generator.uniform(60, 1500), kind, CAUSES[kind])
        for name in names
        for days in generator.sample(range(1, 90), generator.randrange(6))
        for kind in generator.choices([*CAUSES])
    ]
    return make_report(names, now_s, outages, [period(now_s - 71 * DAY_S, 2 * DAY_S)])


def save_readme_image(server: PageServer) -> None:
    server.publish(OperatorPage().render(sample_view(NAME_COUNTS[0])))
    size = {"width": 1280, "height": 600}
    with running_chromium() as browser, new_page(browser, viewport=size) as page:
        page.goto(server.url)
        page.locator(".bar").last.focus()
        page.keyboard.press("PageUp")
        page.screenshot(path=README_IMAGE, full_page=True, quality=75)


def save_all(server: PageServer, directory: Path) -> None:
    selection = Selection(frozenset(), frozendict(customer=CUSTOMERS[0]))
    with running_chromium() as browser:
        for name_count in NAME_COUNTS:
            view = sample_view(name_count)
            html_by_page = {
                "operator": OperatorPage().render(view._replace(updated_s=time.time() + 600)),
                "stale": OperatorPage().render(view._replace(offline="cannot reach the daemon")),
                "public": PublicPage(selection).render(view._replace(updated_s=time.time() + 600)),
            }
            for kind, size, theme in product(html_by_page, (PHONE, DESKTOP), ("light", "dark")):
                server.publish(html_by_page[kind])
                path = directory / f"{kind}-{name_count}-{size['width']}-{theme}.png"
                with new_page(browser, viewport=size, color_scheme=theme) as page:
                    start = time.monotonic()
                    page.goto(server.url)
                    page.evaluate(
                        "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"
                    )
                    print(f"{path}: usable after {time.monotonic() - start:.2f} s")
                    page.set_viewport_size({**size, "height": 2000})
                    page.screenshot(path=path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--all", type=Path, metavar="DIR")
    directory = parser.parse_args().all
    with closing(PageServer(ServerOptions("127.0.0.1", 0, frozenset()))) as server:
        if directory is None:
            save_readme_image(server)
        else:
            save_all(server, directory)


if __name__ == "__main__":
    main()
