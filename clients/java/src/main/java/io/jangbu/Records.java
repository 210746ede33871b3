package io.jangbu;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;

/** Converts records to and from the ledger's JSON: snake_case there, with 64 and 128 bits as decimal strings. */
final class Records {
    /** At most 32 bits: numbers in JSON. */
    private static final Set<String> NARROW = Set.of("ledger", "code", "user_data_32", "timeout");

    /** What the ledger sets. A request with one of them is refused. */
    private static final Set<String> ANSWERED = Set.of(
            "debits_pending", "debits_posted", "credits_pending", "credits_posted", "balance", "balance_after",
            "limit", "timestamp", "pending", "refunded", "refunds");

    private Records() {}

    /** The fields of a request, without those that aren't set. */
    static Map<String, Object> toJson(Record record) {
        Map<String, Object> fields = new LinkedHashMap<>();
        for (RecordComponent component : record.getClass().getRecordComponents()) {
            String name = snakeCase(component.getName());
            Object value = read(component, record);
            boolean isSet = value != null && !value.equals(0L) && !value.equals(0) && !value.equals(List.of());
            if (isSet && ANSWERED.contains(name)) {
                throw new JangbuException.InvalidRequest(name, "is set by the ledger, not in a request");
            }
            if (value instanceof String) {
                checkText(name, value);
            }
            if (isSet) {
                fields.put(name, value instanceof BigInteger && !NARROW.contains(name) ? value.toString() : value);
            }
        }
        return fields;
    }

    /** Throws unless UTF-8 can hold the value: the JDK would send {@code ?} for an unpaired surrogate. */
    static void checkText(String name, Object value) {
        if (!(value instanceof String text)) {
            throw new JangbuException.InvalidRequest(name, "must be a String");
        }
        if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
            throw new JangbuException.InvalidRequest(name, "has an unpaired surrogate, which UTF-8 can't encode");
        }
    }

    /**
     * The record in a response. Fields that this version doesn't know are ignored. Throws if the response has another
     * form.
     */
    static <R extends Record> R fromJson(Class<R> type, Object json) {
        Map<?, ?> fields = (Map<?, ?>) json;
        return create(type, name -> fields.get(snakeCase(name)));
    }

    /** A record of the values of its components, by name; {@code null}: not set. */
    static <R extends Record> R create(Class<R> type, Function<String, Object> values) {
        RecordComponent[] components = type.getRecordComponents();
        Class<?>[] types = Arrays.stream(components).map(RecordComponent::getType).toArray(Class<?>[]::new);
        Object[] arguments = Arrays.stream(components)
                .map(component -> convert(component.getGenericType(), values.apply(component.getName())))
                .toArray();
        try {
            return type.getDeclaredConstructor(types).newInstance(arguments);
        } catch (ReflectiveOperationException impossible) {
            throw new AssertionError(impossible);
        }
    }

    @SuppressWarnings("unchecked")
    private static Object convert(Type type, Object value) {
        if (type instanceof ParameterizedType list) {
            Type element = list.getActualTypeArguments()[0];
            return value == null ? List.of() : ((List<?>) value).stream().map(each -> convert(element, each)).toList();
        }
        if (type == long.class) {
            return value == null ? 0L : Long.parseLong(value.toString());
        }
        if (type == int.class) {
            return value == null ? 0 : Integer.parseInt(value.toString());
        }
        if (value == null) {
            return null;
        }
        if (type == BigInteger.class) {
            return new BigInteger(value.toString());
        }
        return type == String.class ? (String) value : fromJson((Class<? extends Record>) type, value);
    }

    private static Object read(RecordComponent component, Record record) {
        try {
            return component.getAccessor().invoke(record);
        } catch (ReflectiveOperationException impossible) {
            throw new AssertionError(impossible);
        }
    }

    private static String snakeCase(String name) {
        return name.replaceAll("([A-Z]|\\d+)", "_$1").toLowerCase(java.util.Locale.ROOT);
    }
}
