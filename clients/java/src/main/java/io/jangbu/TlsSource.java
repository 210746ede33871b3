package io.jangbu;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLContext;

/** The TLS settings, which are rebuilt when the CA, the certificate or the key changes on disk. Thread-safe. */
final class TlsSource {
    /** How long the settings are used before their files are read again. */
    private static final double RELOAD_INTERVAL_MS = 1_000;

    private final Path ca;
    private final Path certificate;
    private final Path key;
    /** The files' contents. They are read before the context is built, so a reload notices a change in between. */
    private List<ByteBuffer> contents;
    private SSLContext context;
    private double readAt = Threads.now();

    /** Takes the arguments of {@link Tls#context}. */
    TlsSource(Path ca, Path certificate, Path key) {
        this.ca = ca;
        this.certificate = certificate;
        this.key = key;
        contents = read();
        context = Tls.context(ca, certificate, key);
    }

    /** Returns the settings to use now. They are the same object until a file changes. */
    synchronized SSLContext current() {
        boolean isDue = Threads.now() - readAt >= RELOAD_INTERVAL_MS;
        return isDue ? reload() : context;
    }

    /** Reads the files immediately, and returns the settings. */
    synchronized SSLContext reload() {
        readAt = Threads.now();
        List<ByteBuffer> found = read();
        if (found != null && !found.equals(contents)) {
            try {
                context = Tls.context(ca, certificate, key);
                contents = found;
            } catch (RuntimeException unusable) {
                // Files that are being replaced may be incomplete or may not match. The last settings are kept.
            }
        }
        return context;
    }

    /** Returns the files' contents, or {@code null} if any file can't be read. */
    private List<ByteBuffer> read() {
        List<ByteBuffer> found = new ArrayList<>();
        for (Path file : new Path[] {ca, certificate, key}) {
            if (file == null) {
                continue;
            }
            // Reading a pipe could block indefinitely.
            if (!Files.isRegularFile(file)) {
                return null;
            }
            try {
                found.add(ByteBuffer.wrap(Files.readAllBytes(file)));
            } catch (IOException unreadable) {
                return null;
            }
        }
        return found;
    }
}
