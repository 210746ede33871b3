// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A page of change events.
 *
 * @param events The events, in order. The list may be empty.
 * @param cursor The position after this page. Store it in the same database transaction as the effects of the
 *     events.
 * @param hasMore Whether the node has more events to scan. If false, the consumer has caught up.
 */
public record Events(
        List<ChangeEvent> events,
        String cursor,
        boolean hasMore) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    /**
     * A balance change, with the state of both accounts after the change. Absent fields are {@code null}, 0 or empty
     * lists.
     *
     * @param cursor The position after this event.
     * @param timestamp When the change happened, in nanoseconds since 1970.
     * @param type The event type: {@code single_phase}, {@code two_phase_pending}, {@code two_phase_posted}, {@code
     *     two_phase_voided} or {@code two_phase_expired}.
     * @param transfer The transfer that was created, or that expired.
     * @param debitAccount The debit account after the change.
     * @param creditAccount The credit account after the change.
     * @param continues Whether the next event visible to the caller belongs to the same linked chain, the same step, or
     *     the same expiry of a held transaction.
     * @param author The authenticated identity that created the transfer, such as {@code token:shop}. It is absent for
     *     an expiry.
     */
    public record ChangeEvent(
            String cursor,
            long timestamp,
            String type,
            Transfer transfer,
            Account debitAccount,
            Account creditAccount,
            boolean continues,
            String author) {

        /**
         * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
         * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
         */
        public Map<String, Object> toJson() {
            return Records.toJson(this);
        }
    }
}
