"""Runs the daemon as a process: handles signals, notifies systemd and sets the exit code.

SIGHUP reloads the configuration. SIGTERM or SIGINT stops the daemon within five seconds, and a
second such signal exits immediately. A normal shutdown exits with 0, unless something hangs. A
startup error is logged as one line and exits with 1, except for a storage error that can be paged
(`dnslb.daemon.failed_start`).
"""

import contextlib
import gc
import logging
import os
import signal
import threading
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from types import FrameType

import trio

from dnslb.config.config import Config, HealthdConfig, RaftConfig
from dnslb.daemon.alerters.crash_loop import PROBATION_S
from dnslb.daemon.failed_start import RETRY_S, FailedStartIncident
from dnslb.daemon.instance import Instance
from dnslb.daemon.memory import MemoryReclaimer
from dnslb.daemon.reload import Reloader, supervisor_status
from dnslb.daemon.rollout.service import ReloadService
from dnslb.errors import DnslbError, LocalError, StoreError, leaf_exceptions
from dnslb.net.clock import mono_s
from dnslb.net.system.fd_limit_and_malloc import configure_malloc, raise_descriptor_limit, trim_heap
from dnslb.net.system.file_io_timeouts import BackgroundCall
from dnslb.net.system.log_queue import drain_stderr
from dnslb.net.system.sdnotify import SystemdNotifier

log = logging.getLogger(__name__)

EXIT_TIMEOUT_S = 4.8
FINAL_LOG_TIMEOUT_S = 0.1
START_S = PROBATION_S
"""How long an instance must run until its start is complete.

A Raft member is ready before the writes of its first election. A later storage error ends the
process, and `CrashLoopDetector` pages if that repeats.
"""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)

ConfigLoader = Callable[[], Config]
Signals = AsyncIterator[int]


def run_process(config: Config, load_config: ConfigLoader) -> int:
    """Run the daemon until a signal stops it, and return the exit code.

    ``load_config`` rereads the configuration. The caller has already set up logging and logged the
    configuration's warnings.
    """
    if not config.lbs_and_templates and not config.provider_configs:
        log.warning(
            "no load balancer (--lb) and no DNS provider (--provider) is configured, so there is "
            "nothing to publish"
        )
    raise_descriptor_limit()
    configure_malloc()
    try:
        trio.run(partial(_main, config, load_config))
    except DnslbError as error:
        log.critical("%s", _fatal_message(error, config))
        return 1
    except BaseExceptionGroup as error_group:
        errors = tuple(leaf_exceptions(error_group))
        if any(not isinstance(error, DnslbError) for error in errors):
            log.critical("dnslb cannot continue: this is a bug in dnslb", exc_info=error_group)
            return 1
        for message in dict.fromkeys(_fatal_message(error, config) for error in errors):
            log.critical("%s", message)
        return 1
    return 0


def _fatal_message(error: BaseException, config: Config) -> str:
    """Return the log message for a fatal error.

    If a port or directory is in use, list every setting that a second instance on this machine must
    change, so that the operator does not discover them one failed start at a time.
    """
    if not (isinstance(error, LocalError) and error.in_use):
        return str(error)
    unique_flag = Config.state_dir if config.raft is None else RaftConfig.address
    flags = (Config.control_socket, RaftConfig.bind, HealthdConfig.listen)
    set_flags = [flag.name for flag in flags if config.by_flag.get(flag.name) != flag.default]
    # The metrics port can only stop a start if it was set explicitly.
    if config.is_port_explicit and config.port:
        set_flags.append(Config.port.name)
    *names, last = [f"--{name}" for name in (Config.instance_id.name, unique_flag.name, *set_flags)]
    return (
        f"{str(error).removesuffix('.')}. To run two instances on this machine, give each a "
        f"different {', '.join(names)} and {last}."
    )


async def _main(config: Config, load_config: ConfigLoader) -> None:
    notifier = SystemdNotifier.from_environment()
    # Install signal handlers first, so that a signal during startup is not lost.
    with (
        trio.open_signal_receiver(*STOP_SIGNALS) as stop_signals,
        trio.open_signal_receiver(signal.SIGHUP) as sighups,
    ):
        _start_exit_watchdog()
        # The entry point blocked it. Unblock it now, or child processes would inherit the mask.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})
        async with trio.open_nursery() as nursery:
            incident = FailedStartIncident(config, nursery)
            runner = _InstanceRunner(config, load_config, notifier, stop_signals, sighups, incident)
            try:
                await runner.run()
            finally:
                await incident.aclose()
            log.info("stopped")
            nursery.cancel_scope.cancel()


