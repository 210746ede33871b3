-- The SQL copy of the books: its tables, indexes and views. `comments.sql` describes each relation and column.
--
-- The publisher runs both files in one transaction, with the search path set to its schema. To migrate an older copy,
-- it creates the missing tables, and runs the views' queries, which it finds between the line `CREATE VIEW name AS` and
-- the next final semicolon.
--
-- Invariants
-- * The rows of the books are only inserted. Whatever changes later, such as a transaction's state, is a view.
-- * Each table has a primary key. Without one, a table in a publication refuses UPDATE and DELETE.
-- * Each row of a view belongs to one ledger, because the amounts of different ledgers have different units.
-- * A view that groups rows also groups and joins them by `ledger`, even where an id would do. Only then does
--   PostgreSQL apply a reader's filter on `ledger` first, and spend no memory on the rows of other ledgers.
-- * Days are those of the ledger's time zone, or else of `settings.time_zone`, and never of the reader's session.

-- The books. Each index slows down catching up, so only the lookups of one account, transfer or order have one.
-- Any tenant can use another tenant's references and transaction ids, so their indexes include the ledger.

CREATE TABLE accounts (
    id            text COLLATE "C" PRIMARY KEY,
    ledger        bigint NOT NULL,
    code          integer NOT NULL,
    reference     text,
    memo          text,
    user_data_128 text COLLATE "C",
    user_data_64  numeric,
    user_data_32  bigint,
    flags         text[] NOT NULL,
    created_at    timestamptz NOT NULL,
    created_at_ns bigint NOT NULL,
    author        text COLLATE "C" NOT NULL
);

CREATE INDEX ON accounts (created_at_ns);

CREATE TABLE transfers (
    event_number       bigint PRIMARY KEY,
    id                 text COLLATE "C" NOT NULL,
    kind               text NOT NULL,
    debit_account_id   text COLLATE "C" NOT NULL,
    credit_account_id  text COLLATE "C" NOT NULL,
    amount             numeric NOT NULL,
    ledger             bigint NOT NULL,
    code               integer NOT NULL,
    flags              text[] NOT NULL,
    pending_id         text COLLATE "C",
    original_id        text COLLATE "C",
    overdraft_limit    numeric,
    closed_until_ns    bigint,
    user_data_128      text COLLATE "C",
    user_data_64       numeric,
    user_data_32       bigint,
    reference          text COLLATE "C",
    memo               text,
    booked_at          timestamptz NOT NULL,
    booked_at_ns       bigint NOT NULL,
    effective_at       timestamptz NOT NULL,
    effective_at_ns    bigint NOT NULL,
    expires_at         timestamptz,
    transaction_id     text COLLATE "C",
    step               text,
    refund_id          text COLLATE "C",
    item               text,
    role               text,
    event_timestamp_ns bigint NOT NULL,
    author             text COLLATE "C" NOT NULL
);

CREATE INDEX ON transfers (id);
CREATE INDEX ON transfers (debit_account_id);
CREATE INDEX ON transfers (credit_account_id);
CREATE INDEX ON transfers (transaction_id, ledger) WHERE transaction_id IS NOT NULL;
CREATE INDEX ON transfers (reference, ledger) WHERE reference IS NOT NULL;
CREATE INDEX ON transfers (pending_id) WHERE pending_id IS NOT NULL;
CREATE INDEX ON transfers (original_id) WHERE original_id IS NOT NULL;
-- Few transfers are backdated. The view `calendar` looks up the earliest.
CREATE INDEX ON transfers (ledger, effective_at) WHERE effective_at < booked_at;

CREATE TABLE expiries (
    event_number   bigint PRIMARY KEY,
    pending_id     text COLLATE "C" NOT NULL,
    ledger         bigint NOT NULL,
    transaction_id text COLLATE "C",
    expired_at     timestamptz NOT NULL,
    expired_at_ns  bigint NOT NULL
);

CREATE INDEX ON expiries (pending_id);

-- The publisher's position.

CREATE TABLE publisher_state (
    format               integer PRIMARY KEY,
    ledger               bigint,
    event_number         bigint NOT NULL,
    event_timestamp_ns   bigint NOT NULL,
    account_id           text COLLATE "C",
    account_timestamp_ns bigint,
    caught_up_at         timestamptz
);

-- The default time zone, which only the operator changes.

CREATE TABLE settings (
    time_zone text PRIMARY KEY
);

INSERT INTO settings VALUES ('UTC');

-- The declarations. A row of `ledgers` without a revision comes from the names file of an earlier version.

