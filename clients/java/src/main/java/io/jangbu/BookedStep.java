// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;

/**
 * A step that was booked. An absent field is {@code null}, 0 or an empty list.
 *
 * @param step The step is {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. Only a refund has
 *     it.
 * @param legs The transfers that the step booked, in order.
 */
public record BookedStep(
        String step,
        String refundId,
        List<Transfer> legs) {}
