package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.io.IOException;
import java.nio.file.AccessDeniedException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;

/**
 * Reads the files of tokens, certificates and keys.
 *
 * <p>Invariant: no error has a file's path, not even in its cause. The path may be a token or PEM text that was passed
 * by mistake.
 */
final class CredentialFiles {
    private CredentialFiles() {}

    /** Converts the value of a setting to a path. Returns {@code null} if the value is {@code null}. */
    static Path pathOf(String setting, String value) {
        try {
            return value == null ? null : Path.of(value);
        } catch (InvalidPathException malformed) {
            throw new InvalidRequest(setting, "is not a valid path");
        }
    }

    static byte[] read(String setting, Path file) {
        try {
            return Files.readAllBytes(file);
        } catch (IOException error) {
            throw new InvalidRequest(setting, "must be the path of a readable file: " + reasonOf(error));
        }
    }

    private static String reasonOf(IOException error) {
        if (error instanceof NoSuchFileException) {
            return "no such file";
        }
        if (error instanceof AccessDeniedException) {
            return "permission denied";
        }
        if (error instanceof FileSystemException failure && failure.getReason() != null) {
            return failure.getReason();
        }
        return "failed to read the file";
    }
}
