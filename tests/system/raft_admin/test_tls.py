"""A cluster with the certificates of ``dnslb pki``; both sides report why a peer is refused."""

import signal
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.cli.certificates.ca import CertificateAuthority, CertificateRequest
from dnslb.election.raft.network.handshake import (
    HELLO_BYTES_MAX,
    PROTOCOL_MAGIC,
    FrameReader,
    HandshakeRefusal,
    Hello,
    encode_handshake_frame,
    greeting_from_bytes,
)
from dnslb.net.clock import wall_s
from dnslbctl.client import Failed
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.idle_raft_clients import CONNECTION_COUNT, running_idle_clients
from tests.system.raft.certificates import make_pki, run_pki
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
DAY_S = 86_400.0


def send_hello(address: str, cert_path: Path, hello: Hello) -> HandshakeRefusal | Hello:
    """Return a member's reply to a peer with this certificate and this handshake."""
    context = ssl.create_default_context(cafile=str(cert_path.parent / "ca.crt"))
    context.load_cert_chain(f"{cert_path}.crt", f"{cert_path}.key")
    host, _, port = address.rpartition(":")
    reader = FrameReader(HELLO_BYTES_MAX)
    with (
        socket.create_connection((host, int(port)), timeout=WAIT_TIMEOUT_S) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname=host) as tls_socket,
    ):
        tls_socket.sendall(PROTOCOL_MAGIC + encode_handshake_frame(hello))
        while (frame := reader.next_frame()) is None:
            data = tls_socket.recv(4096)
            assert data, "it hung up without a word"
            reader.feed(data)
    return greeting_from_bytes(frame)


def test_tls_cluster_works_and_rejects_invalid_certificates(
    tmp_path: Path, make_cluster: MakeCluster
) -> None:
    """The steps share one cluster, because starting processes is slow."""
    cluster = make_cluster(endpoints=2)
    cluster.cert_paths_by_member = valid_cert_by_member = make_pki(
        tmp_path / "pki", "m1", "m2", "m3"
    )
    cluster.bootstrap()
    leader = cluster.leader()
    run_pki("issue", "eve", "-role", "operator", "-dir", str(tmp_path / "pki"))
    operator_cert = valid_cert_by_member["m1"].with_name("eve")
    admin_flags = (
        "--ca",
        f"{operator_cert.parent / 'ca.crt'}",
        "--crt",
        f"{operator_cert}.crt",
        "--key",
        f"{operator_cert}.key",
    )
    transfer_result = cluster.raftadmin(
        *admin_flags, "--leader", cluster.multi_address(), "leadership_transfer"
    )
    assert transfer_result.returncode == 0, transfer_result.stderr
    assert cluster.leader(exclude=leader) != leader
    check_idle_flood(cluster, operator_cert)
    check_other_members_certificate(cluster, valid_cert_by_member)
    check_missing_certificate(cluster)
    check_rejected(cluster, make_pki(tmp_path / "other", "m3"), "unknown CA")
    expired_dir = tmp_path / "expired"
    expired_dir.mkdir()
    for suffix in ("crt", "key"):
        (expired_dir / f"ca.{suffix}").write_bytes((tmp_path / "pki" / f"ca.{suffix}").read_bytes())
    for key_file in expired_dir.glob("*.key"):
        key_file.chmod(0o600)
    old_request = CertificateRequest("m3", "member", ("localhost",), 10)
    CertificateAuthority(expired_dir, wall_s() - 20 * DAY_S).issue_to_files(old_request)
    check_rejected(cluster, {"m3": expired_dir / "m3"}, "expired")
    check_rejoins(cluster, valid_cert_by_member)


