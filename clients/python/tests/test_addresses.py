"""How the client reaches a node whose name has several addresses. A listener with a full backlog is silent on Linux."""

import os
import socket
import ssl
import sys
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
from node import CLUSTER_ID, Credentials, Node
from test_client import payment

import jangbu

WORKING, SILENT, REFUSING = "127.0.0.1", "127.0.0.2", "127.0.0.3"


@unittest.skipUnless(sys.platform == "linux", "needs several loopback addresses")
class Addresses(unittest.TestCase):
    def setUp(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        names = f"subjectAltName=DNS:seoul.test,IP:{WORKING}"
        Credentials(directory).issue("seoul", names, "basicConstraints=critical,CA:false", issuer="ca")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(f"{directory}/seoul.pem", f"{directory}/seoul.key")
        self.ca = f"{directory}/ca.pem"
        node = Node(0, ["created"] * 3, lambda _: None, tls)
        self.addCleanup(node.close)
        self.port = node.listener.getsockname()[1]
        self.enterContext(socket.create_server((SILENT, self.port), backlog=0))
        self.enterContext(socket.create_connection((SILENT, self.port)))

    def pay(self, name, addresses, timeout=10):
        resolve = socket.getaddrinfo

        def resolve_name(host, *arguments, **keywords):
            hosts = addresses if host == name else [host]
            return [found for each in hosts for found in resolve(each, *arguments, **keywords)]

        client = jangbu.Client(
            [f"{name}:{self.port}"], cluster_id=CLUSTER_ID, ca=self.ca, timeout=timeout, attempt_timeout=60
        )
        with client, patch("socket.getaddrinfo", resolve_name):
            return client.create_transfer(payment(1)).status

    def test_the_working_address_is_reached_even_if_the_call_has_less_time_than_an_attempt(self):
        for addresses in ([SILENT, WORKING], [REFUSING, WORKING], [SILENT, REFUSING, SILENT, WORKING, SILENT]):
            self.assertEqual(self.pay("seoul.test", addresses), "created")

    def test_without_a_working_address_nothing_is_done(self):
        self.assertRaises(jangbu.Unavailable, self.pay, "seoul.test", [SILENT, REFUSING], timeout=0.5)

    def test_the_certificate_must_have_the_name_and_not_only_the_address(self):
        self.assertRaises(jangbu.Unavailable, self.pay, "busan.test", [REFUSING, WORKING], timeout=1)

    def test_no_proxy_is_used(self):
        proxies = dict.fromkeys(["HTTPS_PROXY", "https_proxy", "ALL_PROXY"], f"http://{REFUSING}:1")
        with patch.dict(os.environ, proxies):
            self.assertEqual(self.pay("seoul.test", [WORKING]), "created")
