-- A ledger as one would write it on PostgreSQL: accounts with balances, transfers under ids that are used once, the history
-- of each account through an index. Bodies of functions, so that a request is one round trip and one transaction.

create table accounts (
    id              bigint primary key,
    name            text not null unique,
    debits_posted   bigint not null default 0,
    credits_posted  bigint not null default 0,
    debits_pending  bigint not null default 0,
    credits_pending bigint not null default 0
) with (fillfactor = 50);

create table transfers (
    id         bigint primary key,
    debit_id   bigint not null,
    credit_id  bigint not null,
    amount     bigint not null,
    pending_id bigint,
    -- 0 done, 1 held, 2 held and since posted
    state      smallint not null default 0,
    created_at timestamptz not null default clock_timestamp()
);
create index transfers_by_debit on transfers (debit_id, id);
create index transfers_by_credit on transfers (credit_id, id);

-- Accounts are locked in the order of their ids: two payments between the same accounts never wait for each other.
create function pay(transfer bigint, debit bigint, credit bigint, amount bigint) returns boolean language plpgsql as $$
begin
    insert into transfers (id, debit_id, credit_id, amount) values (transfer, debit, credit, amount)
        on conflict (id) do nothing;
    if not found then
        return false;
    end if;
    if debit < credit then
        update accounts a set debits_posted = a.debits_posted + pay.amount where a.id = debit;
        update accounts a set credits_posted = a.credits_posted + pay.amount where a.id = credit;
    else
        update accounts a set credits_posted = a.credits_posted + pay.amount where a.id = credit;
        update accounts a set debits_posted = a.debits_posted + pay.amount where a.id = debit;
    end if;
    return true;
end $$;

-- A buyer pays a seller, who pays a courier and a fee. The ids of these four accounts ascend, so orders can't deadlock. The
-- fee account, which all orders may share, is locked last.
create function pay_order(ids bigint[], debits bigint[], credits bigint[], amounts bigint[]) returns bigint
language plpgsql as $$
declare
    created bigint;
begin
    insert into transfers (id, debit_id, credit_id, amount) select * from unnest(ids, debits, credits, amounts)
        on conflict (id) do nothing;
    get diagnostics created = row_count;
    if created = 0 then
        return 0;
    end if;
    update accounts set debits_posted = debits_posted + amounts[1] where id = debits[1];
    update accounts set credits_posted = credits_posted + amounts[1], debits_posted = debits_posted + amounts[2] + amounts[3]
        where id = credits[1];
    update accounts set credits_posted = credits_posted + amounts[2] where id = credits[2];
    update accounts set credits_posted = credits_posted + amounts[3] where id = credits[3];
    return created;
end $$;

-- Books an order by the names of its buyer, seller, courier and fee account. Each update also finds its account's id, so
-- names cost no extra lookup. The legs have consecutive ids, and an id that was already used rolls the order back.
create function pay_named_order(first_id bigint, names text[], amounts bigint[]) returns bigint language plpgsql as $$
declare
    buyer bigint;
    seller bigint;
    courier bigint;
    fees bigint;
    created bigint;
begin
    update accounts set debits_posted = debits_posted + amounts[1] where name = names[1] returning id into buyer;
    update accounts set credits_posted = credits_posted + amounts[1], debits_posted = debits_posted + amounts[2] + amounts[3]
        where name = names[2] returning id into seller;
    update accounts set credits_posted = credits_posted + amounts[2] where name = names[3] returning id into courier;
    update accounts set credits_posted = credits_posted + amounts[3] where name = names[4] returning id into fees;
    insert into transfers (id, debit_id, credit_id, amount) values
        (first_id, buyer, seller, amounts[1]),
        (first_id + 1, seller, courier, amounts[2]),
        (first_id + 2, seller, fees, amounts[3]);
    get diagnostics created = row_count;
    return created;
end $$;

-- Reserves a fare. A ride has the accounts of an order, and locks them in the same ascending order.
create function hold_ride(hold bigint, rider bigint, driver bigint, fare bigint) returns boolean language plpgsql as $$
begin
    insert into transfers (id, debit_id, credit_id, amount, state) values (hold, rider, driver, fare, 1)
        on conflict (id) do nothing;
    if not found then
        return false;
    end if;
    update accounts set debits_pending = debits_pending + fare where id = rider;
    update accounts set credits_pending = credits_pending + fare where id = driver;
    return true;
end $$;

-- Posts a held fare, of which the driver pays two splits. Each array has the fare first, and then the splits.
create function capture_ride(hold bigint, ids bigint[], credits bigint[], amounts bigint[]) returns bigint
language plpgsql as $$
declare
    held transfers;
    created bigint;
begin
    update transfers set state = 2 where id = hold and state = 1 returning * into held;
    if not found then
        return 0;
    end if;
    insert into transfers (id, debit_id, credit_id, amount, pending_id) values
        (ids[1], held.debit_id, held.credit_id, amounts[1], hold),
        (ids[2], held.credit_id, credits[2], amounts[2], null),
        (ids[3], held.credit_id, credits[3], amounts[3], null);
    get diagnostics created = row_count;
    update accounts set
        debits_pending = debits_pending - held.amount,
        debits_posted = debits_posted + amounts[1]
        where id = held.debit_id;
    update accounts set
        credits_pending = credits_pending - held.amount,
        credits_posted = credits_posted + amounts[1],
        debits_posted = debits_posted + amounts[2] + amounts[3]
        where id = held.credit_id;
    update accounts set credits_posted = credits_posted + amounts[2] where id = credits[2];
    update accounts set credits_posted = credits_posted + amounts[3] where id = credits[3];
    return created;
end $$;

create function pay_many(ids bigint[], debits bigint[], credits bigint[], amounts bigint[]) returns bigint
language plpgsql as $$
declare
    created bigint;
begin
    perform 1 from accounts where id = any (debits || credits) order by id for update;
    with fresh as (
        insert into transfers (id, debit_id, credit_id, amount)
            select * from unnest(ids, debits, credits, amounts)
            on conflict (id) do nothing
            returning debit_id, credit_id, amount
    ), change as (
        select id, sum(debit)::bigint as debit, sum(credit)::bigint as credit from (
            select debit_id as id, amount as debit, 0 as credit from fresh
            union all
            select credit_id, 0, amount from fresh
        ) sides group by id
    ), changed as (
        update accounts a set
            debits_posted = a.debits_posted + c.debit,
            credits_posted = a.credits_posted + c.credit
            from change c where a.id = c.id
    )
    select count(*) into created from fresh;
    return created;
end $$;
