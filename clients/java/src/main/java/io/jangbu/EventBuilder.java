package io.jangbu;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The base class for record builders. The remaining setters are generated. */
public abstract class EventBuilder<B extends EventBuilder<B>> {
    /** The fields that are set, by their names in JSON. */
    final Map<String, Object> fields = new HashMap<>();
    private final Set<String> flags = new LinkedHashSet<>();

    EventBuilder() {}

    /** Adds flags to the record, keeping any flags that were added earlier. */
    public B flags(String... flags) {
        this.flags.addAll(List.of(flags));
        return set("flags", List.copyOf(this.flags));
    }

    @SuppressWarnings("unchecked")
    B set(String name, Object value) {
        fields.put(name, value);
        return (B) this;
    }
}
