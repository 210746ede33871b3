-- The comments on the relations and columns of `schema.sql`, which reporting tools show to their users.

COMMENT ON TABLE accounts IS 'Each account, with the fields that never change.';
COMMENT ON TABLE transfers IS 'Each transfer, including holds, voids and refunds. For sums, use postings instead.';
COMMENT ON TABLE expiries IS 'Each hold that has expired.';
COMMENT ON TABLE publisher_state IS 'A single row that records the progress of the copy.';
COMMENT ON TABLE settings IS 'A single row with the time zone of the ledgers that don''t declare one.';
COMMENT ON TABLE ledgers IS 'The declared ledgers, and those from the names file of an earlier version.';
COMMENT ON TABLE account_kinds IS 'The kinds of account of each declared ledger.';
COMMENT ON TABLE transfer_kinds IS 'The kinds of transfer of each declared ledger.';
COMMENT ON TABLE account_labels IS 'The labels of single accounts in each declared ledger.';
COMMENT ON TABLE declaration_conflicts IS 'The ledgers whose current declaration the publisher has not applied.';
COMMENT ON TABLE account_codes IS 'The account types from a names file, for ledgers that are not declared.';
COMMENT ON TABLE transfer_codes IS 'The transfer types from a names file, for ledgers that are not declared.';
COMMENT ON TABLE account_names IS 'The well-known accounts from a names file, for ledgers that are not declared.';
COMMENT ON VIEW postings IS 'One side of a posted transfer. The amounts for an account sum to its balance.';
COMMENT ON VIEW zero_payments IS 'Each payment of 0, such as the note of a decline. These payments have no postings.';
COMMENT ON VIEW ledger_details IS 'Each ledger that has a currency, with its name and its time zone.';
COMMENT ON VIEW account_details IS 'Each account, with its names and its currency.';
COMMENT ON VIEW posting_details IS 'Each posting, with its days, names and currency. Most reports start here.';
COMMENT ON VIEW order_postings IS 'The postings of each order, including posts and refunds. Filter by order_id.';
COMMENT ON VIEW transactions IS 'Each transaction, with its current state and amounts.';
COMMENT ON VIEW open_holds IS 'Each pending transfer that has not been posted or voided, and has not expired.';
COMMENT ON VIEW balances IS 'The current balance of each account.';
COMMENT ON VIEW trial_balance IS 'The current balances by ledger and account code. Each ledger adds up to 0.';
COMMENT ON VIEW calendar IS 'One row per ledger and day, from the first day of the ledger until today.';
COMMENT ON VIEW daily_balances IS 'End-of-day account balances, by booking time. Never sum across days.';
COMMENT ON VIEW daily_balances_effective IS
    'End-of-day account balances, by effective time. Never sum across days.';
COMMENT ON VIEW turnover IS
    'The money moved by day and transfer code. A split moves a payment''s money again, so never sum across codes.';

-- Each of these comments goes to every column with that name.
DO $$
DECLARE
    target record;
