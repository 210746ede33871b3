package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A part of a payment that can be refunded separately. The sources pay {@code to}, which pays the splits and keeps the
 * rest.
 *
 * <p>An item is immutable: start with {@link #of}, and use the copy that each method returns. To capture a held item,
 * only its name and amount are required. An item in a refund has only these two fields.
 *
 * @param name the name, which is unique within the step, and may be empty
 * @param amount the amount in the ledger's smallest unit, or {@link #ALL}
 * @param code the code of the legs that debit the sources, or 0 if it isn't set
 * @param sources the accounts that pay, in order; in the capture of a held item, they pay only the amount in excess of
 *     the hold
 * @param to the account that the sources pay, or {@code null} if it isn't set
 * @param splits the accounts that {@code to} pays; a hold can't have splits
 * @param toName the name of an account, instead of {@code to}, or {@code null}
 * @param kind a declared kind of transfer, instead of {@code code}, or {@code null}; with {@code toName}, the default
 *     is the item's name up to its first colon, or {@code payment} for an item without a name
 */
public record Item(
        String name, BigInteger amount, int code, List<Source> sources, BigInteger to, List<Split> splits,
        String toName, String kind) {
    /** The entire amount held, plus as much as the sources can pay. In a refund, the entire remaining amount. */
    public static final BigInteger ALL = Transfer.ALL;

    public Item(String name, BigInteger amount, int code, List<Source> sources, BigInteger to, List<Split> splits) {
        this(name, amount, code, sources, to, splits, null, null);
    }

    public static Item of(String name, BigInteger amount) {
        return new Item(name, amount, 0, List.of(), null, List.of());
    }

    public static Item of(String name, long amount) {
        return of(name, BigInteger.valueOf(amount));
    }

    public Item withCode(int code) {
        return new Item(name, amount, code, sources, to, splits, toName, kind);
    }

    public Item withKind(String kind) {
        return new Item(name, amount, code, sources, to, splits, toName, Records.checkDeclaredName("kind", kind));
    }

    public Item from(Source... sources) {
        return new Item(name, amount, code, List.of(sources), to, splits, toName, kind);
    }

    public Item to(BigInteger to) {
        return new Item(name, amount, code, sources, to, splits, null, kind);
    }

    /** Returns a copy that pays the account with this name, such as {@code "wallet:alice"}. */
    public Item to(String account) {
        return new Item(name, amount, code, sources, null, splits, Records.checkDeclaredName("to", account), kind);
    }

    public Item withSplits(Split... splits) {
        return new Item(name, amount, code, sources, to, List.of(splits), toName, kind);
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
        if (kind != null) {
            fields.put("kind", Records.checkDeclaredName(path + ".kind", kind));
        }
        if (!List.of().equals(sources)) {
            fields.put("sources", Records.listToJson(path + ".sources", sources, Source::toJson));
        }
        if (to != null || toName != null) {
            fields.put("to", Records.idOrName(path + ".to", to, toName));
        }
        if (!List.of().equals(splits)) {
            fields.put("splits", Records.listToJson(path + ".splits", splits, Split::toJson));
        }
        return fields;
    }
}
