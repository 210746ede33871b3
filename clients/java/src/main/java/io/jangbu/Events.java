package io.jangbu;

import java.util.List;

/**
 * Change events in their order, perhaps none.
 *
 * @param cursor the position after this page, an opaque string. Store it in one transaction with the effects of the
 *     events
 * @param hasMore whether the node has more events to examine. If not, the consumer has caught up
 */
public record Events(List<ChangeEvent> events, String cursor, boolean hasMore) {
    /**
     * A change of balances, with both accounts as it left them.
     *
     * @param cursor the position after this event
     * @param timestamp nanoseconds since 1970
     * @param type {@code single_phase}, or {@code two_phase_pending}, {@code _posted}, {@code _voided}, {@code
     * _expired}
     * @param continues whether the next event that this client may see belongs to the same linked chain
     */
    public record ChangeEvent(
            String cursor, long timestamp, String type, Transfer transfer, Account debitAccount, Account creditAccount,
            boolean continues) {}
}
