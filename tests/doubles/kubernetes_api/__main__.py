"""Runs the Kubernetes API double as a process.

``python -m tests.doubles.kubernetes_api DIRECTORY [--port N] [--framing HOW] NAME...``

Writes ``NAME.kubeconfig`` and ``NAME.token`` for each name into the directory, prints a line of
JSON with its URL, and serves until it is stopped. Only the tokens currently in the files are valid.
"""

import argparse
import json
import sys
from pathlib import Path
from typing import get_args

import trio

from tests.doubles.kubernetes_api.calls_and_faults import Framing
from tests.doubles.kubernetes_api.config_files import ClientFiles
from tests.doubles.kubernetes_api.server import KubernetesApi


async def _serve(directory: Path, port: int, framing: Framing, client_names: list[str]) -> None:
    api = KubernetesApi(framing=framing)
    client_files = ClientFiles(directory, api)
    api.reload_tokens = client_files.reread_tokens
    async with trio.open_nursery() as nursery:
        client_files.port = await nursery.start(
            lambda task_status: api.serve(
                client_files.server_tls_context(), port=port, task_status=task_status
            )
        )
        for name in client_names:
            client_files.write_token_kubeconfig(name)
        sys.stdout.write(json.dumps({"url": client_files.url}) + "\n")
        sys.stdout.flush()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("directory", type=Path)
    parser.add_argument("names", nargs="*", default=["dnslb"])
    parser.add_argument("--port", type=int, default=0)
    parser.add_argument("--framing", choices=get_args(Framing), default="kept")
    options = parser.parse_args()
    trio.run(_serve, options.directory, options.port, options.framing, options.names)


if __name__ == "__main__":
    main()