BEGIN
    FOR target IN
        SELECT table_name, column_name, description
        FROM information_schema.columns
        JOIN (VALUES
            ('account_code', 'The account type, as a numeric code.'),
            ('account_code_name', 'The label of the account''s kind, falling back to the kind, then the code.'),
            ('account_id', 'The id of the account, in decimal.'),
            ('account_kind', 'The declared kind of the account, such as wallet.'),
            ('account_label', 'Free text that describes the account.'),
            ('account_name', 'The account''s label, falling back to its reference, then its id. It may not be unique.'),
            ('account_timestamp_ns', 'The timestamp of the last account that was copied.'),
            ('account_type', 'One of asset, liability, equity, revenue or expense, if the kind is declared.'),
            ('accounts', 'The number of accounts.'),
            ('amount', 'The amount in the smallest unit. Credits are positive, and debits are negative.'),
            ('author', 'The authenticated name that created the account or transfer, such as token:shop.'),
            ('balance', 'Posted credits minus posted debits, in the smallest unit. Excludes holds.'),
            ('booked_at', 'When the transfer was booked, rounded down to microseconds.'),
            ('booked_at_ns', 'When the transfer was booked, in nanoseconds since 1970.'),
            ('booked_day', 'The booking date, in the time zone of the ledger.'),
            ('caught_up_at', 'When the publisher last confirmed that the copy had all events and accounts.'),
            ('closed_until_ns', 'The end of the period that the transfer closes, in nanoseconds since 1970.'),
            ('code', 'The transfer type, as a numeric code.'),
            ('code_name', 'The label of the transfer''s kind, falling back to the kind, then the code.'),
            ('counter_account_id', 'The account on the other side of the transfer.'),
            ('created_at', 'When the account was created, rounded down to microseconds.'),
            ('created_at_ns', 'When the account was created, in nanoseconds since 1970.'),
            ('credit_account_id', 'The account that is credited.'),
            ('credits_pending', 'The sum of the open holds that would credit the account, in the smallest unit.'),
            ('credits_posted', 'The sum of all credits to date, in the smallest unit.'),
            ('currency', 'The currency of the ledger, such as EUR or points, if it has one.'),
            ('day', 'A day in the time zone of the ledger.'),
            ('debit_account_id', 'The account that is debited.'),
            ('debits_pending', 'The sum of the open holds that would debit the account, in the smallest unit.'),
            ('debits_posted', 'The sum of all debits to date, in the smallest unit. Never negative.'),
            ('decimals', 'The number of decimal places. With 2, an amount of 1250 is 12.50.'),
            ('effective_at', 'The effective time of the transfer in reports, rounded down to microseconds.'),
            ('effective_at_ns', 'The effective time of the transfer in reports, in nanoseconds since 1970.'),
            ('effective_day', 'The effective date, in the time zone of the ledger.'),
            ('event_number', 'The number of the change event that recorded this row. Defines the booking order.'),
            ('event_timestamp_ns', 'The timestamp in the event''s cursor. For reports, use the booking time.'),
            ('expired_at', 'When the held money was released, rounded down to microseconds.'),
            ('expired_at_ns', 'When the held money was released, in nanoseconds since 1970.'),
            ('expires_at', 'When the hold expires, if it has a timeout.'),
            ('flags', 'The names of the flags. Omits the account flags closed and frozen, which can change.'),
            ('format', 'The version of this schema.'),
            ('held', 'The amount a full capture would charge, in the smallest unit. 0 unless the state is held.'),
            ('id', 'The id in the ledger, in decimal.'),
            ('is_debit_side', 'Whether such accounts are assets or expenses. Does not affect the sign of any column.'),
            ('is_refund', 'Whether the transfer is a refund.'),
            ('item', 'The name of the transaction''s item, such as fare or tip.'),
            ('kind', 'One of transfer, hold, post, void, refund or control.'),
            ('label', 'Free text from the declaration.'),
            ('ledger', 'The number of the ledger. Never sum amounts across ledgers.'),
            ('ledger_name', 'The name of the ledger, such as eur.'),
            ('memo', 'A human-readable description, set by the application.'),
            ('name', 'The name from the declaration, or from a names file.'),
            ('net_amount', 'The amount minus refunds, in the smallest unit.'),
            ('order_id', 'A transaction''s id or a reference. A posting can appear under several order ids.'),
            ('original_id', 'The id of the transfer that this refund applies to.'),
            ('overdraft_limit', 'The limit that the transfer sets for its debit account, in the smallest unit.'),
            ('pending_id', 'The id of the hold that was posted, was voided or has expired.'),
            ('reason', 'Why the declaration was not applied, and what to do.'),
            ('reference', 'The application''s name for the record, such as an order number. Not necessarily unique.'),
            ('refund_id', 'The application''s id for the refund, within its transaction.'),
            ('refunded', 'The sum of the refunds, in the smallest unit. Never negative.'),
            ('revision', 'The revision of the declaration, or NULL if the row comes from a names file.'),
            ('role', 'Either source, if the leg pays for its item, or split, if it passes a part of that money on.'),
            ('state', 'One of held, posted, voided or expired. A refunded transaction stays posted.'),
            ('step', 'The step of the transaction: pay, hold, capture, void or refund.'),
            ('time_zone', 'The time zone in which days begin and end.'),
            ('transaction_id', 'The application''s id for the transaction, if any. It is unique within its ledger.'),
            ('transfer_id', 'The id of the transfer that created this posting.'),
            ('transfer_kind', 'The declared kind of the transfer, such as fee.'),
            ('unique_name', 'The name of a named account, such as wallet:alice, or NULL. It is unique in its ledger.'),
            ('unit', 'The factor that converts amounts to the currency: 0.01 for cents, or 1 if there is no currency.'),
            ('user_data_128', '128 bits of the application''s own data, in decimal.'),
            ('user_data_32', '32 bits of the application''s own data.'),
            ('user_data_64', '64 bits of the application''s own data.')
        ) AS descriptions (column_name, description) USING (column_name)
        WHERE table_schema = current_schema()
    LOOP
        EXECUTE format('COMMENT ON COLUMN %I.%I IS %L', target.table_name, target.column_name, target.description);
    END LOOP;
END
$$;

-- These columns mean something else than the others of their name.
COMMENT ON COLUMN accounts.code IS 'The account type, as a numeric code.';
COMMENT ON COLUMN account_codes.code IS 'The account type, as a numeric code.';
COMMENT ON COLUMN account_kinds.code IS 'The account type, as a numeric code.';
COMMENT ON COLUMN ledgers.time_zone IS 'The declared time zone, or NULL if settings.time_zone applies.';
COMMENT ON COLUMN transfers.amount IS
    'The amount moved, held or released, in the smallest unit. For sums, use postings instead.';
COMMENT ON COLUMN open_holds.amount IS 'The amount reserved, in the smallest unit.';
COMMENT ON COLUMN turnover.amount IS 'The amount posted, excluding refunds, in the smallest unit.';
COMMENT ON COLUMN transactions.amount IS
    'The amount the payers paid minus the amount they received, in the smallest unit. 0 unless the state is posted.';
COMMENT ON COLUMN transactions.refunded IS
    'The amount refunded to the payers, in the smallest unit. For each payer, it is capped at the amount paid.';
COMMENT ON COLUMN transactions.created_at IS 'When the payment or the hold was booked.';
COMMENT ON COLUMN transactions.booked_at IS 'When the payment or the capture was booked, if there is one.';
COMMENT ON COLUMN transactions.effective_at IS 'The effective time of the payment or capture, if there is one.';
COMMENT ON COLUMN publisher_state.ledger IS 'The ledger being copied, or NULL if all ledgers are copied.';
COMMENT ON COLUMN publisher_state.event_number IS 'The event number in the cursor of the copy.';
COMMENT ON COLUMN publisher_state.account_id IS 'The id of the last account that was copied.';
