"""What tests use of `net`."""

from dnslb.net import dns_client, files, listeners, resolver, tls
from dnslb.net.clock import (
    Backoff,
    Clock,
    FakeClock,
    StallWatch,
    boot_s,
    mono_s,
    wall_jump_s,
    wall_s,
)
from dnslb.net.dial_errors import unreached_sentence
from dnslb.net.files import SecretFile, in_time, read_file
from dnslb.net.http_client import HttpAnswer, HttpClient, HttpFailure, TooLarge, TooSlow
from dnslb.net.http_connection import HttpStats, Limits, Refusal
from dnslb.net.http_messages import (
    TEXT,
    Handler,
    HttpError,
    Request,
    Response,
    Routes,
    reason_phrase,
    split_target,
)
from dnslb.net.http_server import HttpServer
from dnslb.net.limits import raise_descriptor_limit
from dnslb.net.listeners import (
    ConnectionSlots,
    ListenError,
    Peer,
    UnixCredentials,
    bound_port,
    join_address,
    open_tcp,
    open_unix,
    read_peer,
    split_address,
)
from dnslb.net.lookup import RECORDS_MAX, Answer, Lookup, LookupFailed, Service
from dnslb.net.pem import find_damage
from dnslb.net.proxy import proxy_for
from dnslb.net.resolv_conf import ResolvConf, parse_resolv_conf, read_hosts, read_resolv_conf
from dnslb.net.resolver import SystemResolver
from dnslb.net.sdnotify import STATUS_CHARACTERS_MAX, Notifier
from dnslb.net.shared_port import PortLimits, SharedPort
from dnslb.net.subprocesses import run_command, without_secrets
from dnslb.net.tls import (
    CertificateNames,
    ReloadingContext,
    TlsError,
    TlsFiles,
    TlsListener,
    client_context,
    handshake_sentence,
    hung_up_sentence,
    read_own,
    server_context,
)
from dnslb.net.watchable import Watchable, wait_first