CREATE TABLE ledgers (
    ledger    bigint PRIMARY KEY,
    name      text,
    currency  text NOT NULL,
    decimals  integer NOT NULL,
    label     text,
    time_zone text,
    revision  numeric
);

CREATE TABLE account_kinds (
    ledger        bigint,
    code          integer,
    name          text NOT NULL,
    label         text,
    account_type  text NOT NULL,
    is_debit_side boolean NOT NULL,
    PRIMARY KEY (ledger, code)
);

CREATE TABLE transfer_kinds (
    ledger bigint,
    code   integer,
    name   text NOT NULL,
    label  text,
    PRIMARY KEY (ledger, code)
);

-- The key includes the ledger, so that a tenant can't label another tenant's account.
CREATE TABLE account_labels (
    ledger     bigint,
    account_id text COLLATE "C",
    label      text NOT NULL,
    PRIMARY KEY (ledger, account_id)
);

CREATE TABLE declaration_conflicts (
    ledger bigint PRIMARY KEY,
    reason text NOT NULL
);

-- The other contents of a names file. They apply only to ledgers that aren't declared.

CREATE TABLE account_codes (
    code          integer PRIMARY KEY,
    name          text,
    is_debit_side boolean NOT NULL
);

CREATE TABLE transfer_codes (
    code integer PRIMARY KEY,
    name text
);

CREATE TABLE account_names (
    account_id text COLLATE "C" PRIMARY KEY,
    name       text
);

-- The debit and the credit of each transfer that has moved money. `--verify` compares them with `Posting::of`.
--
-- The WHERE clause must stay outside the UNION ALL. PostgreSQL pushes a join condition down to the indexes of
-- `transfers` only if the branches have no WHERE clause of their own.

CREATE VIEW postings AS
SELECT
    event_number,
    account_id,
    signed_amount AS amount,
    ledger,
    code,
    booked_at,
    booked_at_ns,
    effective_at,
    effective_at_ns,
    id AS transfer_id,
    counter_account_id,
    kind = 'refund' AS is_refund,
    reference,
    memo,
    transaction_id,
    step,
    item,
    role
FROM (
    SELECT *, debit_account_id AS account_id, credit_account_id AS counter_account_id, -amount AS signed_amount
    FROM transfers
    UNION ALL
    SELECT *, credit_account_id, debit_account_id, amount
    FROM transfers
) AS sides
WHERE kind IN ('transfer', 'post', 'refund') AND amount > 0;

-- Payments of 0 make no postings. Applications book them as notes, for example of a decline.
--
-- A free item also has a leg of 0, which isn't listed if the rest of its transaction has an amount.

CREATE VIEW zero_payments AS
SELECT
    ledger,
    event_number,
    id,
    debit_account_id,
    credit_account_id,
    code,
    reference,
    memo,
    transaction_id,
    booked_at
FROM transfers AS payments
WHERE kind = 'transfer' AND amount = 0 AND NOT EXISTS (
    SELECT FROM transfers AS legs
    WHERE legs.ledger = payments.ledger AND legs.transaction_id = payments.transaction_id AND legs.amount > 0
);

-- Ledgers, accounts and postings with their names, days and units.

CREATE VIEW ledger_details AS
SELECT
    ledger,
    name AS ledger_name,
    label,
    currency,
    decimals,
    coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)) AS time_zone
FROM ledgers;

CREATE VIEW account_details AS
SELECT
    accounts.ledger,
    accounts.id AS account_id,
    coalesce(account_labels.label, account_names.name, reference, accounts.id COLLATE "default") AS account_name,
    accounts.code AS account_code,
    coalesce(account_kinds.label, account_kinds.name, account_codes.name, accounts.code::text) AS account_code_name,
    coalesce(account_kinds.is_debit_side, account_codes.is_debit_side, false) AS is_debit_side,
    ledgers.currency,
    -- Unlike a division or a power, a product with this number is exact and has the currency's decimals.
    coalesce(('1e-' || ledgers.decimals)::numeric, 1) AS unit,
    ledgers.name AS ledger_name,
    account_kinds.name AS account_kind,
    account_kinds.account_type,
    coalesce(account_labels.label, account_names.name) AS account_label,
    -- A reference is a name only if `AccountId::named` turns it into the id. Each named id has 34 digits, and consists
    -- of a prefix and two 40-bit parts of the hash. 1099511627776 is 2^40.
    CASE WHEN length(accounts.id) = 34 THEN (
        SELECT reference
        FROM encode(sha256(substr(int8send(accounts.ledger), 5) || convert_to(reference, 'UTF8')), 'hex') AS hash
        WHERE accounts.id = (
            (x'4A424E41'::bigint::numeric * 1099511627776 + ('x' || substr(hash, 1, 10))::bit(40)::bigint)
            * 1099511627776 + ('x' || substr(hash, 11, 10))::bit(40)::bigint
        )::text
    ) END AS unique_name
