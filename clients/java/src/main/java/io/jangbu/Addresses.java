package io.jangbu;

import java.io.IOException;
import java.net.Inet6Address;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.channels.UnsupportedAddressTypeException;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;

/**
 * Chooses among the addresses of a node's name, because the JDK's HTTP client tries only the first. Thread-safe.
 *
 * <p>A probe finds an address that accepts a TCP connection. Unless that is the first address, requests have it in
 * their URL in place of the name. The certificate must still have the name: see {@link NamedTls}.
 *
 * <p>The JDK looks up a URL's name for each request. So the URL also has an address while lookups are slow or fail.
 */
final class Addresses {
    /** How long an address is tried alone before the next address joins it, as RFC 8305 recommends. */
    private static final double HEAD_START_MAX_MS = 250;

    /** The result of a probe, which holds until the name's addresses change or an attempt fails. */
    private record Choice(List<InetAddress> among, InetAddress reachable) {}

    private final URI node;
    private final boolean hasName;
    private final Resolver resolver;
    private volatile Choice choice;

    Addresses(URI node) {
        this(node, new Resolver(() -> InetAddress.getAllByName(node.getHost()))); // the JVM caches the addresses
    }

    Addresses(URI node, Resolver resolver) {
        this.node = node;
        this.resolver = resolver;
        hasName = !isAddress(node.getHost());
    }

    /** Returns whether a URL's host is an IP address. */
    static boolean isAddress(String host) {
        return host.startsWith("[") || host.matches("[0-9.]+");
    }

    /** Looks the name up in the background, because the DNS server may be down when a failover needs this node. */
    void prepare() {
        if (hasName) {
            resolver.prepare();
        }
    }

    /** Returns the URL for the next request. May block until {@code endsAt}, a time of {@link Threads#now}. */
    URI choose(double endsAt) throws IOException {
        if (!hasName) {
            return node;
        }
        Resolver.Result found = resolver.resolve(endsAt);
        InetAddress reachable = chooseAmong(found.addresses(), endsAt);
        boolean isFirst = reachable.equals(found.addresses().get(0));
        return found.isFresh() && isFirst ? node : uriOf(reachable);
    }

    private InetAddress chooseAmong(List<InetAddress> all, double endsAt) throws IOException {
        if (all.size() == 1) {
            return all.get(0);
        }
        Choice known = choice;
        if (known != null && known.among().equals(all)) {
            return known.reachable();
        }
        InetAddress reachable = probe(all, endsAt);
        choice = new Choice(all, reachable);
        return reachable;
    }

    /** Makes the next request probe again. */
    void forget() {
        choice = null;
    }

    private URI uriOf(InetAddress address) {
        String literal = address.getHostAddress();
        String host = address instanceof Inet6Address ? "[" + literal + "]" : literal;
        return URI.create(node.getScheme() + "://" + host + ":" + node.getPort());
    }

    /** Blocks until an address accepts a connection, and returns that address. Closes all of its connections. */
    private InetAddress probe(List<InetAddress> all, double endsAt) throws IOException {
        try (Selector selector = Selector.open()) {
            try {
                return race(selector, new ArrayDeque<>(all), endsAt);
            } finally {
                for (SelectionKey key : selector.keys()) {
                    key.channel().close();
                }
            }
        }
    }

    private InetAddress race(Selector selector, Queue<InetAddress> untried, double endsAt) throws IOException {
        int remaining = untried.size();
        double headStartMs = Math.min(HEAD_START_MAX_MS, (endsAt - Threads.now()) / (remaining + 1));
        while (Threads.now() < endsAt) {
            try {
                InetAddress next = untried.poll();
                if (next != null && start(selector, next)) {
                    return next;
                }
                double waitMs = untried.isEmpty() ? endsAt - Threads.now() : headStartMs;
                selector.selectedKeys().clear();
                selector.select(Math.max(1, (long) waitMs));
                for (SelectionKey key : selector.selectedKeys()) {
                    if (((SocketChannel) key.channel()).finishConnect()) {
                        return (InetAddress) key.attachment();
                    }
                }
            } catch (IOException failure) {
                // The JDK has closed the channel that failed, so it is counted only once.
                remaining--;
                if (remaining == 0) {
                    throw failure;
                }
            }
        }
        throw new SocketTimeoutException("failed to connect to any address");
    }

    /** Begins to connect, and returns whether the connection is made already. Doesn't block. */
    private boolean start(Selector selector, InetAddress address) throws IOException {
        SocketChannel channel = SocketChannel.open();
        try {
            channel.configureBlocking(false);
            channel.register(selector, SelectionKey.OP_CONNECT, address);
            return channel.connect(new InetSocketAddress(address, node.getPort()));
        } catch (IOException | UnsupportedAddressTypeException failure) {
            channel.close();
            throw new IOException(failure);
        }
    }
}
