"""The TSIG secret appears in no error, log or repr."""

import base64
import logging
import traceback
from functools import partial

import pytest
import trio

from dnslb.errors import ProviderError
from dnslb.net.dns.wire import encode_query, sign_request
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey, parse_key
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.providers.bind.harness import (
    NEXT_TOKEN,
    TOKEN,
    WWW,
    ZONE,
    address_rrset,
    fence_of,
    open_provider,
    write_rrsets,
)
from tests.providers.bind.scripted_server import (
    MessageHandler,
    ScriptedServer,
    close_connection,
    never_respond,
    respond_with,
)
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

SECRET = b"\xfbquite-secret\xff"
ALGORITHM = "hmac-sha256"
WRONG_KEY = TsigKey("dnslb-key", ALGORITHM, SECRET)


def assert_no_secret(text: str, secret: bytes = SECRET) -> None:
    """Assert that the text contains the secret in none of its encodings."""
    encodings = [base64.b64encode(secret).decode(), repr(secret)[2:-1], secret.hex()]
    encodings += [encoding[:8] for encoding in encodings]
    assert [encoding for encoding in encodings if encoding in text] == []


def format_traceback(error: BaseException) -> str:
    """Return a full traceback, with the values of all variables."""
    trace = traceback.TracebackException.from_exception(error, capture_locals=True)
    return "".join(trace.format())


def test_secret_is_absent_from_reprs() -> None:
    server = PrimaryServer("ns.test", 53, WRONG_KEY)
    client = DnsServerClient(server)
    provider = Rfc2136Provider(("ns.test", 53), WRONG_KEY, "tests")
    parsed_key = parse_key(
        f'key dnslb-key {{ algorithm {ALGORITHM}; secret "{base64.b64encode(SECRET).decode()}"; }};'
    )
    assert parsed_key == WRONG_KEY
    key_holders = (
        WRONG_KEY,
        parsed_key,
        WRONG_KEY.signer,
        server,
        client,
        provider,
        vars(client),
        vars(provider),
    )
    for holder in key_holders:
        assert_no_secret(f"{holder!r} {holder!s} {holder}")


def test_secret_is_absent_from_requests() -> None:
    request = sign_request(encode_query(ZONE, "SOA", 7), WRONG_KEY.signer, 0.0)
    assert SECRET not in request.wire
    assert_no_secret(repr(request))


@pytest.mark.slow
async def test_secret_is_absent_from_errors_and_logs(
    start_named: StartNamed, caplog: pytest.LogCaptureFixture
) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"), zone_defaults="")
    names = frozenset(f"n{i}.{ZONE}" for i in range(50))
    caplog.set_level(logging.DEBUG)
    for key in (WRONG_KEY, TsigKey("nobody", ALGORITHM, SECRET), DNSLB_TSIG_KEY):
        async with open_provider(server, key) as provider:
            operations = [
                provider.find_zone(WWW),
                provider.read(ZONE, names, scan=True),
                fence_of(provider).take(ZONE, TOKEN),
                fence_of(provider).take(ZONE, NEXT_TOKEN._replace(owner_id="others")),
                write_rrsets(provider, address_rrset(WWW, "192.0.2.2"), token=NEXT_TOKEN),
            ]
            for operation in operations:
                try:
                    await operation
                except ProviderError as error:
                    assert_no_secret(format_traceback(error), key.secret)
    assert "allow-transfer" in caplog.text
    for secret in (SECRET, DNSLB_TSIG_KEY.secret):
        assert_no_secret(caplog.text, secret)


@pytest.mark.parametrize(
    "handler",
    [
        close_connection,
        never_respond,
        respond_with(id_change=1),
        respond_with(signing_key=DNSLB_TSIG_KEY),
        respond_with(tsig_error=17),
    ],
    ids=["close", "silent", "id", "signature", "key"],
)
async def test_secret_is_absent_from_errors_of_failed_exchanges(
    mock_time: None, nursery: trio.Nursery, handler: MessageHandler
) -> None:
    peer = ScriptedServer(nursery, handler, WRONG_KEY)
    client = peer.make_client(WRONG_KEY)
    async with client.checkout() as checkout:
        with pytest.raises(ProviderError) as query_error:
            await checkout.query(partial(encode_query, ZONE, "SOA"))
    async with client.checkout() as checkout:
        with pytest.raises(ProviderError) as update_error:
            await checkout.send_update(client.sign(partial(encode_query, ZONE, "SOA")))
    for error in (query_error.value, update_error.value):
        assert_no_secret(format_traceback(error))
