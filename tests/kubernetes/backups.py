"""An S3 server for a release's backup, and the state of that backup."""

import json
import secrets

from harness import free_port, is_listening
from kube import own_address, wait_for

LOCATION = {"enabled": True, "s3": "s3://bank-backup/main", "s3Secret": "s3", "keySecret": "backup-key"}


def start_s3(namespace):
    """Starts an S3 server with the bucket of `LOCATION`, and returns the environment of its clients."""
    (namespace.directory / "s3/bank-backup").mkdir(parents=True)
    port, key = free_port(), secrets.token_hex(16)
    namespace.spawn("rclone", "serve", "s3", "s3", f"--addr=:{port}", f"--auth-key=bank,{key}", "--config=")
    wait_for("the S3 server", lambda: is_listening(port))
    return {
        "AWS_ACCESS_KEY_ID": "bank",
        "AWS_SECRET_ACCESS_KEY": key,
        "AWS_REGION": "us-east-1",
        "AWS_ALLOW_HTTP": "true",
        "AWS_ENDPOINT": f"http://{own_address()}:{port}",
    }


def archived_index(release, location):
    """Returns the index of the last entry that can be restored, or 0."""
    listing = release.kubectl("exec", "deploy/jangbu-backup", "--", "jangbu", "backup", "list", location, "-o", "json")
    return max((backup["restorable_to"] for backup in json.loads(listing)["backups"]), default=0)
