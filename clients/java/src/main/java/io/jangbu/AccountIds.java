package io.jangbu;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.jangbu.JangbuException.InvalidRequest;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.text.Normalizer;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Derives account ids from an application's own keys. All client libraries derive the same ids. */
public final class AccountIds {
    /** A shorter secret could be guessed from an id whose key is known. */
    private static final int SECRET_BYTES_MIN = 16;

    private AccountIds() {}

    /**
     * Derives the id of the account identified by {@code key}, such as {@code rider:1}.
     *
     * <p>The secret prevents other clients from predicting an id and claiming it first. It must contain at least 16
     * random bytes and must never change.
     *
     * <p>The key must be in Unicode form NFC, because two forms of the same text would identify two accounts.
     */
    public static BigInteger accountId(byte[] secret, long ledger, String key) {
        if (key != null && !Normalizer.isNormalized(key, Normalizer.Form.NFC)) {
            throw new InvalidRequest("key", "must be in Unicode form NFC: normalize new keys with "
                    + "Normalizer.normalize(key, Normalizer.Form.NFC). To reach an account that was created with this "
                    + "key, use AccountIds.uncheckedAccountId");
        }
        return uncheckedAccountId(secret, ledger, key);
    }

    /**
     * Derives an id like {@link #accountId}, but accepts a key in any Unicode form. Use it only to reach an existing
     * account whose key isn't in form NFC.
     */
    public static BigInteger uncheckedAccountId(byte[] secret, long ledger, String key) {
        if (secret == null || secret.length < SECRET_BYTES_MIN) {
            throw new InvalidRequest("secret", "must be at least " + SECRET_BYTES_MIN + " bytes long");
        }
        Records.checkNumber("ledger", ledger, 32);
        if (key == null || !UTF_8.newEncoder().canEncode(key)) {
            throw new InvalidRequest("key", "must be a String without an unpaired surrogate");
        }

        Mac mac = hmacSha256(secret);
        mac.update("jangbu account id v1\0".getBytes(UTF_8));
        mac.update(ByteBuffer.allocate(4).putInt((int) ledger).array());
        BigInteger hashed = new BigInteger(1, mac.doFinal(key.getBytes(UTF_8)), 0, 16);
        // With these two bits, the id is neither 0, nor the maximum, nor reserved.
        return hashed.setBit(127).clearBit(126);
    }

    private static Mac hmacSha256(byte[] secret) {
        try {
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(secret, mac.getAlgorithm()));
            return mac;
        } catch (GeneralSecurityException impossible) {
            throw new AssertionError("every JDK has HmacSHA256", impossible);
        }
    }
}
