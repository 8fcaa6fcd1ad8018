"""Regenerates the screenshots in docs/console/: `python tests/dnslbctl/console/screenshots.py`.

This is not a test. It starts a three-member cluster, BIND and web servers on loopback, stops some
of the web servers, and captures the console. With `--only NAME`, it saves only that screenshot.
With `--incidents DIR`, it instead saves the screens of test_incidents.py to that directory: in
colour, in monochrome, and in the light theme.
"""

import argparse
import asyncio
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from textual.widget import Widget

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from dnslbctl.render.overview import BANNER_DELAY_S
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.dnslbctl.console.tmux_viewer import SCREENSHOT_DIR_VAR, THEME_ENVIRONS, THEME_VAR
from tests.system.ports import HOST, free_port
from tests.system.providers.bind_deployment import bind_toml
from tests.system.raft.harness import Cluster
from tests.system.servers.named import Named, NamedZone
from tests.system.servers.web_servers import WebServers

DIRECTORY = Path(__file__).resolve().parents[3] / "docs" / "console"
SMALL_SIZE, LARGE_SIZE = (80, 24), (160, 45)
HOSTS_BY_GROUP = {
    "web": {"web1": 1, "web2": 2, "web3": 3},
    "shop": {"shop1": 11, "shop2": 12, "shop3": 13, "shop4": 14},
}
"""The servers of each group, each with the last part of its addresses."""
GROUP_BY_NAME = {
    **{f"{name}.example.org": "web" for name in ("api", "blog", "docs", "login", "static", "www")},
    "shop.example.org": "shop",
}
LOOPBACK_BY_SERVER = {
    server: f"127.0.2.{host}" for hosts in HOSTS_BY_GROUP.values() for server, host in hosts.items()
}
ADDRESSES = [*LOOPBACK_BY_SERVER.values()]
A_RECORD_COUNT = sum(len(HOSTS_BY_GROUP[group]) for group in GROUP_BY_NAME.values())


@dataclass(frozen=True)
class ScreenshotSpec:
    """One screenshot: the keys to press and the text to type, and the text to wait for."""

    name: str
    size: tuple[int, int]
    keys_to_press: tuple[str, ...]
    expected_text: str
    use_unicode: bool = True
    typed_text: str = ""
    keys_after_text: tuple[str, ...] = ()


SCREENSHOTS = (
    ScreenshotSpec("all", LARGE_SIZE, ("2",), "addresses  "),
    ScreenshotSpec("now", SMALL_SIZE, (), "x Review"),
    ScreenshotSpec("names", SMALL_SIZE, ("b",), "b Endpoints"),
    ScreenshotSpec("endpoints", SMALL_SIZE, ("b", "b"), "in → held"),
    ScreenshotSpec(
        "drain", SMALL_SIZE, ("2", "G", "d"), "'disk swap' --for 2h", typed_text="disk swap"
    ),
    ScreenshotSpec(
        "several",
        SMALL_SIZE,
        ("2", "space", "space", "d"),
        "'rack move' --for 2h",
        typed_text="rack move",
    ),
    ScreenshotSpec("decide", SMALL_SIZE, ("4", "x", "right"), "type y to confirm"),
    ScreenshotSpec("add-voter", SMALL_SIZE, ("a",), "default port"),
    ScreenshotSpec("ascii", SMALL_SIZE, ("b", "b"), "in -> held", use_unicode=False),
    ScreenshotSpec("servers", SMALL_SIZE, ("2",), "b Names"),
    ScreenshotSpec("incidents", SMALL_SIZE, ("i",), "Note: the journal"),
    ScreenshotSpec("uptime", SMALL_SIZE, ("u",), "The bars run"),
    # This one comes last, because it changes the cluster.
    ScreenshotSpec(
        "drained",
        SMALL_SIZE,
        ("2", "G", "d"),
        "safe to stop in",
        typed_text="disk swap",
        keys_after_text=("enter", "enter", "enter", "enter"),
    ),
)


def normalize_svg(svg: str) -> str:
    """Remove external fonts and Rich's random identifier from an exported screenshot."""
    svg = re.sub(r"@font-face \{.*?\}\s*", "", svg, flags=re.DOTALL)
    svg = re.sub(r"terminal-\d+", "terminal", svg)
    return svg.replace("<text ", '<text xml:space="preserve" ')


