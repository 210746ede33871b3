package io.jangbu;

import java.util.List;

/**
 * Change events in their order, perhaps none.
 *
 * @param nextAfter the cursor. Store it together with what you made of the events, and go on from there
 */
public record Events(List<ChangeEvent> events, long nextAfter) {
    /**
     * A change of balances, with both accounts as it left them.
     *
     * @param timestamp nanoseconds since 1970
     * @param type {@code single_phase}, or {@code two_phase_pending}, {@code _posted}, {@code _voided}, {@code
     * _expired}
     */
    public record ChangeEvent(
            long timestamp, String type, Transfer transfer, Account debitAccount, Account creditAccount) {}
}
