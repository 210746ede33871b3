-- Only the follower and `rebook` write to this table. Amounts are in cents.
CREATE TABLE orders (
    id         text PRIMARY KEY,
    customer   text NOT NULL,
    restaurant text NOT NULL,
    food       bigint NOT NULL,
    delivery   bigint NOT NULL,
    promo      bigint NOT NULL,
    placed_at  bigint NOT NULL,             -- nanoseconds since 1970
    state      text NOT NULL DEFAULT 'held' -- held, posted, voided or expired
);
CREATE INDEX ON orders (placed_at) WHERE state = 'held';

-- The only row is the position of the last change event that `orders` reflects.
CREATE TABLE follower AS SELECT text '0-0' AS cursor;

-- Only `outcome` changes, unless `rebook` gives an order a new id.
-- Keep booked rows, because they are sent again after a restore of the ledger.
CREATE TABLE outbox (
    id        text PRIMARY KEY,
    position  bigint GENERATED ALWAYS AS IDENTITY,
    step      text NOT NULL,
    arguments jsonb NOT NULL,
    order_id  text GENERATED ALWAYS AS (arguments ->> 'order_id') STORED REFERENCES orders,
    outcome   text NOT NULL DEFAULT 'pending' -- pending, booked, booked_differently, or the cause of a refusal
);
CREATE INDEX ON outbox (position) WHERE outcome = 'pending';
CREATE INDEX ON outbox (order_id);
