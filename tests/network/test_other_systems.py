"""The connections to buckets and to identity providers."""

import json
from base64 import urlsafe_b64encode

from harness import free_port, wait_for
from surroundings import Case, LockedBucket, needs_own_hosts_file

BACKUP = ["backup", "run", "s3://books/main", "--unencrypted"]


class Buckets(Case):
    def setUp(self):
        super().setUp()
        self.url = self.serve(LockedBucket())
        self.address = self.url.removeprefix("https://")
        self.environment |= dict(AWS_ENDPOINT=self.url, AWS_ACCESS_KEY_ID="id", AWS_SECRET_ACCESS_KEY="hidden")
        # No test may ask for the credentials of the machine that runs it, even if the code under test is wrong.
        self.role_requests = []
        self.environment["AWS_METADATA_ENDPOINT"] = self.serve(self.respond_with_role, "http")

    def respond_with_role(self, request, _):
        self.role_requests.append(request.path)
        credentials = dict(AccessKeyId="id", SecretAccessKey="key", Token="token", Expiration="2999-01-01T00:00:00Z")
        return 200, json.dumps(credentials).encode() if request.path.endswith("/role") else b"role", {}

    def test_a_backup_passes_a_proxy_to_a_locked_bucket_with_tls_1_2(self):
        tunnels = self.use_proxy()
        self.world.pay(10)
        self.jangbu(*BACKUP)
        self.assertEqual(set(tunnels), {self.address})

        tunnels.clear()
        self.jangbu("backup", "verify", "s3://books/main", NO_PROXY="*.example.com 127.0.0.0/8")
        self.assertEqual(tunnels, [])

    def test_checksums_can_be_switched_off(self):
        plain = dict(AWS_ENDPOINT=self.serve(LockedBucket(), "http"), AWS_ALLOW_HTTP="true")
        printed = self.jangbu(*BACKUP, code=1, AWS_REQUEST_CHECKSUM_CALCULATION="when_required", **plain)
        self.assertIn("needs a checksum", printed)
        self.jangbu(*BACKUP, **plain)

    def test_a_machines_credentials_are_fetched_without_the_proxy(self):
        tunnels = self.use_proxy()
        del self.environment["AWS_ACCESS_KEY_ID"], self.environment["AWS_SECRET_ACCESS_KEY"]
        for scheme in ("http", "https"):
            self.jangbu(*BACKUP, AWS_METADATA_ENDPOINT=self.serve(self.respond_with_role, scheme))
        self.assertEqual(set(tunnels), {self.address})

    def test_the_machines_role_is_not_used_if_a_variable_rules_it_out(self):
        self.jangbu(*BACKUP, AWS_PROFILE="backup", AWS_EC2_METADATA_DISABLED="true")
        del self.environment["AWS_ACCESS_KEY_ID"], self.environment["AWS_SECRET_ACCESS_KEY"]
        for name, value in [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_EC2_METADATA_DISABLED", "TRUE"),
            ("AWS_EC2_METADATA_DISABLED", "1"),
            ("AWS_PROFILE", "backup"),
            ("AWS_PROFILE", "default"),
        ]:
            with self.subTest(name=name, value=value):
                self.assertIn(f"error: {name}", self.jangbu(*BACKUP, code=2, **{name: value}))
        self.assertEqual(self.role_requests, [])

        self.jangbu(*BACKUP, AWS_PROFILE="", AWS_EC2_METADATA_DISABLED="false")
        self.assertNotEqual(self.role_requests, [])

    def test_a_pods_role_is_used_without_the_metadata_service_but_not_in_place_of_a_profile(self):
        del self.environment["AWS_ACCESS_KEY_ID"], self.environment["AWS_SECRET_ACCESS_KEY"]
        (self.world.directory / "pod-token").write_text("token")
        self.environment |= dict(
            AWS_CONTAINER_CREDENTIALS_FULL_URI=self.environment["AWS_METADATA_ENDPOINT"] + "/pod/role",
            AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE="pod-token",
        )
        self.jangbu(*BACKUP, AWS_EC2_METADATA_DISABLED="true")
        self.assertEqual(set(self.role_requests), {"/pod/role"})
        self.assertIn("error: AWS_PROFILE", self.jangbu(*BACKUP, code=2, AWS_PROFILE="backup"))

    def test_a_continuous_backup_continues_with_the_new_session_in_its_credentials_file(self):
        bucket, valid, uploaders = LockedBucket(), "first", set()

        def respond(request, body):
            has_key = f"Credential=id-{valid}/" in request.headers["authorization"]
            if not has_key or request.headers["x-amz-security-token"] != f"token-{valid}":
                return 400, b"<Error><Code>ExpiredToken</Code></Error>", {}
            if request.command == "PUT":
                uploaders.add(request.headers["x-amz-security-token"])
            return bucket(request, body)

        def write_credentials():
            key = f"aws_access_key_id = id-{valid}\naws_secret_access_key = key\naws_session_token = token-{valid}"
            (self.world.directory / "credentials").write_text(f"[default]\n[backup]\n{key}\n")

        environment = dict(
            AWS_ENDPOINT=self.serve(respond, "http"),
            AWS_ALLOW_HTTP="true",
            AWS_METADATA_ENDPOINT=self.environment["AWS_METADATA_ENDPOINT"],
            AWS_SHARED_CREDENTIALS_FILE="credentials",
            AWS_PROFILE="backup",
        )
        write_credentials()
        without_key = self.world.spawn("jangbu", *BACKUP, **environment | dict(AWS_PROFILE="default"))
        self.assertIn("[default] has no aws_access_key_id", without_key.finish(2))
        backup = self.world.spawn("jangbu", *BACKUP, "--follow", "--interval", "100ms", **environment)
        self.wait_until_printed(backup, "following its log")

        valid = "second"
        write_credentials()
        self.world.pay(1)
        wait_for("an upload with the new session", lambda: backup.check_running() or "token-second" in uploaders)

    def test_a_firewalls_page_instead_of_credentials_is_an_error(self):
        del self.environment["AWS_ACCESS_KEY_ID"], self.environment["AWS_SECRET_ACCESS_KEY"]
        firewall = self.serve(lambda *_: (200, b"<html>\nblocked\n</html>", {}), "http")
        self.assertIn("credentials endpoint", self.jangbu(*BACKUP, code=1, AWS_METADATA_ENDPOINT=firewall))

    def test_a_malformed_variable_is_named_but_not_quoted(self):
        (self.world.directory / "token-with-line-break").write_text("hidden\n")
        for name, value in [
            ("AWS_ENDPOINT", "localhost:9000"),
            ("AWS_ENDPOINT", ""),
            ("AWS_ENDPOINT", "http://127.0.0.1:1"),
            ("AWS_ENDPOINT", "https://user:hidden@127.0.0.1"),
            ("AWS_ENDPOINT_URL_S3", "https://127.0.0.1:99999"),
            ("AWS_ENDPOINT_URL_STS", "http://127.0.0.1:1"),
            ("AWS_ACCESS_KEY_ID", "hidden\n"),
            ("AWS_ACCESS_KEY_ID", "\ufeffhidden"),
            ("AWS_PROXY_URL", "http://user:hidden@127.0.0.1:1"),
            ("AWS_SECRET_ACCESS_KEY", "hidden\r"),
            ("AWS_SESSION_TOKEN", "hidden\udcff"),
            ("AWS_REGION", "eu central"),
            ("AWS_METADATA_ENDPOINT", "127.0.0.1"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "a b"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token-with-line-break"),
            ("AWS_ALLOW_HTTP", "perhaps"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "perhaps"),
            ("AWS_CHECKSUM_ALGORITHM", "md4"),
            ("HTTPS_PROXY", "socks5://user:hidden@127.0.0.1:1"),
            ("SSL_CERT_FILE", "missing.pem"),
        ]:
            printed = self.jangbu(*BACKUP, code=2, **{name: value})
            self.assertIn(f"error: {name}", printed)
            self.assertNotIn("hidden", printed)

    def test_a_proxy_that_is_down_is_named_without_its_password(self):
        printed = self.jangbu(*BACKUP, code=1, HTTPS_PROXY=f"user:hidden@127.0.0.1:{free_port()}")
        self.assertIn("HTTPS_PROXY", printed)
        self.assertNotIn("hidden", printed)

    def test_a_redirect_is_not_followed(self):
        redirecting = self.serve(lambda request, _: (307, b"", {"location": self.url + request.path}))
        self.assertIn("307", self.jangbu(*BACKUP, code=1, AWS_ENDPOINT=redirecting))

    def test_a_response_is_bounded_and_a_session_token_in_it_is_not_printed(self):
        def failing_with(body):
            def respond(request, _):
                return (404, b"", {}) if request.command == "HEAD" else (400, body, {})

            return self.jangbu(*BACKUP, code=1, AWS_ENDPOINT=self.serve(respond))

        self.assertIn("length limit", failing_with(bytes(66 << 20)))
        printed = failing_with(b"<Error><Message>it has expired</Message><Token-0>hidden</Token-0></Error>")
        self.assertIn("it has expired", printed)
        self.assertNotIn("hidden", printed)


class Providers(Case):
    def setUp(self):
        super().setUp()
        modulus = urlsafe_b64encode(b"\xff" * 256).decode().rstrip("=")
        keys = dict(keys=[dict(kty="RSA", kid="one", n=modulus, e="AQAB")])
        self.authorizations = set()

        def respond(request, _):
            self.authorizations.add(request.headers["authorization"])
            metadata = dict(issuer=self.issuer, jwks_uri=f"{self.issuer}/keys")
            # Each request then needs a new connection, and a new tunnel.
            return 200, json.dumps(keys if request.path == "/keys" else metadata).encode(), {"connection": "close"}

        self.issuer = self.serve(respond)
        self.tunnels = self.use_proxy()

    def test_keys_are_fetched_through_a_proxy_with_tls_1_2(self):
        self.jangbu("oidc", "keys", self.issuer, "--file", "keys.json", "--provider-ca", self.ca, SSL_CERT_FILE="")
        self.assertEqual(set(self.tunnels), {self.issuer.removeprefix("https://")})

    def test_a_node_that_runs_as_another_user_can_read_the_keys(self):
        self.jangbu("oidc", "keys", self.issuer, "--file", "public-keys.json")
        self.assertEqual((self.world.directory / "public-keys.json").stat().st_mode & 0o777, 0o644)

    def test_the_providers_token_and_the_proxys_password_are_rotated_without_a_restart(self):
        def rotate(secret):
            tunnels = []
            proxy = self.world.proxy(f"user:{secret}".encode(), tunnels)
            (self.world.directory / "proxy").write_text(f"http://user:{secret}@{proxy}\n")
            (self.world.directory / "provider.token").write_text(secret)
            return lambda: tunnels and f"Bearer {secret}" in self.authorizations

        has_used_first = rotate("first")
        options = ["--file", "keys.json", "--provider-token-file", "provider.token", "--follow", "--interval", "50ms"]
        self.world.spawn("jangbu", "oidc", "keys", self.issuer, *options, HTTPS_PROXY_FILE="proxy", **self.environment)
        wait_for("the first credentials", has_used_first)
        wait_for("the second credentials", rotate("second"))
        self.assertEqual(self.tunnels, [])

    def test_kubernetes_address_is_reached_without_the_proxy(self):
        self.jangbu("oidc", "keys", self.issuer, "--file", "keys.json", KUBERNETES_SERVICE_HOST="127.0.0.1")
        self.assertEqual(self.tunnels, [])

    @needs_own_hosts_file
    def test_kubernetes_name_is_reached_without_the_proxy(self):
        self.use_hosts_file("127.0.0.1 kubernetes.default.svc\n")
        issuer = self.issuer.replace("127.0.0.1", "kubernetes.default.svc")
        self.assertIn("not valid for name", self.jangbu("oidc", "keys", issuer, "--file", "keys.json", code=4))
        self.assertEqual(self.tunnels, [])
