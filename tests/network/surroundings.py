"""A cluster, and servers that stand for the other systems of a company's network."""

import hashlib
import http.server
import os
import socket
import ssl
import subprocess
import tomllib
import unittest
from base64 import b64encode
from urllib.parse import parse_qs, urlsplit

from harness import World, run, wait_for

needs_own_hosts_file = unittest.skipIf(
    subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode, "only root may replace /etc/hosts"
)


def handler_for(respond):
    """Returns an HTTP handler. `respond(request, body)` returns the status, the body and the headers of a response."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self):
            status, body, headers = respond(self, self.rfile.read(int(self.headers.get("content-length", 0))))
            self.send_response(status)
            for name, value in (headers | {"content-length": len(body)}).items():
                self.send_header(name, value)
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(body)

        do_HEAD = do_PUT = do_GET

        def log_message(self, *_):
            pass

    return Handler


class Case(unittest.TestCase):
    """Has a cluster of one node with TLS."""

    def setUp(self):
        self.world = self.enterContext(World())
        self.certs = self.world.directory / "jangbu-dev/certs"
        self.ca = str(self.certs / "client-authority.crt")
        self.listen = tomllib.loads((self.world.directory / "jangbu-dev/node-1/config.toml").read_text())["listen"]
        self.environment = dict(SSL_CERT_FILE=self.ca)
        self.wrapper = []

    def jangbu(self, *words, code=0, **environment):
        """Runs a command, and returns all that it has printed."""
        environment = os.environ | self.environment | environment
        done = run(*self.wrapper, "jangbu", *words, code=code, cwd=self.world.directory, env=environment)
        return done.stdout + done.stderr

    def wait_until_printed(self, process, text):
        wait_for(text, lambda: process.check_running() or text in process.output())

    def serve(self, respond, scheme="https"):
        """Serves HTTP with at most TLS 1.2, and returns the URL."""
        tls = None
        if scheme == "https":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(self.certs / "node-1-client-port.crt", self.certs / "node-1-client-port.key")
            tls.maximum_version = ssl.TLSVersion.TLSv1_2
        return f"{scheme}://{self.world.serve(handler_for(respond), tls)}"

    def use_proxy(self):
        """Gives the commands a proxy. Returns the list to which the proxy adds the destination of each tunnel."""
        tunnels = []
        url = f"http://user:hidden@{self.world.proxy(b'user:hidden', tunnels)}"
        self.environment |= dict(HTTPS_PROXY=url, HTTP_PROXY=url, ALL_PROXY=url)
        return tunnels

    def use_hosts_file(self, text):
        hosts = self.world.directory / "hosts"
        hosts.write_text(text)
        self.wrapper = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', hosts]

    def silence(self, host, port):
        """Makes an address drop packets, as Linux does for a listener whose backlog is full."""
        self.enterContext(socket.create_server((host, port), backlog=0))
        self.enterContext(socket.create_connection((host, port)))


class LockedBucket:
    """Responds as the S3 bucket `books` does with Object Lock: it refuses an upload without its checksum."""

    HEADERS = {"etag": '"1"', "last-modified": "Thu, 01 Jan 2015 00:00:00 GMT"}

    def __init__(self):
        self.objects = {}

    def __call__(self, request, body):
        url = urlsplit(request.path)
        key = url.path.removeprefix("/books/")
        if request.command == "PUT":
            if request.headers["x-amz-checksum-sha256"] != b64encode(hashlib.sha256(body).digest()).decode():
                return 400, b"<Error><Message>Object Lock needs a checksum</Message></Error>", {}
            self.objects[key] = body
            return 200, b"", self.HEADERS
        if url.query:
            return 200, self.listing(parse_qs(url.query).get("prefix", [""])[0]), {}
        if key in self.objects:
            return 200, self.objects[key], self.HEADERS
        return 404, b"", {}

    def listing(self, prefix):
        modified = "<LastModified>2015-01-01T00:00:00Z</LastModified>"
        entries = [
            f"<Contents><Key>{key}</Key><Size>{len(body)}</Size>{modified}</Contents>"
            for key, body in sorted(self.objects.items())
            if key.startswith(prefix)
        ]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()
