package io.jangbu;

import java.util.List;
import java.util.Optional;

/**
 * A page of a list. A page may be empty even if more pages follow. Use {@link AsyncClient#next} to read the next page.
 */
public final class Page<R> {
    private final List<R> records;
    final Optional<Operation<?, Page<R>>> next;

    Page(List<R> records, Operation<?, Page<R>> next) {
        this.records = records;
        this.next = Optional.ofNullable(next);
    }

    public List<R> records() {
        return records;
    }

    public boolean hasNext() {
        return next.isPresent();
    }
}
