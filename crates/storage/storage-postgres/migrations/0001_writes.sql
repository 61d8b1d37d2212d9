-- The schema, its version, and the durability check that every write runs.
--
-- Rookery sends each write as one statement, and never keeps a transaction open. A frozen node
-- therefore holds no locks, and a connection pooler can run in transaction mode.

-- `CREATE SCHEMA IF NOT EXISTS` would need the right to create schemas even if this one exists.
DO $$
BEGIN
    IF to_regnamespace('rookery') IS NULL THEN
        CREATE SCHEMA rookery;
    END IF;
END $$;

CREATE TABLE rookery.schema_versions (
    version integer PRIMARY KEY,
    applied timestamptz NOT NULL DEFAULT now()
);

-- Always empty: see begin_write.
CREATE TABLE rookery.write_markers ();

-- Makes the current transaction's commit wait for the disk and, if `needs_standby`, for a
-- synchronous standby. Fails if no standby can confirm the commit.
CREATE FUNCTION rookery.begin_write(needs_standby boolean) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    marker tid;
    commit_mode text := current_setting('synchronous_commit');
BEGIN
    -- A transaction that writes nothing waits for no standby. But a retry that finds its work done
    -- must wait, because the standby may not have the first attempt. So always write something.
    INSERT INTO rookery.write_markers DEFAULT VALUES RETURNING ctid INTO marker;
    DELETE FROM rookery.write_markers WHERE ctid = marker;
    -- PostgreSQL reports a cancelled wait for the standby only with a warning.
    PERFORM set_config('client_min_messages', 'warning', true);
    IF NOT needs_standby THEN
        IF commit_mode = 'off' THEN
            PERFORM set_config('synchronous_commit', 'local', true);
        END IF;
        RETURN true;
    END IF;
    IF current_setting('synchronous_standby_names') = ''
        OR NOT EXISTS (SELECT FROM pg_stat_get_wal_senders())
    THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no synchronous standby';
    END IF;
    IF commit_mode NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    RETURN true;
END $$;

-- Write-once values through which the nodes form a cluster, such as its id.
CREATE TABLE rookery.claims (
    name text PRIMARY KEY,
    value text NOT NULL
);

-- Values that expire, such as the nodes' addresses.
CREATE TABLE rookery.announcements (
    name text PRIMARY KEY,
    value text NOT NULL,
    expires timestamptz NOT NULL
);

-- One row: when the next maintenance round is due. The node that advances the time runs the round.
CREATE TABLE rookery.maintenance (due timestamptz NOT NULL);
INSERT INTO rookery.maintenance VALUES (now());

INSERT INTO rookery.schema_versions (version) VALUES (1);
