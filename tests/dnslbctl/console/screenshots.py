"""Regenerates the screenshots in docs/console/: `python tests/dnslbctl/console/screenshots.py`.

This is not a test. It starts a three-member cluster, BIND and web servers on loopback, stops some
of the web servers, and captures the console. With `--incidents DIR`, it instead saves the screens
of test_incidents.py to that directory: in colour, in monochrome, and in the light theme.
"""

from __future__ import annotations

import argparse
import asyncio
import json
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

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from dnslbctl.pages.overview import FAILED_S_MIN
from tests.dnslbctl.console.driver import ConsoleDriver, drive
from tests.dnslbctl.console.tmux_viewer import SCREENSHOT_DIR_VAR, THEME_ENVIRONS, THEME_VAR
from tests.system.ports import free_port
from tests.system.providers.bind_deployment import bind_toml
from tests.system.raft.harness import Cluster
from tests.system.servers.named import Named, NamedZone
from tests.system.servers.web_servers import WebServers

DIRECTORY = Path(__file__).resolve().parents[3] / "docs" / "console"
SMALL, LARGE = (80, 24), (160, 48)
NAMES = {
    f"{name}.example.org": [f"127.0.{network}.{i}" for i in range(1, size + 1)]
    for name, network, size in (("api", 2, 3), ("shop", 3, 4), ("www", 4, 3))
}
ADDRESSES = [address for addresses in NAMES.values() for address in addresses]


@dataclass(frozen=True)
class Screenshot:
    """One screenshot: the keys to press and the text to type, and the text to wait for."""

    name: str
    size: tuple[int, int]
    keys: tuple[str, ...]
    shown: str
    unicode: bool = True
    write: str = ""


PICTURES = (
    Screenshot("all", LARGE, ("2",), "s ago"),
    Screenshot("now", SMALL, (), "x Review"),
    Screenshot("endpoints", SMALL, ("2",), "in → held"),
    Screenshot("drain", SMALL, ("2", "G", "d"), "'disk swap' --for 2h", write="disk swap"),
    Screenshot(
        "several",
        SMALL,
        ("2", "G", "space", "up", "up", "up", "up", "space", "d"),
        "'rack move' --for 2h",
        write="rack move",
    ),
    Screenshot("decide", SMALL, ("4", "x", "right"), "type y to confirm"),
    Screenshot("add-voter", SMALL, ("a",), "has changed since index"),
    Screenshot("ascii", SMALL, ("2",), "in -> held", unicode=False),
)


def normalize_svg(svg: str) -> str:
    """Remove external fonts and Rich's random identifier from an exported screenshot."""
    svg = re.sub(r"@font-face \{.*?\}\s*", "", svg, flags=re.DOTALL)
    svg = re.sub(r"terminal-\d+", "terminal", svg)
    return svg.replace("<text ", '<text xml:space="preserve" ')


@contextmanager
def incident(directory: Path) -> Iterator[Path]:
    """Run a cluster with one failover and one held change, and yield a member's control socket."""
    with ExitStack() as stack:
        named = Named(directory / "named", NamedZone("example.org"))
        stack.callback(named.stop)
        servers = WebServers(free_port(), ADDRESSES)
        stack.callback(servers.close, *ADDRESSES)
        tables = "".join(
            f'[lb."{name}"]\nup-after = 0.2\nmax-withdraw = "50%"\n'
            f"endpoints = {json.dumps([f'http://{one}:{servers.port}' for one in addresses])}\n"
            for name, addresses in NAMES.items()
        )
        cluster = Cluster(directory, publisher=bind_toml(named, directory), tables=tables)
        stack.callback(cluster.close)
        cluster.bootstrap()

        def published(name: str) -> int:
            return len(named.transfer("example.org").get_rdataset(f"{name}.", "A") or ())

        def all_vote_up(member: str) -> bool:
            rows = cluster.client(member).get("/endpoints").value
            votes = [one["vote"] for row in rows for one in row["votes"].values()]
            return votes == ["up"] * len(cluster.member_hosts) * len(ADDRESSES)

        cluster.wait(lambda: sum(map(published, NAMES)) == len(ADDRESSES))
        leader = cluster.leader()
        cluster.wait(lambda: all_vote_up(leader))
        servers.close("127.0.2.2")
        cluster.wait(lambda: published("api.example.org") == 2)
        servers.close(*NAMES["shop.example.org"][:3])
        cluster.wait(lambda: cluster.status(leader)["held_changes"] > 0)
        time.sleep(FAILED_S_MIN + 1)  # until the banner reports the failed address
        yield cluster[leader].socket


def draw(one: Screenshot, socket: Path) -> None:
    async def hand(driver: ConsoleDriver) -> None:
        await driver.press(*one.keys)
        if one.write:
            await driver.write(one.write)
        await driver.until_shown(one.shown)
        await asyncio.sleep(1)  # the agents' votes are fetched after the first paint
        await driver.settle()
        svg = driver.console.export_screenshot(title="dnslbctl")
        (DIRECTORY / f"{one.name}.svg").write_text(normalize_svg(svg))

    drive(socket, hand, size=one.size, unicode=one.unicode)


def draw_incidents(directory: Path) -> int:
    """Run test_incidents.py in each theme, and return the first non-zero exit code."""
    tests = Path(__file__).with_name("test_incidents.py")
    for look in THEME_ENVIRONS:
        (directory / look).mkdir(parents=True, exist_ok=True)
        environ = {
            **os.environ,
            SCREENSHOT_DIR_VAR: str(directory.resolve() / look),
            THEME_VAR: look,
        }
        command = [sys.executable, "-m", "pytest", "-v", str(tests)]
        if code := subprocess.run(command, env=environ, check=False).returncode:
            return code
    return 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--incidents", type=Path, metavar="DIR")
    if (directory := parser.parse_args().incidents) is not None:
        sys.exit(draw_incidents(directory))
    with tempfile.TemporaryDirectory() as scratch, incident(Path(scratch)) as socket:
        for one in PICTURES:
            draw(one, socket)
            print(f"docs/console/{one.name}.svg")


if __name__ == "__main__":
    main()
