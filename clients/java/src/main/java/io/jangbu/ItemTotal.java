// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;

/**
 * An item's amount, and the sum of all its refunds.
 *
 * @param name The name of the item.
 * @param amount The amount that was paid, captured or held.
 * @param refunded The sum of all refunds of the item.
 */
public record ItemTotal(
        String name,
        BigInteger amount,
        BigInteger refunded) {}
