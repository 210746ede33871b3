package io.jangbu;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import io.jangbu.JangbuException.Unavailable;
import java.io.IOException;
import java.math.BigInteger;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * Tests how a client reaches a node whose name has several addresses. Needs Linux, openssl, {@code java -ea}, and a
 * directory as its argument. It has a process of its own, because the JVM chooses its file of hosts only once.
 */
final class AddressesTest {
    /** The node listens on 127.0.0.1. The address 127.0.0.2 is silent, and 127.0.0.3 refuses connections. */
    private static final String HOSTS = """
            127.0.0.2 silent.test
            127.0.0.1 silent.test
            127.0.0.3 refusing.test
            127.0.0.1 refusing.test
            127.0.0.3 foreign.test
            127.0.0.1 foreign.test
            127.0.0.1 single.test
            """;
    private static final String ISSUE = "openssl req -x509 -subj /CN=node -days 2 -out node.pem -keyout node.key -nodes"
            + " -newkey ec -pkeyopt ec_paramgen_curve:P-256"
            + " -addext subjectAltName=DNS:silent.test,DNS:refusing.test,DNS:single.test,IP:127.0.0.1";

    private final Path certificate;
    private final HttpsServer node = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    private final int port = node.getAddress().getPort();
    private final List<Throwable> attemptErrors = new CopyOnWriteArrayList<>();

    private AddressesTest(Path directory) throws Exception {
        int exitCode = new ProcessBuilder(ISSUE.split(" ")).directory(directory.toFile()).start().waitFor();
        assert exitCode == 0 : "openssl has failed";
        certificate = directory.resolve("node.pem");
        node.setHttpsConfigurator(new HttpsConfigurator(Tls.context(null, certificate, directory.resolve("node.key"))));
        node.createContext("/", AddressesTest::respond);
        node.start();
    }

    public static void main(String[] arguments) throws Exception {
        Path directory = Files.createDirectories(Path.of(arguments[0]));
        System.setProperty("jdk.net.hosts.file", Files.writeString(directory.resolve("hosts"), HOSTS).toString());
        AddressesTest test = new AddressesTest(directory);
        try {
            test.theSecondAddressIsReachedIfTheFirstRefuses();
            test.theSecondAddressIsReachedIfTheFirstIsSilent();
            test.theCertificateMustHaveTheNameAndNotOnlyTheAddress();
            test.theLastAddressIsUsedWhileLookupsHangOrFailAndAMovedNameIsFollowed();
            test.noProxyIsUsed();
        } finally {
            test.node.stop(0);
        }
        System.out.println("ok AddressesTest");
    }

    private void theSecondAddressIsReachedIfTheFirstRefuses() {
        pay("refusing.test", 30);
    }

    private void theSecondAddressIsReachedIfTheFirstIsSilent() throws IOException {
        try (ServerSocket silent = new ServerSocket(port, 1, InetAddress.getByName("127.0.0.2"));
                Socket first = new Socket();
                Socket second = new Socket()) {
            // Linux queues one connection more than the backlog, and drops all further requests.
            first.connect(silent.getLocalSocketAddress());
            second.connect(silent.getLocalSocketAddress());
            pay("silent.test", 30);
        }
    }

    private void theCertificateMustHaveTheNameAndNotOnlyTheAddress() {
        try {
            pay("foreign.test", 3);
            throw new AssertionError("the certificate was accepted");
        } catch (Unavailable expected) {
            assert attemptErrors.toString().contains("matching foreign.test") : attemptErrors;
        }
    }

    private void theLastAddressIsUsedWhileLookupsHangOrFailAndAMovedNameIsFollowed() throws IOException {
        BlockingQueue<String> results = new LinkedBlockingQueue<>(); // each lookup waits for its result
        Addresses addresses = new Addresses(URI.create("https://slow.test:7403"), new Resolver(() -> {
            String result = results.take();
            if (result.equals("failure")) {
                throw new UnknownHostException("the DNS server is down");
            }
            return InetAddress.getAllByName(result);
        }));
        try {
            addresses.choose(Threads.now() + 10);
            throw new AssertionError("there is an address before the first lookup has finished");
        } catch (SocketTimeoutException expected) {
            results.add("127.0.0.1");
        }
        double endsAt = Threads.now() + 30_000;
        awaitHost(addresses, "127.0.0.1", endsAt);

        // The second lookup starts only after the first has failed.
        results.addAll(List.of("failure", "failure"));
        do {
            String host = addresses.choose(endsAt).getHost();
            assert host.equals("127.0.0.1") : host;
            assert Threads.now() < endsAt : "the name isn't looked up again";
        } while (!results.isEmpty());

        results.add("127.0.0.4");
        awaitHost(addresses, "127.0.0.4", endsAt);
    }

    private static void awaitHost(Addresses addresses, String host, double endsAt) throws IOException {
        while (!addresses.choose(endsAt).getHost().equals(host)) {
            assert Threads.now() < endsAt : "requests don't go to " + host;
        }
    }

    private void noProxyIsUsed() {
        System.setProperty("https.proxyHost", "127.0.0.3");
        pay("single.test", 30);
    }

    private void pay(String name, int timeoutSeconds) {
        Client.Builder builder = Client.builder(name + ":" + port)
                .clusterId("a1".repeat(16))
                .ca(certificate)
                .timeout(Duration.ofSeconds(timeoutSeconds))
                .attemptTimeout(Duration.ofMinutes(1))
                .onAttempt(attempt -> (status, error) -> attemptErrors.add(error));
        try (Client client = builder.build()) {
            client.createTransfer(Transfer.builder(BigInteger.ONE).amount(1).build());
        }
    }

    private static void respond(HttpExchange request) throws IOException {
        request.getRequestBody().readAllBytes();
        byte[] response = "{\"id\": \"1\", \"status\": \"created\"}".getBytes();
        request.sendResponseHeaders(201, response.length);
        request.getResponseBody().write(response);
        request.close();
    }
}
