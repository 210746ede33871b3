"""What a load balancer and an autoscaler need of an instance: metrics, connections that end, and read endpoints."""

import http.client
import re
import tomllib
import unittest

from harness import PATIENCE_S, ROOT, free_port, wait_for
from scheme import Scheme, signed

PAYMENT = dict(wallet="7", merchant="1", amount="1000")


def connect(scheme, instance):
    connection = http.client.HTTPConnection(instance.addresses[0], timeout=PATIENCE_S)
    scheme.callback(connection.close)
    return connection


def get(connection, path):
    connection.request("GET", path)
    response = connection.getresponse()
    response.read()
    return response


class Instances(unittest.TestCase):
    def test_redemptions_and_payments_have_separate_limits(self):
        with Scheme(nodes=1) as scheme:
            scheme.buy(7, 10_000)
            code = "A-10000-0000001.00000000"
            for option, shed in [("--redemptions-max", [True, False]), ("--payments-max", [False, True])]:
                scheme.instances = [scheme.serve(option, 0)]
                scheme.succeed("person:7", "GET /v1/wallets/7")
                redemption = scheme.attempt("merchant:1", "PUT /v1/redemptions/1", merchant="1", code=code)
                payment = scheme.attempt("person:7", "PUT /v1/payments/2", **PAYMENT)
                self.assertEqual([response["http"] == 429 for response in (redemption, payment)], shed, redemption)

    def test_metrics_count_each_outcome_and_are_documented(self):
        with Scheme(nodes=1) as scheme:
            address = f"127.0.0.1:{free_port()}"
            scheme.instances = [scheme.serve("--metrics-listen", address, "--inquiries-max", 0)]
            scheme.buy(7, 10_000)
            scheme.call("person:7", "PUT /v1/payments/2", **PAYMENT | dict(amount="20000"))
            scheme.attempt("person:7", "GET /v1/wallets/7")

            def scrape():
                return scheme.request(address, "GET /metrics")[1]

            for function, outcome in [("purchase", "ok"), ("payment", "refused"), ("inquiry", "shed")]:
                self.assertIn(f'requests_total{{function="{function}",outcome="{outcome}"}} 1\n', scrape())
            reference = (ROOT / "docs/reference/metrics.md").read_text()
            documented = re.findall(r"^\| `(jangbu_vouchers_\w+?)(?:_total)?` \| (\w+)", reference, re.M)
            self.assertCountEqual(re.findall(r"# TYPE (\w+) (\w+)", scrape()), documented)

            wait_for("healthy payments", lambda: 'healthy{function="payment"} 1' in scrape())
            scheme.jangbu("dev", "stop")
            wait_for("the outage", lambda: 'healthy{function="payment"} 0' in scrape())

    def test_an_old_connection_and_a_shutdown_are_announced_in_a_response(self):
        with Scheme(nodes=1) as scheme:
            aging = connect(scheme, scheme.serve("--connection-age-max", "200ms"))
            wait_for("the connection's last response", lambda: get(aging, "/v1/terms").will_close)

            instance = scheme.serve("--connection-age-max", "1h", "--shutdown-delay", "1h")
            caller = connect(scheme, instance)
            prober = connect(scheme, instance)
            wait_for("readiness", lambda: get(prober, "/readyz").status == 200)
            self.assertFalse(get(caller, "/v1/terms").will_close)

            instance.child.terminate()
            wait_for("the end of readiness", lambda: get(prober, "/readyz").status == 503)
            self.assertTrue(get(caller, "/v1/terms").will_close)
            self.assertEqual(get(caller, "/livez").status, 200)
            scheme.instances = [instance]
            scheme.buy(7, 10_000)

    def test_only_inquiries_use_the_read_endpoints_also_with_rotated_tokens(self):
        with Scheme() as scheme:
            # The third node stands in for a replica, and the service knows it only as a read endpoint.
            scheme.instances.pop().stop()
            replica = ["--read-endpoints", scheme.endpoints.pop(), "--read-token-file", "reader.token"]
            scheme.instances.append(scheme.serve(*replica))
            for role in ("writer", "reader"):
                scheme.rotate_token(role, role, 410)
            config = tomllib.loads((scheme.directory / "jangbu-dev/node-3/config.toml").read_text())

            def methods_at_replica():
                metrics = scheme.request(config["listen"]["metrics"], "GET /metrics")[1]
                return set(re.findall(r'^jangbu_calls_total{.*method="(\w+)".*} [1-9]', metrics, re.M))

            # The status probes inquiries with lookups of accounts.
            expected = methods_at_replica() | {"lookup_accounts"}
            scheme.buy(7, 10_000)
            scheme.succeed("person:7", "PUT /v1/payments/2", **PAYMENT)
            scheme.succeed("merchant:1", "GET /v1/payments/2?wallet=7&merchant=1")
            scheme.succeed("merchant:1", "POST /v1/notes/check", code=signed(scheme.print_notes(1, 10_000)[0]))
            self.assertLessEqual(methods_at_replica(), expected)

            def is_history_read_at_replica():
                history = scheme.succeed("person:7", "GET /v1/wallets/7/transactions")
                self.assertEqual(len(history["transactions"]), 2)
                return "get_account_transfers" in methods_at_replica()

            wait_for("a history from the replica", is_history_read_at_replica)