def check_idle_flood(cluster: Cluster, cert_path: Path) -> None:
    """Despite hundreds of idle connections, the cluster commits and a restarted member rejoins.

    The leader may change, because a busy machine can also depose it.
    """
    leader = cluster.leader()
    follower = next(name for name in cluster.hosts_by_name if name != leader)
    ports = [int(cluster[name].address.rpartition(":")[2]) for name in (leader, follower)]
    with running_idle_clients(cert_path, *ports) as client_groups:
        cluster.wait(lambda: sum(group.opened_count for group in client_groups) > CONNECTION_COUNT)
        cluster.wait(lambda: accepts_command(cluster))
        cluster.stop(follower, signal.SIGKILL)
        cluster.start(follower)
        cluster.wait_ready(follower)
        cluster.wait(lambda: cluster.status(follower)["leader"] is not None)
        cluster.wait(lambda: match_index(cluster, follower) is not None)
        cluster.wait(lambda: accepts_command(cluster))
    print(f"{sum(group.opened_count for group in client_groups)} came")


def accepts_command(cluster: Cluster) -> bool:
    body = {"kind": "drain", "subjects": ["192.0.2.1"], "reason": "a siege"}
    try:
        return bool(cluster.client(cluster.leader()).post("/commands", body).value["ok"])
    except Failed:
        return False


def match_index(cluster: Cluster, name: str) -> int | None:
    """Up to where the leader knows that the member has its log."""
    members_by_id = {
        member["id"]: member for member in cluster.client(cluster.leader()).get("/members").value
    }
    return members_by_id[name]["match_index"] or None


def check_other_members_certificate(
    cluster: Cluster, valid_cert_by_member: dict[str, Path]
) -> None:
    """A certificate from the right CA is detected by its owner at startup, and by its peers."""
    false_hello = Hello("m3", "m1", "", "ab", 1)
    response = send_hello(cluster["m1"].address, valid_cert_by_member["m2"], false_hello)
    assert isinstance(response, HandshakeRefusal)
    assert "m2" in response.sentence
    assert "m3" in response.sentence
    assert cluster.stop("m3") == 0
    cluster.cert_paths_by_member = {**valid_cert_by_member, "m3": valid_cert_by_member["m2"]}
    process = cluster.start("m3").process
    assert process is not None
    assert process.wait(timeout=WAIT_TIMEOUT_S) == 1
    cluster["m3"].process = None
    assert "dnslb pki issue m3 --role member" in cluster["m3"].log


def check_missing_certificate(cluster: Cluster) -> None:
    """The member is running, so advice to start it or to repair the network would not help."""
    del cluster.cert_paths_by_member["m3"]
    cluster.start("m3")
    cluster.wait_ready("m3")

    def advice_text(name: str) -> str:
        return " ".join(alert["next"] for alert in cluster.status(name)["attention"])

    cluster.wait(
        lambda: any(
            "if it is m3, it needs raft-ca" in advice_text(member) for member in ("m1", "m2")
        )
    )
    cluster.wait(lambda: "this member needs raft-ca" in advice_text("m3"))


def check_rejected(cluster: Cluster, bad_cert_by_member: dict[str, Path], text: str) -> None:
    """Start m3 with a certificate that the others reject; they report that, and continue."""
    if cluster["m3"].process is not None:
        assert cluster.stop("m3") == 0
    cluster.cert_paths_by_member = {**cluster.cert_paths_by_member, **bad_cert_by_member}
    cluster.start("m3")
    cluster.wait_ready("m3")

    def is_reported() -> bool:
        return all(
            any(alert["subject"] == "m3" and text in alert["sentence"] for alert in alerts)
            for alerts in (cluster.status(name)["attention"] for name in ("m1", "m2"))
        )

    cluster.wait(is_reported)
    assert cluster.status("m3")["leader"] is None
    cluster.wait(lambda: accepts_command(cluster))


def check_rejoins(cluster: Cluster, valid_cert_by_member: dict[str, Path]) -> None:
    """After its certificate is replaced, the member rejoins without a restart."""
    for suffix in ("crt", "key"):
        cert_file = cluster.cert_paths_by_member["m3"].with_suffix(f".{suffix}")
        cert_file.write_bytes(valid_cert_by_member["m3"].with_suffix(f".{suffix}").read_bytes())
    cluster.wait(lambda: cluster.status("m3")["leader"] is not None)
    alert_kinds = {alert["kind"] for alert in cluster.status("m3")["attention"]}
    assert "certificate-not-in-force" not in alert_kinds
