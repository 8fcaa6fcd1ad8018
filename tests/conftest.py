"""Settings for every test: hypothesis profiles, signal handling and the suite's plugins.

Fixtures of one package belong in the conftest.py beside its tests. The Kubernetes API server is
here because several directories share it.
"""

import gc
import logging
import signal
from collections.abc import Iterator

import hypothesis
import pytest
import trio

from dnslb.net import tls
from tests import (
    default_run,
    isolation,
    program_users,
    resume,
    scheduling,
    scratch_space,
    skip_ledger,
)
from tests.alert_texts import _flawed_alerts, _readable_alerts
from tests.system.kubernetes.kube_namespace import kube_namespace
from tests.system.servers.kube_apiserver import SharedKubeServerPlugin, kube_apiserver

__all__ = ["_flawed_alerts", "_readable_alerts", "kube_apiserver", "kube_namespace"]

# Called before pytest_configure registers the other hooks of this module.
pytest_xdist_auto_num_workers = scheduling.pytest_xdist_auto_num_workers

# Each run repeats the one before; only the long and soak runs try new examples.
hypothesis.settings.register_profile("exact", max_examples=50, derandomize=True, deadline=None)
hypothesis.settings.register_profile("long", max_examples=300, deadline=None, print_blob=True)
hypothesis.settings.register_profile("soak", max_examples=2000, deadline=None, print_blob=True)
hypothesis.settings.load_profile("exact")


@pytest.fixture(autouse=True)
def _seeded_task_order() -> None:
    """Seed the random order in which trio runs tasks that wake up together.

    pytest-trio has already made that order depend on this generator alone.
    """
    trio._core._run._r.seed(0)


@pytest.fixture(autouse=True)
def _restore_logging() -> Iterator[None]:
    """Restore the logging configuration, which commands that a test calls change process-wide."""
    logger_names = ("", "dnslb", "httpx", "httpcore", "h11", "asyncio")
    logger_states = [
        (logger, logger.handlers[:], logger.level, logger.propagate)
        for logger in map(logging.getLogger, logger_names)
    ]
    old_raise_exceptions = logging.raiseExceptions
    yield
    logging.raiseExceptions = old_raise_exceptions
    for logger, handlers, level, propagate in logger_states:
        logger.handlers[:], logger.propagate = handlers, propagate
        if logger.level != level:
            logger.setLevel(level)


@pytest.fixture(autouse=True, scope="session")
def _patient_event_loops() -> None:
    """A loaded machine may need longer to read a certificate than an event loop waits for it."""
    tls.RELOAD_WAIT_S_MAX = 10.0


@pytest.hookimpl
def pytest_collection_finish() -> None:
    """Freeze the collected objects, so that the garbage collector does not scan them repeatedly."""
    gc.freeze()
    gc.set_threshold(20_000, 10, 50)  # by default it takes a tenth of the time
    gc.enable()


def pytest_addoption(parser: pytest.Parser) -> None:
    program_users.pytest_addoption(parser)
    resume.pytest_addoption(parser)


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("dist") == "no":  # The xdist controller collects no tests.
        gc.disable()
    # Hypothesis looks for references to its generator, and misses those in frozen objects.
    config.addinivalue_line("filterwarnings", "ignore:It looks like `register_random` was passed")
    # A shell starts what runs in the background with SIGINT ignored, and processes that a test
    # starts would inherit that: they could not be interrupted.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    skip_ledger.pytest_configure(config)
    program_users.pytest_configure(config)
    resume.pytest_configure(config)
    for plugin in (default_run, isolation, scheduling, scratch_space):
        config.pluginmanager.register(plugin)
    config.pluginmanager.register(SharedKubeServerPlugin(config))
