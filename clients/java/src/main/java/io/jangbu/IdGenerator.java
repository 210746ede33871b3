package io.jangbu;

import java.math.BigInteger;
import java.security.SecureRandom;
import java.util.function.IntFunction;
import java.util.function.LongSupplier;

/**
 * Generates time-ordered ids from a 48-bit millisecond timestamp and 80 random bits. Each id is greater than the
 * previous one, even if the clock jumps backwards. This class is thread-safe.
 */
public final class IdGenerator {
    private static final int RANDOM_BITS = 80;
    private static final long MILLISECONDS_MAX = (1L << 48) - 1;
    private static final SecureRandom RANDOM = new SecureRandom();

    private final LongSupplier clock;
    private final IntFunction<byte[]> randomness;
    private BigInteger last = BigInteger.ZERO;

    public IdGenerator() {
        this(System::currentTimeMillis, count -> {
            byte[] bytes = new byte[count];
            RANDOM.nextBytes(bytes);
            return bytes;
        });
    }

    /**
     * {@code clock} returns milliseconds since 1970, and {@code randomness} returns the requested number of random
     * bytes.
     */
    public IdGenerator(LongSupplier clock, IntFunction<byte[]> randomness) {
        this.clock = clock;
        this.randomness = randomness;
    }

    /** Returns the next id, which is greater than all earlier ids. */
    public synchronized BigInteger next() {
        long milliseconds = Math.min(clock.getAsLong(), MILLISECONDS_MAX);
        if (milliseconds > last.shiftRight(RANDOM_BITS).longValue()) {
            // The top bit stays 0, so that the steps within one millisecond don't overflow into the next.
            BigInteger random = new BigInteger(1, randomness.apply(RANDOM_BITS / 8)).clearBit(RANDOM_BITS - 1);
            last = BigInteger.valueOf(milliseconds).shiftLeft(RANDOM_BITS).or(random);
        } else {
            // A random step, so that the next id can't be guessed, and two generators with equal ids diverge.
            last = last.add(new BigInteger(1, randomness.apply(4))).add(BigInteger.ONE);
        }
        return last;
    }
}
