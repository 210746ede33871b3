-- The comments on the relations and columns of `schema.sql`, which reporting tools show to their users.

COMMENT ON TABLE accounts IS 'Each account, with the fields that never change.';
COMMENT ON TABLE transfers IS 'Each transfer, also holds, voids and refunds. For sums, use postings instead.';
COMMENT ON TABLE expiries IS 'Each hold that has expired.';
COMMENT ON TABLE publisher_state IS 'One row that says how far the copy has come.';
COMMENT ON TABLE settings IS 'One row with the time zone of the names file.';
COMMENT ON TABLE ledgers IS 'The ledgers of the names file.';
COMMENT ON TABLE account_codes IS 'The kinds of accounts of the names file.';
COMMENT ON TABLE transfer_codes IS 'The kinds of transfers of the names file.';
COMMENT ON TABLE account_names IS 'The well-known accounts of the names file.';
COMMENT ON VIEW postings IS 'One side of posted money. The sum of an account''s amounts is its balance.';
COMMENT ON VIEW account_details IS 'Each account, with its names and its currency.';
COMMENT ON VIEW posting_details IS 'Each posting, with its days, names and currency. Most reports start here.';
COMMENT ON VIEW order_postings IS 'The postings of each order, with its posts and refunds. Choose one order_id.';
COMMENT ON VIEW transactions IS 'Each transaction, with its present state and what it is worth.';
COMMENT ON VIEW open_holds IS 'Each pending transfer that is neither posted, voided nor expired.';
COMMENT ON VIEW balances IS 'The current balance of each account.';
COMMENT ON VIEW trial_balance IS 'The current balances by ledger and account code. Each ledger adds up to 0.';
COMMENT ON VIEW calendar IS 'Each day of each ledger, from the ledger''s beginning until today.';
COMMENT ON VIEW daily_balances IS 'Each account at the end of each day, by booking time. Never add different days.';
COMMENT ON VIEW daily_balances_effective IS
    'Each account at the end of each day, by effective time. Never add different days.';
COMMENT ON VIEW turnover IS
    'The money moved by day and transfer code. A split moves a payment''s money again, so never add different codes.';

-- Each of these comments goes to every column with that name.
DO $$
DECLARE
    target record;
