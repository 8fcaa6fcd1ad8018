"""The daemon as a process: signals, the supervisor, exit codes.

SIGHUP reloads. SIGTERM and SIGINT stop it within five seconds, a second one at once. The exit code
is 0, unless something hangs. An error at the start is one sentence, and exit code 1.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import signal
import threading
import time
from collections.abc import Callable
from functools import partial
from types import FrameType

import trio

from dnslb.config.config import Config, HealthdConfig, RaftConfig
from dnslb.daemon.instance import Instance
from dnslb.daemon.reload import Reloader, described
from dnslb.decide import phrases
from dnslb.errors import DnslbError, LocalError, leaves_of
from dnslb.net.file_access import Attempt
from dnslb.net.resource_limits import raise_descriptor_limit, return_freed_memory
from dnslb.net.sdnotify import Notifier

log = logging.getLogger(__name__)

EXIT_S_MAX = 4.8
LAST_WORDS_S_MAX = 0.1
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)

Load = Callable[[], Config]


def run_process(config: Config, load: Load) -> int:
    """Runs until a signal stops it, and returns the exit code. ``load`` reads the configuration
    again. The caller has set up the log, and shown the warnings of the configuration."""
    if not config.loadbalancers and not config.by_provider:
        log.warning("there is nothing to publish: neither -lb nor -provider was given")
    raise_descriptor_limit()
    return_freed_memory()
    try:
        trio.run(partial(_main, config, load))
    except DnslbError as error:
        log.critical("%s", _told(error, config))
        return 1
    except BaseExceptionGroup as group:
        leaves = tuple(leaves_of(group))
        if any(not isinstance(leaf, DnslbError) for leaf in leaves):
            log.critical("dnslb cannot go on: this is a defect in it", exc_info=group)
            return 1
        for sentence in dict.fromkeys(_told(leaf, config) for leaf in leaves):
            log.critical("%s", sentence)
        return 1
    return 0


def _told(error: BaseException, config: Config) -> str:
    """With all settings that a second instance on this machine needs: it would hear of them one by
    one."""
    if not (isinstance(error, LocalError) and error.in_use):
        return str(error)
    place = Config.state_dir if config.raft is None else RaftConfig.address
    others = (Config.control_socket, RaftConfig.bind, HealthdConfig.listen)
    given = [flag.name for flag in others if config.by_flag.get(flag.name) != flag.default]
    if config.port_given and config.port:  # else it takes another one by itself
        given.append(Config.port.name)
    *names, last = [f"-{name}" for name in (Config.instance_id.name, place.name, *given)]
    return (
        f"{str(error).removesuffix('.')}. If two instances are to run on this machine, each needs "
        f"its own {', '.join(names)} and {last}."
    )


async def _main(config: Config, load: Load) -> None:
    notifier = Notifier.from_environment()
    instance = Instance(config)
    reloader = Reloader(instance, load, notifier)
    instance.reload = reloader.perform
    async with trio.open_nursery() as nursery:
        # Before anything else, so that a signal during the start is not lost.
        await nursery.start(_heed_signals, instance, reloader, notifier)
        nursery.start_soon(reloader.run)
        nursery.start_soon(notifier.run, partial(described, instance))
        nursery.start_soon(_tell_ready, instance, notifier)
        await instance.run()
        log.info("stopped")
        nursery.cancel_scope.cancel()


async def _tell_ready(instance: Instance, notifier: Notifier) -> None:
    await instance.ready.wait()
    # What the start has made stays. Were it looked at in every full collection, the event loop
    # would stand still for 30 ms each time with a large configuration.
    gc.collect()
    gc.freeze()
    config = instance.config
    lbs = phrases.plural(len(config.loadbalancers), "load balancer")
    lbs += f", provider {config.provider_text or 'none'}"
    log.info(
        "ready: %s, control socket %s, metrics port %d",
        lbs,
        config.control_socket,
        instance.listeners.port,
    )
    await notifier.insist_ready(described(instance))


async def _heed_signals(
    instance: Instance,
    reloader: Reloader,
    notifier: Notifier,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    stopping = False
    with trio.open_signal_receiver(*STOP_SIGNALS, signal.SIGHUP) as signals:
        _end_in_any_case()
        task_status.started()
        async for number in signals:
            if number == signal.SIGHUP:
                if not stopping:
                    reloader.ask()
                continue
            name = signal.Signals(number).name
            if stopping:
                log.warning("%s again: ending at once", name)
                os._exit(1)
            stopping = True
            log.info("%s: stopping", name)
            notifier.stopping("stopping")
            instance.stop()


def _end_in_any_case() -> None:
    """A file system that hangs can block a thread, or even the event loop, and cancelling does not
    end that. So the signal handlers also wake a thread that ends the process."""
    asked = _StopAsked()
    threading.Thread(target=asked.wait_and_end, name="dnslb end", daemon=True).start()
    for number in STOP_SIGNALS:
        asked.tell_before(number)


class _StopAsked:
    """Uses a pipe, since a signal handler must not take a lock that the main thread may hold."""

    def __init__(self) -> None:
        self._read, self._write = os.pipe2(os.O_CLOEXEC)
        os.set_blocking(self._write, False)

    def tell_before(self, number: signal.Signals) -> None:
        """Before trio's own handler, which the event loop has to look after."""
        deliver = signal.getsignal(number)
        assert callable(deliver)

        def handle(number: int, frame: FrameType | None) -> None:
            with contextlib.suppress(BlockingIOError):
                os.write(self._write, b"x")
            deliver(number, frame)

        signal.signal(number, handle)

    def wait_and_end(self) -> None:
        os.read(self._read, 1)
        time.sleep(EXIT_S_MAX)
        with contextlib.suppress(TimeoutError):
            # Where the log goes may be what hangs.
            Attempt(_last_words).result(LAST_WORDS_S_MAX)
        os._exit(1)


def _last_words() -> None:
    log.error("something did not end within %g s; ending without it", EXIT_S_MAX)