FROM accounts
LEFT JOIN ledgers USING (ledger)
LEFT JOIN account_kinds USING (ledger, code)
LEFT JOIN account_labels ON account_labels.ledger = accounts.ledger AND account_labels.account_id = accounts.id
LEFT JOIN account_names ON account_names.account_id = accounts.id AND ledgers.revision IS NULL
LEFT JOIN account_codes ON account_codes.code = accounts.code AND ledgers.revision IS NULL;

CREATE VIEW posting_details AS
SELECT
    postings.*,
    (booked_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS booked_day,
    (effective_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS effective_day,
    coalesce(transfer_kinds.label, transfer_kinds.name, transfer_codes.name, postings.code::text) AS code_name,
    account_name,
    account_code,
    account_code_name,
    account_details.currency,
    unit,
    ledger_name,
    transfer_kinds.name AS transfer_kind,
    account_kind,
    account_type,
    account_label,
    unique_name
FROM postings
LEFT JOIN ledgers USING (ledger)
LEFT JOIN transfer_kinds USING (ledger, code)
LEFT JOIN transfer_codes ON transfer_codes.code = postings.code AND ledgers.revision IS NULL
JOIN account_details USING (account_id);

-- The postings of an order, which is named by a transaction's id or by a reference.
--
-- A post, a refund or a later step doesn't inherit the reference, so the view follows their links.

CREATE VIEW order_postings AS
-- Each leg repeats its step's reference. Without DISTINCT, each of those legs would be joined with all the others.
WITH referenced_transactions AS (
    SELECT DISTINCT ledger, transaction_id, reference
    FROM transfers
    WHERE transaction_id IS NOT NULL AND reference IS NOT NULL
),
named AS (
    SELECT ledger, transaction_id AS order_id, id, event_number FROM transfers WHERE transaction_id IS NOT NULL
    UNION
    SELECT ledger, reference, id, event_number FROM transfers WHERE reference IS NOT NULL
    UNION
    SELECT ledger, referenced_transactions.reference, legs.id, legs.event_number
    FROM referenced_transactions
    JOIN transfers AS legs USING (ledger, transaction_id)
),
order_events AS (
    SELECT DISTINCT ledger, order_id, related.event_number
    FROM named, LATERAL (
        WITH RECURSIVE found AS (
            SELECT named.id, named.event_number
            UNION
            SELECT later.id, later.event_number
            FROM found
            JOIN transfers AS later ON later.pending_id = found.id OR later.original_id = found.id
        )
        SELECT event_number FROM found
    ) AS related
)
SELECT order_id, posting_details.*
FROM order_events
JOIN posting_details USING (ledger, event_number);

-- Transactions and holds.
--
-- A transaction's amount is what its payers paid. A payer is an account whose debits in the payment or capture exceed
-- its credits, so money that an account passes on counts once. The console's `flows.js` follows the same rule.

CREATE VIEW transactions AS
WITH by_account AS (
    SELECT
        legs.ledger,
        legs.transaction_id,
        -- The state follows the step and not the kind, because a capture voids the held legs that it doesn't need.
        bool_or(step IN ('pay', 'capture')) AS is_posted,
        bool_or(step = 'void') AS is_voided,
        count(expiries.pending_id) > 0 AS is_expired,
        -- A sum of no legs is NULL, which `greatest` ignores.
        greatest(sum(-change) FILTER (WHERE kind IN ('transfer', 'post') AND step <> 'refund'), 0) AS paid,
        greatest(sum(change) FILTER (WHERE kind = 'refund'), 0) AS got_back,
        greatest(sum(-change) FILTER (WHERE kind = 'hold'), 0) AS hold_amount,
        min(booked_at) AS created_at,
        min(booked_at) FILTER (WHERE step IN ('pay', 'capture')) AS booked_at,
        min(effective_at) FILTER (WHERE step IN ('pay', 'capture')) AS effective_at
    FROM transfers AS legs
    LEFT JOIN expiries ON expiries.pending_id = legs.id
    CROSS JOIN LATERAL (VALUES (debit_account_id, -amount), (credit_account_id, amount)) AS sides (account_id, change)
    WHERE legs.transaction_id IS NOT NULL
    GROUP BY legs.ledger, legs.transaction_id, account_id
),
totals AS (
    SELECT
        ledger,
        transaction_id,
        CASE
            WHEN bool_or(is_posted) THEN 'posted'
            WHEN bool_or(is_voided) THEN 'voided'
            WHEN bool_or(is_expired) THEN 'expired'
            ELSE 'held'
        END AS state,
        sum(paid) AS amount,
        sum(least(got_back, paid)) AS refunded,
        sum(hold_amount) AS hold_amount,
        min(created_at) AS created_at,
        min(booked_at) AS booked_at,
        min(effective_at) AS effective_at
    FROM by_account
    GROUP BY ledger, transaction_id
)
SELECT
    ledger,
    transaction_id,
    state,
    amount,
    refunded,
    amount - refunded AS net_amount,
    CASE WHEN state = 'held' THEN hold_amount ELSE 0 END AS held,
    created_at,
    booked_at,
    effective_at,
    (booked_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS booked_day,
    (effective_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS effective_day,
    currency,
    coalesce(('1e-' || decimals)::numeric, 1) AS unit,
    ledgers.name AS ledger_name
FROM totals
LEFT JOIN ledgers USING (ledger);

CREATE VIEW open_holds AS
SELECT
    ledger,
    event_number,
    id,
    debit_account_id,
    credit_account_id,
    amount,
    code,
    reference,
    memo,
    transaction_id,
    item,
    booked_at,
    expires_at
FROM transfers AS holds
WHERE kind = 'hold'
    AND NOT EXISTS (SELECT FROM transfers WHERE transfers.pending_id = holds.id)
    AND NOT EXISTS (SELECT FROM expiries WHERE expiries.pending_id = holds.id);

-- Current balances.
--
-- The posted sums read `transfers` directly, because PostgreSQL can't estimate the number of accounts in `postings`.
-- Each side has its own scan, so that a query for one account can use the indexes.

CREATE VIEW balances AS
WITH posted_debits AS (
    SELECT ledger, debit_account_id AS account_id, sum(amount) AS amount
    FROM transfers
    WHERE kind IN ('transfer', 'post', 'refund')
    GROUP BY ledger, debit_account_id
),
posted_credits AS (
    SELECT ledger, credit_account_id AS account_id, sum(amount) AS amount
    FROM transfers
    WHERE kind IN ('transfer', 'post', 'refund')
    GROUP BY ledger, credit_account_id
),
pending_debits AS (
    SELECT ledger, debit_account_id AS account_id, sum(amount) AS amount
    FROM open_holds
    GROUP BY ledger, debit_account_id
),
pending_credits AS (
    SELECT ledger, credit_account_id AS account_id, sum(amount) AS amount
    FROM open_holds
    GROUP BY ledger, credit_account_id
)
SELECT
    account_details.*,
    coalesce(posted_debits.amount, 0) AS debits_posted,
    coalesce(posted_credits.amount, 0) AS credits_posted,
    coalesce(pending_debits.amount, 0) AS debits_pending,
    coalesce(pending_credits.amount, 0) AS credits_pending,
    coalesce(posted_credits.amount, 0) - coalesce(posted_debits.amount, 0) AS balance
FROM account_details
LEFT JOIN posted_debits USING (ledger, account_id)
LEFT JOIN posted_credits USING (ledger, account_id)
LEFT JOIN pending_debits USING (ledger, account_id)
LEFT JOIN pending_credits USING (ledger, account_id);

CREATE VIEW trial_balance AS
SELECT
    ledger,
    account_code,
    account_code_name,
    is_debit_side,
    currency,
    unit,
    count(*) AS accounts,
    sum(debits_posted) AS debits_posted,
    sum(credits_posted) AS credits_posted,
    sum(balance) AS balance,
    ledger_name,
    account_kind,
    account_type
FROM balances
GROUP BY ledger, account_code, account_code_name, is_debit_side, currency, unit,
    ledger_name, account_kind, account_type;

-- Balances at the end of each day.
--
-- An account's running totals hold from one day with a movement until the next. The join with the calendar gives the
-- days between them a row too, so that a sum for one day misses no account. An account's creation counts as a
-- movement of 0. The two views differ only in the time by which a posting counts.

CREATE VIEW calendar AS
WITH beginnings AS (
    SELECT ledger, least(
        min(created_at),
        (SELECT min(effective_at) FROM postings WHERE postings.ledger = accounts.ledger AND effective_at < booked_at)
    ) AS began_at
    FROM accounts
    GROUP BY ledger
)
SELECT ledger, midnight::date AS day
FROM beginnings
LEFT JOIN ledgers USING (ledger)
CROSS JOIN generate_series(
    date_trunc('day', began_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings))),
    now() AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)),
    interval '1 day'
) AS midnight;

