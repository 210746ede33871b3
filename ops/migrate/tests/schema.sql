-- A small wallet service. Ids have the type :key; numeric(39) holds each of Jangbu's ids.
CREATE DOMAIN key AS :key;
CREATE SEQUENCE positions;
CREATE SEQUENCE payment_ids START 1000000000;

CREATE TABLE wallets (
    id           key PRIMARY KEY,
    may_overdraw boolean NOT NULL DEFAULT false,
    balance      numeric(20, 2) NOT NULL DEFAULT 0 CHECK (may_overdraw OR balance >= 0)
);

CREATE TABLE payments (
    id         key PRIMARY KEY,
    payer      key NOT NULL,
    payee      key NOT NULL,
    amount     numeric(20, 2) NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    seq        bigint NOT NULL DEFAULT nextval('positions')
);
CREATE INDEX payments_by_seq ON payments (seq);
GRANT SELECT ON wallets, payments TO PUBLIC;

-- Locks the wallets in the order of their ids, so that payments don't deadlock.
CREATE FUNCTION apply_payment(payment key, payer key, payee key, amount numeric, seq bigint = NULL) RETURNS void LANGUAGE sql AS $$
    UPDATE wallets SET balance = balance + CASE id WHEN payer THEN -amount ELSE amount END WHERE id = least(payer, payee);
    UPDATE wallets SET balance = balance + CASE id WHEN payer THEN -amount ELSE amount END WHERE id = greatest(payer, payee);
    INSERT INTO payments VALUES (payment, payer, payee, amount, now(), coalesce(seq, nextval('positions')));
$$;

-- For pgbench, which would stop at the write block's error without logging how long it had waited.
CREATE FUNCTION try_payment(payer key, payee key) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM apply_payment(nextval('payment_ids')::text::key, payer, payee, 0.05);
EXCEPTION WHEN OTHERS THEN
END $$;

-- Wallet 1 funds the others, which then pay each other. Payments n and n + wallet_count - 1 have the same parties.
CREATE PROCEDURE add_history(wallet_count int, payment_count int) LANGUAGE plpgsql AS $$
DECLARE
    others int = wallet_count - 1;
BEGIN
    INSERT INTO payments (id, payer, payee, amount, created_at)
    SELECT n,
           CASE WHEN n <= others THEN 1 ELSE 2 + n % others END,
           CASE WHEN n <= others THEN 1 + n ELSE 2 + (n + 1 + n % others % 7) % others END,
           CASE WHEN n <= others THEN 100000 ELSE (2 + n::bigint * 7919 % 997) / 100.0 END,
           now() - interval '1 year' + n * interval '1 second'
    FROM generate_series(1, payment_count) n;
    INSERT INTO wallets SELECT id, id = 1, balance FROM sums;
    ANALYZE wallets, payments;
END $$;

CREATE VIEW sums AS
SELECT id, sum(amount) AS balance
FROM (SELECT payer AS id, -amount AS amount FROM payments UNION ALL SELECT payee, amount FROM payments) entries
GROUP BY id;