@dataclass(eq=False, repr=False)
class _InstanceRunner:
    """Runs the instance, and starts another whenever a storage error stops a start."""

    _config: Config
    _load_config: ConfigLoader
    _notifier: SystemdNotifier
    _stop_signals: Signals
    _sighups: Signals
    _incident: FailedStartIncident
    _is_starting: bool = True
    _is_retry: bool = False
    _silence_s: float = 0.0
    """How long the next instance holds back its notifications.

    An instance that cannot store what it has sent would send it again in every attempt. One that
    clearly outlasts all failed attempts has probably been repaired, and must page for outages.
    """

    async def run(self) -> None:
        """Return after a stop signal. Raises `DnslbError`, possibly in an exception group."""
        while True:
            start_mono = mono_s()
            try:
                await self._run_instance()
            except (StoreError, ExceptionGroup) as error:
                store_error = _sole_store_error(error)
                if store_error is None or not (self._is_starting and self._incident.has_receiver):
                    raise
                self._incident.report(store_error)
                running_s = mono_s() - start_mono
                self._silence_s = max(self._silence_s, min(2 * running_s + RETRY_S, START_S))
            else:
                return
            if not await self._incident.wait_for_retry(self._notifier, self._stop_signals):
                return
            self._is_retry = True

    async def _run_instance(self) -> None:
        notifier = self._notifier
        reloads = ReloadService(self._load_config, notifier)
        instance = Instance(self._config, reloads=reloads)
        instance.parts.alerting.notifier.may_deliver = not self._is_retry
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_stop_on_signal, self._stop_signals, instance, notifier)
                nursery.start_soon(_reload_on_sighup, self._sighups, instance, reloads.reloader)
                nursery.start_soon(reloads.run, instance)
                nursery.start_soon(notifier.run, partial(supervisor_status, instance))
                nursery.start_soon(_announce_ready, instance, notifier, self._is_retry)
                nursery.start_soon(_reclaim_memory, instance)
                nursery.start_soon(self._complete_start, instance)
                await instance.run(is_retry=self._is_retry)
                nursery.cancel_scope.cancel()
        finally:
            self._config = instance.latest_config
            if instance.parts.lifecycle.stop_requested.is_set():
                self._is_starting = False

    async def _complete_start(self, instance: Instance) -> None:
        await instance.ready.wait()
        await trio.sleep(self._silence_s)
        instance.parts.alerting.notifier.may_deliver = True
        await trio.sleep(START_S - self._silence_s)
        self._is_starting = False
        self._incident.resolve()


def _sole_store_error(error: Exception) -> StoreError | None:
    """Return the first storage error, or None if there is an error of another kind."""
    errors = list(leaf_exceptions(error)) if isinstance(error, ExceptionGroup) else [error]
    store_errors = [leaf for leaf in errors if isinstance(leaf, StoreError)]
    return store_errors[0] if len(store_errors) == len(errors) else None


async def _announce_ready(instance: Instance, notifier: SystemdNotifier, is_retry: bool) -> None:
    await instance.ready.wait()
    # Objects created during startup are long-lived. Scanning them in every full garbage collection
    # would block the event loop for 30 ms with a large configuration. Those of a failed start are
    # garbage now.
    if is_retry:
        gc.unfreeze()
    gc.collect()
    gc.freeze()
    trim_heap()
    config = instance.config
    summary = f"{config.names_summary}, provider {config.provider_text or 'none'}"
    port = instance.parts.listeners.instance_info.port
    log.info("ready: %s, control socket %s, metrics port %d", summary, config.control_socket, port)
    await notifier.notify_ready_with_retry(supervisor_status(instance))


async def _reclaim_memory(instance: Instance) -> None:
    await instance.ready.wait()
    await MemoryReclaimer(instance.parts.is_busy).run()


async def _reload_on_sighup(signals: Signals, instance: Instance, reloader: Reloader) -> None:
    """Request a reload for each SIGHUP. One that arrives during startup waits until it is over."""
    await instance.ready.wait()
    async for _ in signals:
        if not instance.parts.operations.is_stopping:
            reloader.request()


async def _stop_on_signal(signals: Signals, instance: Instance, notifier: SystemdNotifier) -> None:
    log.info("received %s: stopping", signal.Signals(await anext(signals)).name)
    notifier.notify_stopping("stopping")
    instance.stop()
    log.warning("received %s again: exiting immediately", signal.Signals(await anext(signals)).name)
    _exit_now()


def _start_exit_watchdog() -> None:
    """Start a watchdog thread that exits the process if shutdown takes too long after a stop
    signal.

    A hung file system can block a thread, or even the event loop, in a way that cancellation cannot
    interrupt.
    """
    watchdog = _ExitWatchdog()
    threading.Thread(target=watchdog.wait_and_exit, name="dnslb end", daemon=True).start()
    for signum in STOP_SIGNALS:
        watchdog.wrap_signal_handler(signum)


class _ExitWatchdog:
    """Forces the process to exit `EXIT_TIMEOUT_S` seconds after a stop signal.

    The signal is passed to the watchdog thread through a pipe, because a signal handler must not
    take a lock that the main thread may hold.
    """

    def __init__(self) -> None:
        self._read_fd, self._write_fd = os.pipe2(os.O_CLOEXEC)
        os.set_blocking(self._write_fd, False)

    def wrap_signal_handler(self, signum: signal.Signals) -> None:
        """Wrap trio's handler for a signal so that the watchdog starts even if the event loop is
        blocked.
        """
        old_handler = signal.getsignal(signum)
        assert callable(old_handler)

        def handle_signal(signum: int, frame: FrameType | None) -> None:
            with contextlib.suppress(BlockingIOError):
                os.write(self._write_fd, b"x")
            old_handler(signum, frame)

        signal.signal(signum, handle_signal)

    def wait_and_exit(self) -> None:
        os.read(self._read_fd, 1)
        time.sleep(EXIT_TIMEOUT_S)
        with contextlib.suppress(TimeoutError):
            # Limit the time for the last log line, since a hung thread may hold the log's lock.
            BackgroundCall(_log_forced_exit).result(FINAL_LOG_TIMEOUT_S / 2)
        _exit_now()


def _log_forced_exit() -> None:
    log.error("shutdown did not finish within %g s; forcing exit", EXIT_TIMEOUT_S)


def _exit_now() -> None:
    drain_stderr(FINAL_LOG_TIMEOUT_S / 2)
    os._exit(1)
