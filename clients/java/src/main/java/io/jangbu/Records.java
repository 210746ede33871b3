package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.lang.reflect.Constructor;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiFunction;
import java.util.regex.Pattern;
import java.util.stream.IntStream;

/** Converts records to and from the ledger's JSON: snake_case there, with 64 and 128 bits as decimal strings. */
final class Records {
    /** The most events of a request, and the most records of a response. */
    static final int COUNT_MAX = 8189;

    /** The characters that the ledger refuses in text (ledger/src/text.rs). */
    private static final Pattern CONTROL =
            Pattern.compile("[\\x00-\\x1f\\x7f-\\x9f\\x{2028}-\\x{202e}\\x{2066}-\\x{2069}]");

    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._:-]{0,63}");
    private static final Pattern DECLARED_NAME = Pattern.compile("[a-z][A-Za-z0-9._:-]{0,63}");
    private static final Instant TIMESTAMP_MAX = Instant.EPOCH.plusNanos(Long.MAX_VALUE);

    /** A record's components, with their names in JSON. */
    private record Shape(Constructor<?> constructor, RecordComponent[] components, List<String> names) {}

    /** The shape of each class is cached, because reflection for each record would be slow. */
    private static final ClassValue<Shape> SHAPES = new ClassValue<>() {
        @Override
        protected Shape computeValue(Class<?> type) {
            RecordComponent[] components = type.getRecordComponents();
            Class<?>[] types = Arrays.stream(components).map(RecordComponent::getType).toArray(Class<?>[]::new);
            List<String> names = Arrays.stream(components).map(component -> snakeCase(component.getName())).toList();
            try {
                return new Shape(type.getDeclaredConstructor(types), components, names);
            } catch (NoSuchMethodException impossible) {
                throw new AssertionError(impossible);
            }
        }
    };

    private Records() {}

    /** Returns a record in the form of the HTTP API. Null and a time of 0 mean that a field is absent. */
    static Map<String, Object> toJson(Record record) {
        Shape shape = SHAPES.get(record.getClass());
        Map<String, Object> fields = new LinkedHashMap<>();
        for (int index = 0; index < shape.components.length; index++) {
            String name = shape.names.get(index);
            Object value = read(shape.components[index], record);
            if (Schema.TIMESTAMP_FIELDS.contains(name)) {
                if (!value.equals(0L)) {
                    fields.put(name, value.toString());
                }
            } else if (value != null) {
                fields.put(name, valueToJson(value));
            }
        }
        return fields;
    }

    private static Object valueToJson(Object value) {
        if (value instanceof Record record) {
            return toJson(record);
        }
        if (value instanceof List<?> list) {
            return list.stream().map(Records::valueToJson).toList();
        }
        return value instanceof BigInteger ? value.toString() : value;
    }

    /**
     * Returns the fields of an account or a transfer for a request, without those that aren't set. Throws for a value
     * that a node would refuse, because the node would refuse the whole batch.
     */
    static Map<String, Object> toRequest(Record record) {
        Shape shape = SHAPES.get(record.getClass());
        Map<String, Object> fields = new LinkedHashMap<>();
        for (int index = 0; index < shape.components.length; index++) {
            String name = shape.names.get(index);
            Object value = read(shape.components[index], record);
            if (name.equals("id")) {
                checkId(name, (BigInteger) value);
            }
            boolean isSet = value != null && !value.equals(0L) && !value.equals(0) && !value.equals(List.of());
            if (!isSet) {
                continue;
            }

            if (name.equals("timestamp")) {
                // Each record declares its flags before its timestamp.
                boolean isImported = fields.get("flags") instanceof List<?> flags && flags.contains("imported");
                if (!isImported) {
                    throw new InvalidRequest(name, "is set by the ledger unless the imported flag is set");
                }
            } else if (Schema.SET_BY_LEDGER.get(record.getClass()).contains(name)) {
                throw new InvalidRequest(name, "is set by the ledger and can't be set in a request");
            }
            fields.put(name, fieldToRequest(record, name, value));
        }
        return fields;
    }

    /** Checks the value of a field, and returns it for JSON, where a field of more than 32 bits is a string. */
    private static Object fieldToRequest(Record record, String name, Object value) {
        if (value instanceof String) {
            checkText(name, value);
        } else if (value instanceof List<?> flags) {
            checkFlags(flags, Schema.FLAGS.get(record.getClass()));
        } else if (value instanceof Number number) {
            int bits = Schema.BITS.get(name);
            BigInteger integer = number instanceof BigInteger big ? big : BigInteger.valueOf(number.longValue());
            checkWidth(name, integer, bits);
            if (bits > 32) {
                return value.toString();
            }
        }
        return value;
    }

    /** Returns the id, or throws unless it has 128 bits without a sign. */
    static BigInteger checkId(String name, BigInteger id) {
        checkWidth(name, id, 128);
        return id;
    }

    /** Returns an id or an amount as JSON has it, or throws unless it has 128 bits without a sign. */
    static String decimal(String name, BigInteger value) {
        checkWidth(name, value, 128);
        return value.toString();
    }

    /** Returns the number, or throws unless it has at most {@code bits} bits and no sign. */
    static long checkNumber(String name, long value, int bits) {
        checkWidth(name, BigInteger.valueOf(value), bits);
        return value;
    }

    /** Returns the id of a transaction or a refund, or the name of an item. It needs no escaping in a URL. */
    static String checkName(String field, String name) {
        if (name == null || !NAME.matcher(name).matches()) {
            throw new InvalidRequest(
                    field, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a letter or digit");
        }
        return name;
    }

    /**
     * Returns the name of a ledger, a kind or an account. It needs no escaping in a URL, and can't be read as a number.
     * A node checks the name against the declaration.
     */
    static String checkDeclaredName(String field, String name) {
        if (name == null || !DECLARED_NAME.matcher(name).matches()) {
            throw new InvalidRequest(
                    field, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a lowercase letter");
        }
        return name;
    }

    /** Returns an account of a step as JSON has it. Throws unless the account has either an id or a name. */
    static String idOrName(String field, BigInteger id, String name) {
        if (name == null) {
            return decimal(field, id);
        }
        if (id != null) {
            throw new InvalidRequest(field, "must be an id or a name, but not both");
        }
        return checkDeclaredName(field, name);
    }

    /** Returns a time as nanoseconds since 1970, or throws if no timestamp can have it. */
    static long nanoseconds(String name, Instant time) {
        if (time == null || !time.isAfter(Instant.EPOCH) || time.isAfter(TIMESTAMP_MAX)) {
            throw new InvalidRequest(name, "must be a time between 1970 and 2262");
        }
        return Duration.between(Instant.EPOCH, time).toNanos();
    }

    /** Converts a list. {@code toJson} gets each element's path for its errors, such as {@code items[1].splits[0]}. */
    static <T> List<Object> listToJson(String path, List<T> list, BiFunction<T, String, Object> toJson) {
        if (list == null || list.stream().anyMatch(Objects::isNull)) {
            throw new InvalidRequest(path, "must be a list with no null elements");
        }
        return IntStream.range(0, list.size())
                .mapToObj(index -> toJson.apply(list.get(index), path + "[" + index + "]"))
                .toList();
    }

    private static void checkWidth(String name, BigInteger value, int bits) {
        if (value == null || value.signum() < 0 || value.bitLength() > bits) {
            throw new InvalidRequest(name, "must be from 0 to 2^" + bits + " - 1, got " + value);
        }
    }

    private static void checkFlags(List<?> flags, List<String> known) {
        for (Object flag : flags) {
            if (flag == null || !known.contains(flag)) {
                throw new InvalidRequest("flags", "has \"" + flag + "\", which is not one of " + known);
            }
        }
    }

    static void checkCount(String name, List<?> events) {
        if (events.size() > COUNT_MAX) {
            throw new InvalidRequest(name, "has " + events.size() + " elements: send at most " + COUNT_MAX);
        }
    }

    /** Throws unless the value is a valid reference or memo. The JDK would send {@code ?} for an unpaired surrogate. */
    static void checkText(String name, Object value) {
        if (!(value instanceof String text)) {
            throw new InvalidRequest(name, "must be a String");
        }
        if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
            throw new InvalidRequest(name, "contains an unpaired surrogate, which UTF-8 can't encode");
        }
        int bytesMax = Schema.TEXT_BYTES_MAX.get(name);
        if (text.getBytes(StandardCharsets.UTF_8).length > bytesMax) {
            throw new InvalidRequest(name, "must not be longer than " + bytesMax + " bytes of UTF-8");
        }
        if (CONTROL.matcher(text).find()) {
            throw new InvalidRequest(
                    name, "must not contain control characters, line breaks or bidirectional controls");
        }
    }

    /**
     * Returns the record in a response or a builder. Fields that this version doesn't know are ignored. Throws if the
     * response has another form.
     */
    static <R extends Record> R fromJson(Class<R> type, Object json) {
        Map<?, ?> fields = (Map<?, ?>) json;
        Shape shape = SHAPES.get(type);
        Object[] arguments = new Object[shape.components.length];
        for (int index = 0; index < arguments.length; index++) {
            Object value = fields.get(shape.names.get(index));
            arguments[index] = convert(shape.components[index].getGenericType(), value);
        }
        return type.cast(construct(shape, arguments));
    }

    /** Returns a copy of a record with another value in one field, which is named as in JSON. */
    @SuppressWarnings("unchecked")
    static <R extends Record> R with(R record, String name, Object value) {
        Shape shape = SHAPES.get(record.getClass());
        Object[] arguments = new Object[shape.components.length];
        Arrays.setAll(arguments, index -> read(shape.components[index], record));
        arguments[shape.names.indexOf(name)] = value;
        return (R) construct(shape, arguments);
    }

    private static Object construct(Shape shape, Object[] arguments) {
        try {
            return shape.constructor.newInstance(arguments);
        } catch (ReflectiveOperationException impossible) {
            throw new AssertionError(impossible);
        }
    }

    static <R extends Record> List<R> listFromJson(Class<R> type, Object json) {
        return ((List<?>) json).stream().map(each -> fromJson(type, each)).toList();
    }

    /** Converts a JSON value to a component's type. An absent value becomes an empty list, 0, false or null. */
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
        if (type == boolean.class) {
            return Boolean.TRUE.equals(value);
        }
        if (value == null) {
            return null;
        }
        if (type == BigInteger.class) {
            return value instanceof BigInteger ? value : new BigInteger(value.toString());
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