def named_servers_toml(port: int) -> str:
    """Return servers with documentation addresses, which are checked on loopback."""
    lines = []
    for group, hosts in HOSTS_BY_GROUP.items():
        lines.append(f"[servers.{group}]")
        for server, host in hosts.items():
            monitor = f"http://{LOOPBACK_BY_SERVER[server]}:{port}"
            addresses = [f"192.0.2.{host}"]
            if group == "web":
                addresses.append(f"2001:db8::{host}")
            endpoints = (f'{{ monitor = "{monitor}", address = "{a}" }}' for a in addresses)
            lines.append(f"{server} = [{', '.join(endpoints)}]")
    for name, group in GROUP_BY_NAME.items():
        lines += [f'[lb."{name}"]', f'endpoints = ["{group}"]']
        lines += ["up-after = 0.2", 'max-withdraw = "50%"']
    return "\n".join([*lines, ""])


@contextmanager
def cluster_with_incident(directory: Path) -> Iterator[Path]:
    """Run a cluster with one failover and one held change, and yield a member's control socket."""
    with ExitStack() as stack:
        named = Named(directory / "named", NamedZone("example.org"))
        stack.callback(named.stop)
        servers = WebServers(free_port(), ADDRESSES)
        stack.callback(servers.close, *ADDRESSES)
        lb_toml = named_servers_toml(servers.port)
        cluster = Cluster(directory, provider_toml=bind_toml(named, directory), lb_toml=lb_toml)
        stack.callback(cluster.close)
        cluster.verify_servers = f"{HOST}:{named.port}"
        cluster.bootstrap()

        def published_count(name: str) -> int:
            return len(named.transfer("example.org").get_rdataset(f"{name}.", "A") or ())

        def all_vote_up(member: str) -> bool:
            endpoints = cluster.client(member).get("/endpoints").value
            votes = [vote["vote"] for endpoint in endpoints for vote in endpoint["votes"].values()]
            return votes == ["up"] * len(cluster.hosts_by_name) * len(endpoints)

        cluster.wait(lambda: sum(map(published_count, GROUP_BY_NAME)) == A_RECORD_COUNT)
        leader = cluster.leader()
        cluster.wait(lambda: all_vote_up(leader))
        servers.close(LOOPBACK_BY_SERVER["web2"])
        cluster.wait(lambda: published_count("api.example.org") == 2)
        servers.close(*(LOOPBACK_BY_SERVER[server] for server in ("shop1", "shop2", "shop3")))
        cluster.wait(lambda: cluster.status(leader)["held_changes"] > 0)
        cluster.wait(lambda: bool(cluster.status(leader)["incidents"]))
        time.sleep(BANNER_DELAY_S + 1)  # until the banner reports the failed address
        yield cluster[leader].socket


def capture_screenshot(screenshot: ScreenshotSpec, socket_path: Path) -> None:
    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press(*screenshot.keys_to_press)
        if screenshot.typed_text:
            await driver.write(screenshot.typed_text)
        await driver.press(*screenshot.keys_after_text)
        await driver.wait_text(screenshot.expected_text)
        await asyncio.sleep(1)  # the agents' votes are fetched after the first paint
        await driver.settle()
        for widget in driver.console.screen.walk_children(Widget, with_self=True):
            widget.refresh()  # The driver does not redraw what shows through a form.
        await driver.settle()
        svg = driver.console.export_screenshot(title="dnslbctl")
        (DIRECTORY / f"{screenshot.name}.svg").write_text(normalize_svg(svg))

    run_console(socket_path, scenario, size=screenshot.size, use_unicode=screenshot.use_unicode)


def capture_incidents(directory: Path) -> int:
    """Run test_incidents.py in each theme, and return the first non-zero exit code."""
    tests = Path(__file__).with_name("test_incidents.py")
    for theme in THEME_ENVIRONS:
        (directory / theme).mkdir(parents=True, exist_ok=True)
        environ = {
            **os.environ,
            SCREENSHOT_DIR_VAR: str(directory.resolve() / theme),
            THEME_VAR: theme,
        }
        command = [sys.executable, "-m", "pytest", "-v", str(tests)]
        if exit_code := subprocess.run(command, env=environ, check=False).returncode:
            return exit_code
    return 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--incidents", type=Path, metavar="DIR")
    parser.add_argument("--only", choices=[screenshot.name for screenshot in SCREENSHOTS])
    args = parser.parse_args()
    if args.incidents is not None:
        sys.exit(capture_incidents(args.incidents))
    screenshots = [screenshot for screenshot in SCREENSHOTS if args.only in (None, screenshot.name)]
    with (
        tempfile.TemporaryDirectory() as temp_dir,
        cluster_with_incident(Path(temp_dir)) as socket_path,
    ):
        for screenshot in screenshots:
            capture_screenshot(screenshot, socket_path)
            print(f"docs/console/{screenshot.name}.svg")


if __name__ == "__main__":
    main()
