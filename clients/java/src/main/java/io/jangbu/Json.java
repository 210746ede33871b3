package io.jangbu;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** JSON as {@link Map}, {@link List}, {@link String}, {@link BigDecimal}, {@link Boolean} and {@code null}. */
final class Json {
    /** Deeper than any response. */
    private static final int DEPTH_MAX = 32;

    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Throws {@link IllegalArgumentException} if the text is no JSON. */
    static Object parse(String text) {
        Json json = new Json(text);
        Object value = json.value(0);
        if (json.next() != '\0') {
            throw json.unexpected();
        }
        return value;
    }

    static String write(Object value) {
        StringBuilder out = new StringBuilder();
        write(value, out);
        return out.toString();
    }

    private static void write(Object value, StringBuilder out) {
        if (value instanceof Map<?, ?> fields) {
            String separator = "{";
            for (Map.Entry<?, ?> field : fields.entrySet()) {
                out.append(separator);
                write(field.getKey(), out);
                write(field.getValue(), out.append(':'));
                separator = ",";
            }
            out.append(fields.isEmpty() ? "{}" : "}");
        } else if (value instanceof List<?> list) {
            String separator = "[";
            for (Object element : list) {
                write(element, out.append(separator));
                separator = ",";
            }
            out.append(list.isEmpty() ? "[]" : "]");
        } else if (value instanceof String string) {
            out.append('"');
            for (char c : string.toCharArray()) {
                if (c < ' ' || c == '"' || c == '\\') {
                    out.append("\\u%04x".formatted((int) c));
                } else {
                    out.append(c);
                }
            }
            out.append('"');
        } else {
            out.append(value);
        }
    }

    private Object value(int depth) {
        if (depth > DEPTH_MAX) {
            throw new IllegalArgumentException("JSON with more than " + DEPTH_MAX + " levels");
        }
        char first = next();
        if (first == '{') {
            Map<String, Object> fields = new LinkedHashMap<>();
            at++;
            while (next() != '}') {
                String name = string();
                expect(':');
                fields.put(name, value(depth + 1));
                separator('}');
            }
            at++;
            return fields;
        }
        if (first == '[') {
            List<Object> list = new ArrayList<>();
            at++;
            while (next() != ']') {
                list.add(value(depth + 1));
                separator(']');
            }
            at++;
            return list;
        }
        if (first == '"') {
            return string();
        }
        int start = at;
        while (at < text.length() && ",]} \t\r\n".indexOf(text.charAt(at)) < 0) {
            at++;
        }
        String word = text.substring(start, at);
        return switch (word) {
            case "true" -> true;
            case "false" -> false;
            case "null" -> null;
            default -> new BigDecimal(word); // its exception is an IllegalArgumentException, too
        };
    }

    private String string() {
        expect('"');
        StringBuilder out = new StringBuilder();
        while (true) {
            char c = take();
            if (c == '"') {
                return out.toString();
            }
            if (c != '\\') {
                out.append(c);
                continue;
            }
            char escaped = take();
            int control = "bfnrt".indexOf(escaped);
            if (escaped == 'u') {
                at += 4;
                if (at > text.length()) {
                    throw unexpected();
                }
                out.append((char) Integer.parseInt(text.substring(at - 4, at), 16));
            } else {
                out.append(control < 0 ? escaped : "\b\f\n\r\t".charAt(control));
            }
        }
    }

    /** The next character that is no space, or 0 at the end; not taken. */
    private char next() {
        while (at < text.length() && " \t\r\n".indexOf(text.charAt(at)) >= 0) {
            at++;
        }
        return at < text.length() ? text.charAt(at) : '\0';
    }

    private char take() {
        if (at >= text.length()) {
            throw unexpected();
        }
        return text.charAt(at++);
    }

    private void expect(char c) {
        if (next() != c) {
            throw unexpected();
        }
        at++;
    }

    private void separator(char end) {
        if (next() != end) {
            expect(',');
        }
    }

    private IllegalArgumentException unexpected() {
        return new IllegalArgumentException("no JSON: unexpected text or end at character " + at);
    }
}