CREATE VIEW daily_balances AS
WITH movements AS (
    SELECT ledger, account_id, booked_at AS moved_at, amount FROM postings
    UNION ALL
    SELECT ledger, id, created_at, 0::numeric FROM accounts
),
daily_sums AS (
    SELECT
        ledger,
        account_id,
        (moved_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS day,
        sum(greatest(-amount, 0)) AS debits,
        sum(greatest(amount, 0)) AS credits
    FROM movements
    LEFT JOIN ledgers USING (ledger)
    GROUP BY ledger, account_id, day
),
running_totals AS (
    SELECT
        ledger,
        account_id,
        day AS from_day,
        lead(day, 1, 'infinity') OVER history AS until_day,
        sum(debits) OVER history AS debits_posted,
        sum(credits) OVER history AS credits_posted
    FROM daily_sums
    WINDOW history AS (PARTITION BY ledger, account_id ORDER BY day)
)
SELECT day, account_details.*, debits_posted, credits_posted, credits_posted - debits_posted AS balance
FROM running_totals
JOIN account_details USING (ledger, account_id)
JOIN calendar ON calendar.ledger = account_details.ledger AND from_day <= day AND day < until_day;

CREATE VIEW daily_balances_effective AS
WITH movements AS (
    SELECT ledger, account_id, effective_at AS moved_at, amount FROM postings
    UNION ALL
    SELECT ledger, id, created_at, 0::numeric FROM accounts
),
daily_sums AS (
    SELECT
        ledger,
        account_id,
        (moved_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS day,
        sum(greatest(-amount, 0)) AS debits,
        sum(greatest(amount, 0)) AS credits
    FROM movements
    LEFT JOIN ledgers USING (ledger)
    GROUP BY ledger, account_id, day
),
running_totals AS (
    SELECT
        ledger,
        account_id,
        day AS from_day,
        lead(day, 1, 'infinity') OVER history AS until_day,
        sum(debits) OVER history AS debits_posted,
        sum(credits) OVER history AS credits_posted
    FROM daily_sums
    WINDOW history AS (PARTITION BY ledger, account_id ORDER BY day)
)
SELECT day, account_details.*, debits_posted, credits_posted, credits_posted - debits_posted AS balance
FROM running_totals
JOIN account_details USING (ledger, account_id)
JOIN calendar ON calendar.ledger = account_details.ledger AND from_day <= day AND day < until_day;

-- Turnover. Each transfer counts once, so the view reads `transfers` directly, with the condition of `postings`.

CREATE VIEW turnover AS
WITH daily_sums AS (
    SELECT
        ledger,
        (booked_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date AS booked_day,
        (effective_at AT TIME ZONE coalesce(ledgers.time_zone, (SELECT time_zone FROM settings)))::date
            AS effective_day,
        code,
        coalesce(sum(amount) FILTER (WHERE kind <> 'refund'), 0) AS amount,
        coalesce(sum(amount) FILTER (WHERE kind = 'refund'), 0) AS refunded
    FROM transfers
    LEFT JOIN ledgers USING (ledger)
    WHERE kind IN ('transfer', 'post', 'refund') AND amount > 0
        -- The leg by which a refund's `paid_by` account pays for it is neither a sale nor a refund.
        AND (kind = 'refund' OR step IS DISTINCT FROM 'refund')
    GROUP BY ledger, booked_day, effective_day, code
)
SELECT
    ledger,
    booked_day,
    effective_day,
    daily_sums.code,
    coalesce(transfer_kinds.label, transfer_kinds.name, transfer_codes.name, daily_sums.code::text) AS code_name,
    currency,
    coalesce(('1e-' || decimals)::numeric, 1) AS unit,
    amount,
    refunded,
    amount - refunded AS net_amount,
    ledgers.name AS ledger_name,
    transfer_kinds.name AS transfer_kind
FROM daily_sums
LEFT JOIN ledgers USING (ledger)
LEFT JOIN transfer_kinds USING (ledger, code)
LEFT JOIN transfer_codes ON transfer_codes.code = daily_sums.code AND ledgers.revision IS NULL;
