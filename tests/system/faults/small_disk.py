"""A tmpfs of a few megabytes that a test can fill, visible to only one member.

It is mounted in a private namespace, which leaves this machine's mounts unchanged and disappears
with its process. It needs root; otherwise its tests are skipped.
"""

import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import pytest

from tests.system.faults.network import NetNamespace

_TMPFS_MOUNT_SCRIPT = 'mount -t tmpfs -o size="$2",mode=0700 tmpfs "$1" && echo && exec cat'


@dataclass(frozen=True, slots=True)
class SmallDisk(NetNamespace):
    """Mounted at ``directory``, for what runs there."""

    directory: Path = Path()

    @property
    def namespace_paths(self) -> tuple[str, ...]:
        return (f"/proc/{self.pid}/ns/mnt",)

    def inside(self) -> AbstractContextManager[None]:
        return nullcontext()

    @property
    def external_path(self) -> Path:
        """Return the path at which this process can reach its files."""
        return Path(f"/proc/{self.pid}/root") / self.directory.relative_to("/")

    def fill(self, spare_bytes: int = 0) -> None:
        """Fill the disk, apart from ``spare_bytes``."""
        with (self.external_path / "filler").open("wb", buffering=0) as filler:
            for size in (65_536, 4096, 1):
                try:
                    while filler.write(bytes(size)):
                        pass
                except OSError:
                    continue
            os.ftruncate(filler.fileno(), filler.tell() - spare_bytes)

    def remount(self, mode: Literal["ro", "rw"]) -> None:
        command = ["nsenter", f"--mount={self.namespace_paths[0]}", "mount", "-o"]
        subprocess.run([*command, f"remount,{mode}", self.directory], check=True)

    def remove_filler(self) -> None:
        (self.external_path / "filler").unlink()


type MakeDisk = Callable[[Path, str], SmallDisk]


@pytest.fixture
def make_small_disk() -> Iterator[MakeDisk]:
    """Provide a function that creates a directory and mounts a disk on it, sized as for
    mount(8).
    """
    holders: list[subprocess.Popen[bytes]] = []

    def make_disk(directory: Path, size: str) -> SmallDisk:
        directory.mkdir(parents=True)
        command = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            _TMPFS_MOUNT_SCRIPT,
            "sh",
            str(directory),
            size,
        ]
        pipe = subprocess.PIPE
        holder = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe)
        holders.append(holder)
        assert holder.stdout is not None
        if not holder.stdout.read(1):
            _, stderr = holder.communicate()
            pytest.skip(f"cannot mount ({stderr.decode().strip()}): run as root with CAP_SYS_ADMIN")
        return SmallDisk(pid=holder.pid, directory=directory)

    yield make_disk
    for holder in holders:
        holder.kill()
        holder.communicate()
