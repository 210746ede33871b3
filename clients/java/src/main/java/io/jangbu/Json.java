package io.jangbu;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** JSON as {@link Map}, {@link List}, {@link String}, {@link BigDecimal}, {@link Boolean} and {@code null}. */
final class Json {
    /** The limit on nesting, which is deeper than any response. */
    private static final int DEPTH_MAX = 32;
    /** This character marks the end of the text. */
    private static final char END = '\0';

    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    /** Throws {@link IllegalArgumentException} if the text is not JSON. */
    static Object parse(String text) {
        Json json = new Json(text);
        Object value = json.value(0);
        if (json.peek() != END) {
            throw json.unexpected();
        }
        return value;
    }

    static String write(Object value) {
        StringBuilder out = new StringBuilder();
        write(value, out);
        return out.toString();
    }

    /** Appends the JSON of a value to {@code out}. */
    private static void write(Object value, StringBuilder out) {
        if (value instanceof Map<?, ?> fields) {
            out.append('{');
            String separator = "";
            for (Map.Entry<?, ?> field : fields.entrySet()) {
                out.append(separator);
                write(field.getKey(), out);
                out.append(':');
                write(field.getValue(), out);
                separator = ",";
            }
            out.append('}');
        } else if (value instanceof List<?> list) {
            out.append('[');
            String separator = "";
            for (Object element : list) {
                out.append(separator);
                write(element, out);
                separator = ",";
            }
            out.append(']');
        } else if (value instanceof String string) {
            writeString(string, out);
        } else {
            out.append(value);
        }
    }

    private static void writeString(String string, StringBuilder out) {
        out.append('"');
        int plainStart = 0;
        for (int index = 0; index < string.length(); index++) {
            char c = string.charAt(index);
            if (c < ' ' || c == '"' || c == '\\') {
                out.append(string, plainStart, index);
                out.append("\\u%04x".formatted((int) c));
                plainStart = index + 1;
            }
        }
        out.append(string.substring(plainStart));
        out.append('"');
    }

    private Object value(int depth) {
        if (depth > DEPTH_MAX) {
            throw new IllegalArgumentException("JSON with more than " + DEPTH_MAX + " levels");
        }
        return switch (peek()) {
            case '{' -> object(depth);
            case '[' -> array(depth);
            case '"' -> string();
            default -> literal();
        };
    }

    private Map<String, Object> object(int depth) {
        Map<String, Object> fields = new LinkedHashMap<>();
        expect('{');
        while (peek() != '}') {
            String name = string();
            expect(':');
            fields.put(name, value(depth + 1));
            separator('}');
        }
        expect('}');
        return fields;
    }

    private List<Object> array(int depth) {
        List<Object> list = new ArrayList<>();
        expect('[');
        while (peek() != ']') {
            list.add(value(depth + 1));
            separator(']');
        }
        expect(']');
        return list;
    }

    /** Reads a number, a boolean or {@code null}. */
    private Object literal() {
        int start = position;
        while (position < text.length() && ",]} \t\r\n".indexOf(text.charAt(position)) < 0) {
            position++;
        }
        String word = text.substring(start, position);
        return switch (word) {
            case "true" -> true;
            case "false" -> false;
            case "null" -> null;
            default -> new BigDecimal(word); // its exception is an IllegalArgumentException, too
        };
    }

    private String string() {
        expect('"');
        // Most strings have no escapes, and are copied in one piece.
        int start = position;
        for (char c = take(); c != '\\'; c = take()) {
            if (c == '"') {
                return text.substring(start, position - 1);
            }
        }
        position = start;
        StringBuilder out = new StringBuilder();
        while (true) {
            char c = take();
            if (c == '"') {
                return out.toString();
            }
            out.append(c == '\\' ? escapedCharacter() : c);
        }
    }

    /** Reads what follows a backslash, and returns the character that it encodes. */
    private char escapedCharacter() {
        char escaped = take();
        return switch (escaped) {
            case 'b' -> '\b';
            case 'f' -> '\f';
            case 'n' -> '\n';
            case 'r' -> '\r';
            case 't' -> '\t';
            case 'u' -> {
                position += 4;
                if (position > text.length()) {
                    throw unexpected();
                }
                yield (char) Integer.parseInt(text.substring(position - 4, position), 16);
            }
            default -> escaped;
        };
    }

    /** Skips white space, and returns the next character without taking it, or {@link #END}. */
    private char peek() {
        while (position < text.length() && isWhiteSpace(text.charAt(position))) {
            position++;
        }
        return position < text.length() ? text.charAt(position) : END;
    }

    private static boolean isWhiteSpace(char c) {
        return c == ' ' || c == '\t' || c == '\r' || c == '\n';
    }

    private char take() {
        if (position >= text.length()) {
            throw unexpected();
        }
        return text.charAt(position++);
    }

    private void expect(char c) {
        if (peek() != c) {
            throw unexpected();
        }
        position++;
    }

    private void separator(char end) {
        if (peek() != end) {
            expect(',');
        }
    }

    private IllegalArgumentException unexpected() {
        return new IllegalArgumentException("invalid JSON: unexpected text or end of input at character " + position);
    }
}
