"""A [discover] table whose only source is a targets file."""

import json
from collections.abc import Sequence
from pathlib import Path

from tests.system.harness import Endpoint

DOMAIN = "apps.example.org"
WEB, TABLE_NAME = f"web.{DOMAIN}", f'discover."{DOMAIN}"'


def declare_names(directory: Path, endpoints: Sequence[Endpoint], *names: str) -> str:
    """Declare ``names`` with the addresses 192.0.2.1 and following, and return the table."""
    target_groups = [
        {
            "targets": [f"127.0.0.1:{endpoint.port}"],
            "labels": {"name": name, "address": f"192.0.2.{i}"},
        }
        for name in names
        for i, endpoint in enumerate(endpoints, 1)
    ]
    targets_file = directory / "names.json"
    targets_file.with_suffix(".new").write_text(json.dumps(target_groups))
    targets_file.with_suffix(".new").replace(targets_file)
    networks = 'networks = ["127.0.0.0/8", "192.0.2.0/24"]'
    return f'[{TABLE_NAME}]\nfrom = ["{targets_file}"]\n{networks}\nup-after = 0.2\n'
