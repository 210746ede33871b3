-- Lists the other sessions of this publisher, each with its process id and with what it waits for.
--
-- The statements of blocking sessions are left out, because they may hold the application's data.

SELECT pid, coalesce(
    (
        SELECT format(
            'waits for a lock on %s (%s), blocked by process %s',
            -- The wait for a row is a wait for a transaction, during which the session holds a lock of type `tuple`.
            coalesce(
                (pg_identify_object('pg_class'::regclass, wanted.relation, 0)).identity,
                'a row of ' || (pg_identify_object('pg_class'::regclass, held.relation, 0)).identity,
                wanted.locktype
            ),
            wanted.mode,
            array_to_string(pg_blocking_pids(wanted.pid), ', ')
        )
        FROM pg_locks AS wanted
        LEFT JOIN pg_locks AS held ON held.pid = wanted.pid AND held.locktype = 'tuple'
        WHERE wanted.pid = sessions.pid AND NOT wanted.granted
        LIMIT 1
    ),
    'waits for ' || wait_event_type || ':' || wait_event,
    'is still running'
) AS activity
FROM pg_stat_activity AS sessions
WHERE application_name = current_setting('application_name') AND usename = session_user AND pid <> pg_backend_pid()
