package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A part of a payment that can be refunded alone. The sources pay {@code to}, which pays the splits and keeps the rest.
 *
 * <p>An item is immutable: begin with {@link #of}, and use the copy that each method returns. The capture of a held
 * item needs only its name and its amount, and an item of a refund has nothing else.
 *
 * @param name the name, which is unique within the step, and may be empty
 * @param amount the amount in the ledger's smallest unit, or {@link #ALL}
 * @param code the code of the legs from the sources, or 0 if it isn't set
 * @param sources the accounts that pay, in order; in the capture of a held item, they pay only what exceeds the hold
 * @param to the account that the sources pay, or {@code null} if it isn't set
 * @param splits the accounts that {@code to} pays; a hold has none
 */
public record Item(String name, BigInteger amount, int code, List<Source> sources, BigInteger to, List<Split> splits) {
    /** This amount takes all that is held and that the sources can give. In a refund, it returns all that is left. */
    public static final BigInteger ALL = Transfer.ALL;

    public static Item of(String name, BigInteger amount) {
        return new Item(name, amount, 0, List.of(), null, List.of());
    }

    public static Item of(String name, long amount) {
        return of(name, BigInteger.valueOf(amount));
    }

    public Item withCode(int code) {
        return new Item(name, amount, code, sources, to, splits);
    }

    public Item from(Source... sources) {
        return new Item(name, amount, code, List.of(sources), to, splits);
    }

    public Item to(BigInteger to) {
        return new Item(name, amount, code, sources, to, splits);
    }

    public Item withSplits(Split... splits) {
        return new Item(name, amount, code, sources, to, List.of(splits));
    }

    /** Checks the range of each value, and returns the fields for a request. A node checks that they fit together. */
    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        if (!"".equals(name)) {
            fields.put("name", Records.checkName(path + ".name", name));
        }
        fields.put("amount", ALL.equals(amount) ? "all" : Records.decimal(path + ".amount", amount));
        if (code != 0) {
            fields.put("code", Records.checkNumber(path + ".code", code, 16));
        }
        if (!List.of().equals(sources)) {
            fields.put("sources", Records.listToJson(path + ".sources", sources, Source::toJson));
        }
        if (to != null) {
            fields.put("to", Records.decimal(path + ".to", to));
        }
        if (!List.of().equals(splits)) {
            fields.put("splits", Records.listToJson(path + ".splits", splits, Split::toJson));
        }
        return fields;
    }
}
