package io.jangbu;

import java.net.http.HttpRequest.BodyPublisher;
import java.net.http.HttpRequest.BodyPublishers;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.Flow;

/**
 * The body of one HTTP exchange, which also tells whether the request may have been sent.
 *
 * <p>The JDK doesn't report whether an exchange had a connection. But it asks for the body's length only when it writes
 * the headers, after the TCP and the TLS handshake. The batch is sealed at that moment.
 *
 * <p>Invariant: if the body is closed before it had a connection, the JDK gets no byte of it. So "not sent" is true
 * even if the JDK goes on with a cancelled exchange.
 */
final class Body implements BodyPublisher {
    private final Batch batch;
    /** The request whose body the JDK has got, or {@code null}. */
    private Request<? extends List<?>> sealed;
    private BodyPublisher bytes;
    private boolean isClosed;

    Body(Batch batch) {
        this.batch = batch;
    }

    @Override
    public long contentLength() {
        return release().contentLength();
    }

    @Override
    public void subscribe(Flow.Subscriber<? super ByteBuffer> subscriber) {
        release().subscribe(subscriber);
    }

    /** Withholds the body unless the JDK has it. Afterwards {@link #sent} and {@link #hadConnection} don't change. */
    synchronized void close() {
        isClosed = true;
    }

    /** Returns the request that may have been sent, or {@code null} if none was. */
    synchronized Request<? extends List<?>> sent() {
        return sealed;
    }

    /** Returns whether the JDK has taken the body, which it does only when it has a connection. */
    synchronized boolean hadConnection() {
        return sealed != null;
    }

    /** Returns the bytes to send. If nothing may be sent any more, throws, which fails the JDK's exchange. */
    private synchronized BodyPublisher release() {
        if (sealed == null && !isClosed) {
            sealed = batch.seal();
        }
        if (sealed == null) {
            throw new IllegalStateException("the request was aborted before a connection was established");
        }
        if (bytes == null) {
            bytes = sealed.body() == null ? BodyPublishers.noBody() : BodyPublishers.ofString(sealed.body());
        }
        return bytes;
    }
}
