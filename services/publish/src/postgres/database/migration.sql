-- Completes the tables of a copy of format 4 or 5, after the missing tables of `schema.sql` have been created.

ALTER TABLE ledgers ADD COLUMN label text, ADD COLUMN time_zone text, ADD COLUMN revision numeric;

-- A role that may read `ledgers` needs the new tables too: for `--verify`, and for views with `security_invoker`.
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN
        SELECT CASE WHEN grantee = 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl)
        WHERE pg_class.oid = 'ledgers'::regclass AND privilege_type = 'SELECT'
    LOOP
        EXECUTE 'GRANT SELECT ON account_kinds, transfer_kinds, account_labels, declaration_conflicts TO ' || reader;
    END LOOP;
END
$$;
