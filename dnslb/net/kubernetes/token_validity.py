"""Reads the validity period of a bearer token, only in order to warn before it expires."""

import base64
import math
from typing import Annotated

import msgspec

from dnslb.net.certificate_validity import Validity

type _UnixTime = Annotated[float, msgspec.Meta(ge=0, le=2**40)]


class _Claims(msgspec.Struct):
    """The times of issue and expiry in a JSON Web Token (RFC 7519, 4.1)."""

    iat: _UnixTime = -math.inf
    exp: _UnixTime = math.inf


def token_validity(token: str) -> Validity:
    """Return the period that a JSON Web Token states; unlimited for any other token."""
    try:
        _header, payload, _signature = token.split(".")
        claims = msgspec.json.decode(base64.urlsafe_b64decode(f"{payload}=="), type=_Claims)
    except ValueError, RecursionError, msgspec.MsgspecError:
        return Validity()
    return Validity(claims.iat, claims.exp)
