"""Signs data that a client returns later. The client can read the data, but can't change it."""

import hashlib
import os
from typing import Any

from fastapi import HTTPException
from itsdangerous import BadSignature, URLSafeSerializer

SECRET = os.environ.get("MARKETPLACE_SECRET", "")
if len(SECRET) < 32:
    raise RuntimeError("MARKETPLACE_SECRET must have at least 32 characters: set it to `openssl rand -hex 32`'s output")

SERIALIZER = URLSafeSerializer(SECRET, signer_kwargs={"digest_method": hashlib.sha256})


def sign(purpose: str, data: object) -> str:
    return SERIALIZER.dumps(data, salt=purpose)


def verify(purpose: str, signed: str) -> Any:
    """Returns the data, or responds with 403 unless it was signed for this purpose."""
    try:
        return SERIALIZER.loads(signed, salt=purpose)
    except (BadSignature, UnicodeError):
        raise HTTPException(403, f"the {purpose} is invalid") from None
