"""Gives the tests a secret of their own. pytest also puts this file's directory on the import path."""

import os
import secrets

os.environ["MARKETPLACE_SECRET"] = secrets.token_hex(32)
