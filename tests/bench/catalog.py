"""Finds the benchmarks.

A benchmark is a module ``bench_NAME.py``. Its docstring is its help, and it defines:

- ``add_arguments(parser)``, which adds its own options;
- ``SMALLEST``, the options of the shortest run that still uses all of its code;
- ``run(options)``, which yields its results as `tests.bench.output.Table` objects.
"""

import ast
import importlib
from pathlib import Path
from types import ModuleType

PATH_BY_BENCHMARK = {
    path.stem.removeprefix("bench_").replace("_", "-"): path
    for path in sorted(Path(__file__).parent.glob("bench_*.py"))
}


def summary_of(name: str) -> str:
    """Return the first line of a benchmark's help, without importing it."""
    docstring = ast.get_docstring(ast.parse(PATH_BY_BENCHMARK[name].read_text()))
    return docstring.splitlines()[0]


def load_benchmark(name: str) -> ModuleType:
    return importlib.import_module(f"tests.bench.{PATH_BY_BENCHMARK[name].stem}")
