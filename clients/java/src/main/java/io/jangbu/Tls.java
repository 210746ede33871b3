package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.Collection;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/** Reads PEM files, as {@code jangbu cert} writes them. */
final class Tls {
    private static final char[] NO_PASSWORD = {};

    private Tls() {}

    /**
     * Returns the TLS settings. If {@code ca} is {@code null}, the system's CAs are trusted. If {@code
     * certificate} is {@code null}, the client presents no certificate.
     */
    static SSLContext context(Path ca, Path certificate, Path key) {
        try {
            SSLContext context = SSLContext.getInstance("TLS");
            KeyManager[] keyManagers = certificate == null ? null : identity(certificate, key);
            TrustManager[] trustManagers = ca == null ? null : trust(ca);
            context.init(keyManagers, trustManagers, null);
            return context;
        } catch (GeneralSecurityException | IOException error) {
            throw new InvalidRequest("tls", error.toString());
        }
    }

    private static TrustManager[] trust(Path ca) throws GeneralSecurityException, IOException {
        KeyStore store = emptyStore();
        for (Certificate trusted : certificates("ca", ca)) {
            store.setCertificateEntry("ca-" + store.size(), trusted);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    private static KeyManager[] identity(Path certificate, Path key) throws GeneralSecurityException, IOException {
        KeyStore store = emptyStore();
        Certificate[] chain = certificates("certificate", certificate).toArray(Certificate[]::new);
        PrivateKey privateKey = privateKey(key);
        if (!isPair(chain[0], privateKey)) {
            throw new InvalidRequest("key", "the file doesn't contain the private key for the certificate");
        }
        store.setKeyEntry("client", privateKey, NO_PASSWORD, chain);
        KeyManagerFactory factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, NO_PASSWORD);
        return factory.getKeyManagers();
    }

    /** Returns whether the certificate verifies a signature of the key. A key store doesn't check that. */
    private static boolean isPair(Certificate certificate, PrivateKey key) throws GeneralSecurityException {
        String algorithm = switch (key.getAlgorithm()) {
            case "EC" -> "SHA256withECDSA";
            case "RSA" -> "SHA256withRSA";
            default -> "Ed25519";
        };
        byte[] message = {1};
        Signature signer = Signature.getInstance(algorithm);
        signer.initSign(key);
        signer.update(message);
        Signature verifier = Signature.getInstance(algorithm);
        verifier.initVerify(certificate.getPublicKey());
        verifier.update(message);
        return verifier.verify(signer.sign());
    }

    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        return store;
    }

    private static Collection<? extends Certificate> certificates(String field, Path file) {
        ByteArrayInputStream pem = new ByteArrayInputStream(CredentialFiles.read(field, file));
        Collection<? extends Certificate> found;
        try {
            found = CertificateFactory.getInstance("X.509").generateCertificates(pem);
        } catch (CertificateException malformed) {
            throw new InvalidRequest(field, "the file doesn't contain a valid PEM certificate");
        }
        if (found.isEmpty()) {
            throw new InvalidRequest(field, "the file doesn't contain a certificate");
        }
        return found;
    }

    private static PrivateKey privateKey(Path file) throws GeneralSecurityException {
        String pem = new String(CredentialFiles.read("key", file), StandardCharsets.UTF_8);
        String[] parts = pem.split("-----(BEGIN|END) PRIVATE KEY-----");
        if (parts.length > 1) {
            PKCS8EncodedKeySpec encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(parts[1]));
            for (String algorithm : new String[] {"EC", "RSA", "Ed25519"}) {
                try {
                    return KeyFactory.getInstance(algorithm).generatePrivate(encoded);
                } catch (InvalidKeySpecException other) {
                    // The key may be of the next algorithm.
                }
            }
        }
        throw new InvalidRequest(
                "key", "the file doesn't contain a PKCS#8 key: convert it with openssl pkcs8 -topk8 -nodes");
    }
}
