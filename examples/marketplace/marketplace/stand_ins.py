"""Stand-ins for your catalogue, your authentication and your payment provider. Replace this file.

As a program, it prints what a login or the provider would send. That requires the secret, so a customer can't do it.
"""

import re
import sys
from typing import Annotated, Literal
from uuid import UUID

from fastapi import Depends, HTTPException
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer

from .signing import sign, verify

MENUS = {"luigi": {"pizza": 12_00, "salad": 8_00}, "seoul": {"bibimbap": 14_00}}
DELIVERY_FEE = 3_00
COMMISSION = "15/100"
Courier = Literal["ana", "ben"]

Bearer = Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())]


def signed_in_customer(token: Bearer) -> str:
    """Returns the customer's key, which is a random UUID. It must not need the database, or checkout would too."""
    return str(verify("customer token", token.credentials))


def require_staff(token: Bearer) -> None:
    verify("staff token", token.credentials)


def verified_charge(event: str) -> tuple[str, str, int]:
    """Returns the id, the customer and the amount of a card charge that the provider reports as paid."""
    charge, customer, amount = verify("provider event", event)
    if not re.fullmatch(r"[\w-]{1,50}", charge, re.ASCII) or not 0 < amount <= 1000_00:
        raise HTTPException(422, "a charge needs an id of letters and digits, and an amount of 1 to 100,000 cents")
    return charge, customer, amount


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["customer", customer]:
            print(sign("customer token", str(UUID(customer))))
        case ["staff"]:
            print(sign("staff token", "staff"))
        case ["charge", charge, customer, cents]:
            print(sign("provider event", [charge, str(UUID(customer)), int(cents)]))
        case _:
            sys.exit("usage: python -m marketplace.stand_ins customer UUID | staff | charge ID UUID CENTS")
