"""Tests the files and addresses that the daemon opens at startup, using the daemon's own functions.

Nothing is left behind. Listen addresses are tested on a random port, since a running daemon may
hold the configured one. Each component is imported only if the configuration uses it.
"""

from collections.abc import Callable, Iterator
from typing import Any

from dnslb.config.config import (
    FLAGS,
    Config,
    EtcdConfig,
    HealthdConfig,
    KubernetesConfig,
    RaftConfig,
)
from dnslb.config.syntax.flag_types import PATH, Flag
from dnslb.discovery.kubernetes.source_url import K8S, K8S_FEATURE_NAME
from dnslb.errors import ConfigError, DnslbError, Problem
lazy from dnslb.cli.check.upgrade_space import check_upgrade_space
lazy from dnslb.cli.framework.async_runner import run_async
lazy from dnslb.daemon.factory import make_provider_bundle
lazy from dnslb.daemon.listeners.raft_tls import RaftTls
lazy from dnslb.election.state_directory import check_usable
lazy from dnslb.net.clock import Clock
lazy from dnslb.net.kubernetes.session import (
    is_kubernetes_installed,
    make_connector,
    require_package,
)
lazy from dnslb.net.listeners import open_tcp_listeners, resolve_group_id
lazy from dnslb.net.tls import TlsFiles, server_context
lazy from dnslb.sources.etcd.client import EtcdHttp

LOOPBACK_IP = "127.0.0.1"


def find_startup_problems(config: Config) -> Iterator[Problem]:
    """Yield each problem that would make the daemon exit at startup, or disable a feature."""
    for flag, check in _STARTUP_CHECKS:
        try:
            check(config)
        except DnslbError as error:
            yield Problem(f"--{_flag_for_error_file(error, config) or flag.name}", str(error))
    yield from _kubernetes_discovery_problems(config)


def _flag_for_error_file(error: DnslbError, config: Config) -> str | None:
    """Return the flag whose value is the file that ``error`` is about, or None if there is none."""
    if not isinstance(error, ConfigError):
        return None
    for flag in FLAGS:
        if flag.kind is PATH and error.file == str(config.by_flag.get(flag.name)):
            return flag.name
    return None


def _check_state_directory(config: Config) -> None:
    if config.election != "k8s":
        check_usable(config.state_dir)
        if not config.dry_run:
            check_upgrade_space(config)


def _check_control_group(config: Config) -> None:
    if config.control_group is not None:
        resolve_group_id(config.control_group)


def _check_metrics_host(config: Config) -> None:
    _check_can_listen(config.listen)


def _check_healthd_host(config: Config) -> None:
    if config.healthd is not None:
        _check_can_listen(config.healthd.listen.host)


def _check_raft_host(config: Config) -> None:
    if config.raft is not None and not config.dry_run:
        _check_can_listen(config.raft.bind.host)


def _check_can_listen(host: str) -> None:
    if host == LOOPBACK_IP:
        return

    async def try_listen() -> None:
        for listener in await open_tcp_listeners(0, host):
            await listener.aclose()

    run_async(try_listen)


def _check_healthd_tls_files(config: Config) -> None:
    if (healthd := config.healthd) is not None:
        server_context(TlsFiles(ca=healthd.ca, cert=healthd.crt, key=healthd.key))


def _check_etcd_tls_files(config: Config) -> None:
    if (etcd := config.etcd) is not None:
        tls_files = TlsFiles(ca=etcd.tls.ca, cert=etcd.tls.crt, key=etcd.tls.key)
        EtcdHttp(etcd.urls, tls_files).load_certificates()


def _check_raft_tls_files(config: Config) -> None:
    if config.raft is not None and config.raft.tls is not None and not config.dry_run:
        RaftTls(config.raft, config.instance_id).load_certificates()


def _check_kubernetes_library(config: Config) -> None:
    if config.kubernetes is not None:
        make_connector(None)


def _kubernetes_discovery_problems(config: Config) -> Iterator[Problem]:
    """Yield an error if ``k8s://`` sources cannot work because their library is missing."""
    k8s_lbs = (lb for lb in config.lbs_and_templates if any(p.startswith(K8S) for p in lb.places))
    if (lb := next(k8s_lbs, None)) is not None:
        try:
            require_package(K8S_FEATURE_NAME)
        except ConfigError as error:
            yield Problem(lb.table or "endpoints-from", str(error))


def _check_kubeconfig(config: Config) -> None:
    """Test that the kubeconfig can be loaded, if one is set.

    Without a kubeconfig, the daemon uses its pod's service account. That is not tested, because
    ``dnslb check`` usually runs outside the pod.
    """
    if config.kubernetes is None or config.kubernetes.kubeconfig is None:
        return
    if is_kubernetes_installed():
        make_connector(config.kubernetes.kubeconfig)().close()


def _check_providers(config: Config) -> None:
    for provider_config in config.provider_configs:
        make_provider_bundle(provider_config, Clock())


_STARTUP_CHECKS: tuple[tuple[Flag[Any], Callable[[Config], None]], ...] = (
    (Config.state_dir, _check_state_directory),
    (Config.control_group, _check_control_group),
    (Config.listen, _check_metrics_host),
    (HealthdConfig.listen, _check_healthd_host),
    (HealthdConfig.crt, _check_healthd_tls_files),
    (EtcdConfig.urls, _check_etcd_tls_files),
    (RaftConfig.bind, _check_raft_host),
    (RaftConfig.crt, _check_raft_tls_files),
    (Config.election, _check_kubernetes_library),
    (KubernetesConfig.kubeconfig, _check_kubeconfig),
    (Config.provider, _check_providers),
)
