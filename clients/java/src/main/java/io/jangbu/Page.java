package io.jangbu;

import java.util.List;
import java.util.Optional;

/** A page of a list. It may be empty although there is a next one, which {@link AsyncClient#next} reads. */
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
