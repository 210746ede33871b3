// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;

/**
 * What a step paid, held, captured, released or refunded for one item.
 *
 * @param name The name of the item.
 * @param amount The amount in the ledger's smallest unit.
 */
public record ItemAmount(
        String name,
        BigInteger amount) {}
