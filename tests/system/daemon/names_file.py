"""A [discover] table whose only source is a targets file."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from tests.system.harness import Endpoint

DOMAIN = "apps.example.org"
WEB, TABLE = f"web.{DOMAIN}", f'discover."{DOMAIN}"'


def declare(directory: Path, endpoints: Sequence[Endpoint], *names: str) -> str:
    """Declare ``names`` with the addresses 192.0.2.1 and following, and return the table."""
    groups = [
        {
            "targets": [f"127.0.0.1:{endpoint.port}"],
            "labels": {"name": name, "address": f"192.0.2.{i}"},
        }
        for name in names
        for i, endpoint in enumerate(endpoints, 1)
    ]
    file = directory / "names.json"
    file.with_suffix(".new").write_text(json.dumps(groups))
    file.with_suffix(".new").replace(file)
    return f'[{TABLE}]\nfrom = ["{file}"]\nup-after = 0.2\n'
