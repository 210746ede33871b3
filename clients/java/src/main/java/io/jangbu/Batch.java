package io.jangbu;

import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.math.BigInteger;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;

/** The calls that one request carries. Joins their events, and divides the response among them. */
record Batch(List<Call<?, ?>> calls, Retries retries) {
    /** Blocks until the response, a pause or the calls' latest deadline. A single call is sent as if unbatched. */
    List<?> send(Reads reads) throws Failed {
        Call<?, ?> latest = Collections.max(calls, Comparator.comparingDouble(call -> call.endsAt));
        Request<? extends List<?>> request = calls.size() == 1 ? latest.operation.request() : joined(reads);
        return retries.send(request, latest.endsAt, latest.timeout);
    }

    private Request<? extends List<?>> joined(Reads reads) {
        List<Part> parts = calls.stream().map(call -> call.operation.part()).toList();
        String json = parts.stream().map(Part::json).collect(Collectors.joining(","));
        return kind() == Kind.TRANSFERS
                ? Writes.post("transfers", parts.stream().flatMap(part -> part.ids().stream()).toList(), json)
                : reads.lookup("accounts", Account.class, json);
    }

    /** Returns each call's own records: results by position, as two calls may have the same id; accounts by id. */
    Map<Call<?, ?>, List<?>> divide(List<?> records) {
        Map<Call<?, ?>, List<?>> own = new HashMap<>();
        if (calls.size() == 1) {
            own.put(calls.get(0), records);
        } else if (kind() == Kind.TRANSFERS) {
            int from = 0;
            for (Call<?, ?> call : calls) {
                int count = call.operation.part().ids().size();
                own.put(call, List.copyOf(records.subList(from, from + count)));
                from += count;
            }
        } else {
            Map<BigInteger, Object> found = new HashMap<>();
            records.forEach(account -> found.put(((Account) account).id(), account));
            for (Call<?, ?> call : calls) {
                own.put(call, call.operation.part().ids().stream().map(found::get).filter(Objects::nonNull).toList());
            }
        }
        return own;
    }

    Batcher.Lane lane() {
        return calls.get(0).lane;
    }

    private Kind kind() {
        return calls.get(0).operation.part().kind();
    }
}
