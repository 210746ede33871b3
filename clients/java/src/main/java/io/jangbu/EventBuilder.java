package io.jangbu;

import java.math.BigInteger;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The setters that accounts and transfers have in common. */
public abstract sealed class EventBuilder<B extends EventBuilder<B>> permits Account.Builder, Transfer.Builder {
    /** By their names in JSON. */
    final Map<String, Object> fields = new HashMap<>();
    private final Set<String> flags = new LinkedHashSet<>();

    EventBuilder() {}

    public B ledger(long ledger) {
        return set("ledger", ledger);
    }

    public B code(int code) {
        return set("code", code);
    }

    /** Adds flags to those that it has. */
    public B flags(String... flags) {
        this.flags.addAll(List.of(flags));
        return set("flags", List.copyOf(this.flags));
    }

    public B userData128(BigInteger userData) {
        return set("user_data_128", userData);
    }

    public B userData64(BigInteger userData) {
        return set("user_data_64", userData);
    }

    public B userData32(long userData) {
        return set("user_data_32", userData);
    }

    public B reference(String reference) {
        return set("reference", reference);
    }

    public B memo(String memo) {
        return set("memo", memo);
    }

    /** Nanoseconds since 1970; only with the flag {@code imported}. */
    public B timestamp(long timestamp) {
        return set("timestamp", timestamp);
    }

    @SuppressWarnings("unchecked")
    B set(String name, Object value) {
        fields.put(name, value);
        return (B) this;
    }
}
