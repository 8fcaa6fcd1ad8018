"""Runs another release of dnslb from its wheel, for comparisons within one run."""

import argparse
import compileall
import tempfile
import zipfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.bench.side_by_side.programs import DNSLB_SCRIPT, Dnslb, Program


def add_baseline_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--baseline", type=_parse_wheel_path, metavar="WHEEL", help="another release of dnslb"
    )


def _parse_wheel_path(path: str) -> Path:
    if not zipfile.is_zipfile(path):
        raise argparse.ArgumentTypeError(f"{path} is not a wheel")
    return Path(path)


@contextmanager
def unpacked_wheel(wheel: Path) -> Iterator[Path]:
    """Yield a temporary directory with the wheel's compiled packages."""
    with tempfile.TemporaryDirectory(prefix="dnslb-baseline-") as directory:
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(directory)
        compileall.compile_dir(directory, quiet=1)
        yield Path(directory)


@contextmanager
def with_baselines(
    programs: Sequence[type[Program]], wheel: Path | None
) -> Iterator[list[type[Program]]]:
    """Yield ``programs``, followed by the wheel's counterpart of each dnslb among them."""
    if wheel is None:
        yield list(programs)
        return
    with unpacked_wheel(wheel) as directory:
        script = f"import sys; sys.path.insert(0, {str(directory)!r}); {DNSLB_SCRIPT}"
        baselines = [
            type("Baseline", (program,), {"title": baseline_title(program), "script": script})
            for program in programs
            if issubclass(program, Dnslb)
        ]
        yield [*programs, *baselines]


def baseline_title(program: type[Program]) -> str:
    return f"{program.title} (baseline)"
