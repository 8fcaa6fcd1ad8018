"""The options --names and --zones, which select the sizes of an installation."""

import argparse
from typing import NamedTuple

from dnslb.api.text import plural
from tests.bench.options import bounded

NAMES_MAX = 10_000


class Size(NamedTuple):
    name_count: int
    zone_per_name: bool

    def __str__(self) -> str:
        return plural(self.name_count, "zone" if self.zone_per_name else "name")


def add_size_options(parser: argparse.ArgumentParser) -> None:
    count = bounded(int, 1, NAMES_MAX)
    parser.add_argument("--names", type=count, nargs="+", default=[], help="names in one zone")
    parser.add_argument("--zones", type=count, nargs="+", default=[], help="zones of one name")


def selected_sizes(options: argparse.Namespace) -> list[Size]:
    return [
        *(Size(count, zone_per_name=False) for count in options.names),
        *(Size(count, zone_per_name=True) for count in options.zones),
    ]