BEGIN
    FOR target IN
        SELECT table_name, column_name, description
        FROM information_schema.columns
        JOIN (VALUES
            ('account_code', 'The kind of the account, as a number.'),
            ('account_code_name', 'The name of the account''s code, or else the code itself.'),
            ('account_id', 'The id of the account, in decimal.'),
            ('account_name', 'The name of the account, or else its reference, or else its id. It need not be unique.'),
            ('account_timestamp_ns', 'The timestamp of the last account that was copied.'),
            ('accounts', 'The number of accounts.'),
            ('amount', 'The amount in the smallest unit. Credits are positive, and debits are negative.'),
            ('author', 'The authenticated name that created the account or transfer, such as token:shop.'),
            ('balance', 'Posted credits less posted debits, in the smallest unit. Holds don''t count.'),
            ('booked_at', 'When the transfer was booked, rounded down to microseconds.'),
            ('booked_at_ns', 'When the transfer was booked, in nanoseconds since 1970.'),
            ('booked_day', 'The day of the booking time, in the time zone of the books.'),
            ('caught_up_at', 'When the publisher last found that the copy had all events and accounts.'),
            ('closed_until_ns', 'The end of the period that the transfer closes, in nanoseconds since 1970.'),
            ('code', 'The kind of the transfer, as a number.'),
            ('code_name', 'The name of the transfer''s code, or else the code itself.'),
            ('counter_account_id', 'The account on the other side of the transfer.'),
            ('created_at', 'When the account was created, rounded down to microseconds.'),
            ('created_at_ns', 'When the account was created, in nanoseconds since 1970.'),
            ('credit_account_id', 'The account that is credited.'),
            ('credits_pending', 'The sum of the open holds that would credit the account, in the smallest unit.'),
            ('credits_posted', 'The sum of all credits since the beginning, in the smallest unit.'),
            ('currency', 'What the ledger counts, such as EUR or points, if the names file says so.'),
            ('day', 'A day in the time zone of the books.'),
            ('debit_account_id', 'The account that is debited.'),
            ('debits_pending', 'The sum of the open holds that would debit the account, in the smallest unit.'),
            ('debits_posted', 'The sum of all debits since the beginning, in the smallest unit. It is not negative.'),
            ('decimals', 'The digits after the decimal point. With 2, an amount of 1250 is 12.50.'),
            ('effective_at', 'When the transfer counts in reports, rounded down to microseconds.'),
            ('effective_at_ns', 'When the transfer counts in reports, in nanoseconds since 1970.'),
            ('effective_day', 'The day of the effective time, in the time zone of the books.'),
            ('event_number', 'The number of the change event that recorded this row. It gives the order of booking.'),
            ('event_timestamp_ns', 'The timestamp in the event''s cursor. For reports, use the booking time.'),
            ('expired_at', 'When the held money was released, rounded down to microseconds.'),
            ('expired_at_ns', 'When the held money was released, in nanoseconds since 1970.'),
            ('expires_at', 'When the hold expires, if it has a timeout.'),
            ('flags', 'The names of the flags. An account''s flags closed and frozen can change, and are left out.'),
            ('format', 'The version of this schema.'),
            ('held', 'What a full capture would charge, in the smallest unit. It is 0 unless the state is held.'),
            ('id', 'The id in the ledger, in decimal.'),
            ('is_debit_side', 'Whether such accounts are assets or expenses. It changes the sign of no column.'),
            ('is_refund', 'Whether the transfer is a refund.'),
            ('item', 'The name of the transaction''s item, such as fare or tip.'),
            ('kind', 'One of transfer, hold, post, void, refund and control.'),
            ('ledger', 'The number of the ledger. Never add amounts of different ledgers.'),
            ('memo', 'The application''s description for people.'),
            ('name', 'The name that the names file gives.'),
            ('net_amount', 'The amount less what was refunded, in the smallest unit.'),
            ('order_id', 'A transaction''s id or a reference. A posting can be listed under several.'),
            ('original_id', 'The id of the transfer that this refund returns.'),
            ('overdraft_limit', 'The limit that the transfer sets for its debit account, in the smallest unit.'),
            ('pending_id', 'The id of the hold that was posted, was voided or has expired.'),
            ('reference', 'The application''s name for the record, such as an order number. It need not be unique.'),
            ('refund_id', 'The application''s id for the refund, within its transaction.'),
            ('refunded', 'The sum of the refunds, in the smallest unit. It is not negative.'),
            ('role', 'Either source, if the leg pays for its item, or split, if it passes a part of that money on.'),
            ('state', 'One of held, posted, voided and expired. A refunded transaction stays posted.'),
            ('step', 'The step of the transaction: pay, hold, capture, void or refund.'),
            ('time_zone', 'The time zone in which the days of the books begin and end.'),
            ('transaction_id', 'The application''s id for the transaction, if any. It is unique within its ledger.'),
            ('transfer_id', 'The id of the transfer that made this posting.'),
            ('unit', 'Multiply amounts by this to get the currency: 0.01 for cents. It is 1 without a currency.'),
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
COMMENT ON COLUMN accounts.code IS 'The kind of the account, as a number.';
COMMENT ON COLUMN account_codes.code IS 'The kind of the account, as a number.';
COMMENT ON COLUMN transfers.amount IS 'What was moved, held or released, in the smallest unit. Sum postings instead.';
COMMENT ON COLUMN open_holds.amount IS 'What is reserved, in the smallest unit.';
COMMENT ON COLUMN turnover.amount IS 'What was posted other than by refunds, in the smallest unit.';
COMMENT ON COLUMN transactions.amount IS
    'What the payers paid, less what they received, in the smallest unit. It is 0 unless the state is posted.';
COMMENT ON COLUMN transactions.refunded IS
    'What refunds have returned to the payers, in the smallest unit. No payer counts with more than it paid.';
COMMENT ON COLUMN transactions.created_at IS 'When the payment or the hold was booked.';
COMMENT ON COLUMN transactions.booked_at IS 'When the payment or the capture was booked, if there is one.';
COMMENT ON COLUMN transactions.effective_at IS 'When the payment or the capture counts in reports, if there is one.';
COMMENT ON COLUMN publisher_state.ledger IS 'The one ledger that is copied, or NULL if all ledgers are.';
COMMENT ON COLUMN publisher_state.event_number IS 'The event number in the cursor of the copy.';
COMMENT ON COLUMN publisher_state.account_id IS 'The id of the last account that was copied.';
