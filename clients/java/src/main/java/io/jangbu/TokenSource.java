package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;

/** The bearer token of requests: none, a fixed token, or the token in a file that is rotated. Thread-safe. */
final class TokenSource {
    /** How long a token is used before its file is read again. */
    private static final double RELOAD_INTERVAL_MS = 1_000;

    /** The setting that errors name. */
    final String setting;
    private final Path file;
    private String token;
    private double readAt = Threads.now();

    /** {@code token} is the value of {@code setting}, and {@code file} that of the same setting with "File". */
    TokenSource(String setting, String token, Path file) {
        this.setting = file == null ? setting : setting + "File";
        this.file = file;
        if (token != null && file != null) {
            throw new InvalidRequest(this.setting, "can't be used together with " + setting);
        }
        this.token = file == null ? token : read();
    }

    /** Returns the token to send now, or {@code null} if there is none. */
    synchronized String current() {
        boolean isDue = file != null && Threads.now() - readAt >= RELOAD_INTERVAL_MS;
        return isDue ? reload() : token;
    }

    /** Reads the file at once, if there is one, and returns the token. */
    synchronized String reload() {
        if (file != null) {
            readAt = Threads.now();
            try {
                token = read();
            } catch (InvalidRequest unusable) {
                // An unusable file keeps the last token.
            }
        }
        return token;
    }

    private String read() {
        // Reading a pipe could block for ever.
        if (!Files.isRegularFile(file)) {
            throw new InvalidRequest(setting, "the file is missing, or is not a regular file");
        }
        String content = new String(CredentialFiles.read(setting, file), StandardCharsets.UTF_8);
        String text = content.replaceFirst("^\uFEFF", "").strip();
        if (!text.matches("[!-~]+")) {
            throw new InvalidRequest(setting, "the file doesn't contain a token");
        }
        return text;
    }
}
