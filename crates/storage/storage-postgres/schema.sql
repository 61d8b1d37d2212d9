-- The current tables and functions, for reading. `cargo xtask docs` generates this file from the migrations.
-- To set up a database, apply the output of `rookery store schema`, which also has the first rows and the grants.

SET check_function_bodies = off;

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
-- Begins a write of release 0.1.
CREATE FUNCTION rookery.begin_write(needs_standby boolean) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    marker tid;
BEGIN
    INSERT INTO rookery.write_markers DEFAULT VALUES RETURNING ctid INTO marker;
    DELETE FROM rookery.write_markers WHERE ctid = marker;
    RETURN rookery.require_durability(needs_standby);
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

-- One row for each log. It answers a login without reading the archive.
CREATE TABLE rookery.logs (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    -- Fencing token: only the writer that opened the log with this number may append.
    epoch bigint NOT NULL DEFAULT 0,
    -- The id of the last message that was appended.
    last_key bigint,
    last_salt bigint,
    -- The archive's visible messages. Rows below first_key have expired, and wait until their
    -- partition is dropped. The first id is null while the archive is empty.
    first_key bigint,
    first_salt bigint,
    newest_key bigint,
    newest_salt bigint,
    archived_rows bigint NOT NULL DEFAULT 0,
    -- No row of this log in the archive table, expired or not, has a lower sort key.
    oldest_stored_key bigint,
    -- The most milliseconds by which a sort key is later than its message's receive time.
    max_key_lead bigint NOT NULL DEFAULT 0,
    -- The sort key of the newest message with a foreign id.
    newest_foreign_key bigint,
    host text COLLATE "C" NOT NULL,
    localpart text COLLATE "C" NOT NULL,
    UNIQUE (host, localpart)
) WITH (fillfactor = 70);

CREATE INDEX ON rookery.logs (first_key);

CREATE TABLE rookery.archive (
    log bigint NOT NULL,
    sort_key bigint NOT NULL,
    salt bigint NOT NULL,
    dedup_session bigint NOT NULL,
    dedup_count bigint NOT NULL,
    received bigint NOT NULL,
    -- A 128-bit Bloom filter of the body's words, for full-text search; null if not computed.
    words_high bigint,
    words_low bigint,
    -- Hash of the correspondent's bare JID.
    conversation integer NOT NULL,
    -- Hash of the stanza's id attribute, by which a retraction finds the message.
    origin integer,
    correspondent text COLLATE "C" NOT NULL,
    -- The archive id that the message had on another server, which clients see instead of ours.
    foreign_id text COLLATE "C",
    payload bytea NOT NULL,
    PRIMARY KEY (log, sort_key) INCLUDE (words_high, words_low)
) PARTITION BY RANGE (sort_key);

-- With two columns instead of three, PostgreSQL fills the index's pages to 90 % instead of 50 %.
CREATE INDEX ON rookery.archive (((log << 32) # conversation), sort_key);

CREATE INDEX ON rookery.archive (log, foreign_id) WHERE foreign_id IS NOT NULL;

-- The partitions of the archive. Each covers sort keys from lower_key to just below upper_key.
CREATE TABLE rookery.archive_partitions (
    lower_key bigint PRIMARY KEY,
    upper_key bigint NOT NULL,
    name text NOT NULL
);

-- Messages that no client has confirmed yet. They are whole copies, so they outlive the archive's
-- partitions.
CREATE TABLE rookery.undelivered (
    log bigint NOT NULL,
    sort_key bigint NOT NULL,
    salt bigint NOT NULL,
    dedup_session bigint NOT NULL,
    dedup_count bigint NOT NULL,
    received bigint NOT NULL,
    was_archived boolean NOT NULL,
    correspondent text NOT NULL,
    -- The resources that the message was sent to, each followed by a zero byte.
    resources bytea NOT NULL,
    payload bytea NOT NULL,
    foreign_id text,
    PRIMARY KEY (log, sort_key)
) WITH (autovacuum_vacuum_scale_factor = 0.02);

-- The deduplication ids of the last hour's messages. The lock on a log's row keeps them unique.
CREATE TABLE rookery.deduplication_ids (
    log bigint NOT NULL,
    dedup_session bigint NOT NULL,
    dedup_count bigint NOT NULL,
    sort_key bigint NOT NULL,
    salt bigint NOT NULL
);

CREATE INDEX ON rookery.deduplication_ids (log, dedup_session, dedup_count);

-- Erased logs whose rows are still being deleted from the archive table, in batches.
CREATE TABLE rookery.erased_logs (
    log bigint PRIMARY KEY,
    next_key bigint NOT NULL,
    last_key bigint NOT NULL
);

-- The lowest sort key of a time in milliseconds since 1970.
CREATE FUNCTION rookery.key_at(milliseconds bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE RETURN least(greatest(milliseconds, 0), 1::bigint << 42) << 20;

-- Fences a log's earlier writers, unless it has a later one. Returns the log's state.
CREATE FUNCTION rookery.open_log(log_host text, log_localpart text, new_epoch bigint)
RETURNS TABLE (epoch bigint, last_key bigint, last_salt bigint, undelivered bigint)
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    state rookery.logs;
BEGIN
    LOOP
        -- FOR UPDATE also waits for the earlier writer's changes to records and the roster.
        SELECT * INTO state FROM rookery.logs
        WHERE host = log_host AND localpart = log_localpart FOR UPDATE;
        EXIT WHEN FOUND;
        INSERT INTO rookery.logs (host, localpart) VALUES (log_host, log_localpart)
        ON CONFLICT DO NOTHING;
    END LOOP;
    UPDATE rookery.logs SET epoch = new_epoch WHERE id = state.id AND epoch < new_epoch;
    RETURN QUERY SELECT greatest(state.epoch, new_epoch), state.last_key, state.last_salt, count(*)
    FROM rookery.undelivered WHERE log = state.id;
END $$;

-- Appends messages to many logs, and deletes confirmed messages from `undelivered`.
--
-- The first three arrays list the logs; the others refer to them by number, from 1. An epoch of -1
-- marks a log that only has confirmations. Within one log, sort keys rise and deduplication ids
-- differ. Returns the messages that were not stored, by number, with the reason:
--   duplicate:    `high` and `low` are the id of the stored message
--   fenced:       `high` is the log's epoch
--   out_of_order: `high` and `low` are the log's last id
-- The append of release 0.1, which waits for locked logs.
CREATE FUNCTION rookery.append(
    hosts text[], localparts text[], epochs bigint[],
    log_numbers integer[], sort_keys bigint[], salts bigint[],
    dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[],
    confirmed_log_numbers integer[], confirmed_keys bigint[], confirmed_salts bigint[]
) RETURNS TABLE (message_number bigint, reason text, high bigint, low bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    PERFORM (SELECT id FROM rookery.logs WHERE host = wanted.host AND localpart = wanted.localpart FOR NO KEY UPDATE)
    FROM unnest(hosts, localparts) AS wanted (host, localpart);
    FOR message_number, reason, high, low IN SELECT * FROM rookery.append_unless_locked(
        $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20)
    LOOP
        IF reason = 'locked' THEN
            RAISE lock_not_available USING MESSAGE = 'a message log is locked';
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- Adds messages from a backup to a log that no node uses. Sort keys rise. Repeating a call changes
-- nothing. The log's last id is raised to `end_key` and `end_salt`.
CREATE FUNCTION rookery.import_messages(
    log_host text, log_localpart text, end_key bigint, end_salt bigint, foreign_ids text[],
    sort_keys bigint[], salts bigint[],
    dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[]
) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off SET work_mem = '16MB' AS $$
DECLARE
    state rookery.logs;
BEGIN
    INSERT INTO rookery.logs AS old (host, localpart) VALUES (log_host, log_localpart)
    ON CONFLICT (host, localpart) DO UPDATE SET epoch = old.epoch
    RETURNING * INTO state;

    WITH new AS MATERIALIZED (
        SELECT * FROM unnest(
            foreign_ids, sort_keys, salts, dedup_sessions, dedup_counts, receive_times, words_highs,
            words_lows, conversations, origins, correspondents, payloads, are_archived,
            resource_lists
        ) WITH ORDINALITY AS new (
            foreign_id, sort_key, salt, dedup_session, dedup_count, received, words_high,
            words_low, conversation, origin, correspondent, payload, is_archived, resources, number
        )
        WHERE NOT is_archived OR sort_key > coalesce(state.newest_key, -1)
    ), to_archive AS (
        INSERT INTO rookery.archive
        SELECT state.id, sort_key, salt, dedup_session, dedup_count, received, words_high,
            words_low, conversation, origin, correspondent, foreign_id, payload
        FROM new WHERE is_archived
    ), to_undelivered AS (
        INSERT INTO rookery.undelivered
        SELECT state.id, sort_key, salt, dedup_session, dedup_count, received, is_archived,
            correspondent, resources, payload, foreign_id
        FROM new WHERE resources IS NOT NULL
        ON CONFLICT DO NOTHING
    ), to_deduplication_ids AS (
        INSERT INTO rookery.deduplication_ids
        SELECT state.id, dedup_session, dedup_count, sort_key, salt
        FROM new WHERE sort_key >= rookery.key_at((end_key >> 20) - 3600000)
    )
    UPDATE rookery.logs SET
        newest_foreign_key = greatest(newest_foreign_key, added.newest_foreign),
        last_key = greatest(last_key, end_key),
        last_salt = CASE WHEN last_key >= end_key THEN last_salt ELSE end_salt END,
        first_key = coalesce(first_key, sort_keys[added.first_archived]),
        first_salt = coalesce(first_salt, salts[added.first_archived]),
        newest_key = coalesce(sort_keys[added.last_archived], newest_key),
        newest_salt = coalesce(salts[added.last_archived], newest_salt),
        archived_rows = archived_rows + added.archived,
        oldest_stored_key = coalesce(oldest_stored_key, sort_keys[added.first_archived]),
        max_key_lead = greatest(max_key_lead, added.key_lead)
    FROM (
        SELECT min(number) FILTER (WHERE is_archived) AS first_archived,
            max(number) FILTER (WHERE is_archived) AS last_archived,
            count(*) FILTER (WHERE is_archived) AS archived,
            max(sort_key) FILTER (WHERE foreign_id IS NOT NULL) AS newest_foreign,
            max((sort_key >> 20) - received) AS key_lead
        FROM new
    ) AS added
    WHERE id = state.id;
    RETURN true;
END $$;

CREATE TYPE rookery.message AS (
    sort_key bigint,
    salt bigint,
    dedup_session bigint,
    dedup_count bigint,
    received bigint,
    origin integer,
    correspondent text,
    foreign_id text,
    payload bytea,
    is_archived boolean,
    -- Null unless the message is undelivered.
    resources bytea
);

-- Reads archived messages whose sort keys are from `low` to `high`. A null filter matches all.
-- Visits one partition at a time, so it plans and locks only the partitions that the page needs.
-- Reads one partition at a time while it finds messages, and ever more at once while it finds none.
CREATE FUNCTION rookery.read_archive(
    log_host text, log_localpart text, low bigint, high bigint, newest_first boolean,
    max_rows bigint, max_bytes bigint,
    received_from bigint DEFAULT NULL, received_to bigint DEFAULT NULL,
    -- A bare JID also matches its resources.
    with_conversation integer DEFAULT NULL, with_jid text DEFAULT NULL,
    -- Bits that a message's Bloom filter of words must have, if it has one.
    with_words_high bigint DEFAULT NULL, with_words_low bigint DEFAULT NULL
) RETURNS SETOF rookery.message
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
    state rookery.logs;
    direction text := CASE WHEN newest_first THEN 'DESC' ELSE 'ASC' END;
    source text := 'rookery.archive AS a WHERE';
    sort_column text := 'a.sort_key';
    scope text := 'log = $1';
    query text;
    -- How many partitions the next query reads, and the sort keys that they cover.
    width integer := 1;
    part record;
    message rookery.message;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    IF state.first_key IS NULL THEN
        RETURN;
    END IF;
    low := greatest(low, state.first_key, rookery.key_at(received_from));
    high := least(high, state.newest_key);
    IF received_to < (high >> 20) - state.max_key_lead THEN
        high := ((received_to + state.max_key_lead + 1) << 20) - 1;
    END IF;
    IF with_words_high IS NOT NULL THEN
        -- Test the Bloom filters in the index, and read only the rows that pass.
        source := format('(
            SELECT sort_key FROM rookery.archive WHERE log = $1 AND sort_key BETWEEN $2 AND $3
                AND (words_high & $8 = $8 AND words_low & $9 = $9) IS NOT FALSE
            ORDER BY sort_key %s OFFSET 0
        ) AS candidate, LATERAL (
            SELECT * FROM rookery.archive
            WHERE log = $1 AND sort_key BETWEEN $2 AND $3
                AND sort_key BETWEEN candidate.sort_key AND candidate.sort_key ORDER BY sort_key LIMIT 1
        ) AS a WHERE', direction);
        sort_column := 'candidate.sort_key';
    END IF;
    IF with_conversation IS NOT NULL THEN
        -- Adding 0 makes the planner use the index of conversations instead of the primary key.
        scope := 'log + 0 = $1 AND (log << 32) # conversation = ($1 << 32) # $6
            AND $7 IN (correspondent, split_part(correspondent, ''/'', 1))';
    END IF;
    query := format('
        SELECT a.sort_key, salt, dedup_session, dedup_count, received, origin, correspondent,
            foreign_id, payload, true,
            (SELECT resources FROM rookery.undelivered WHERE log = $1 AND sort_key = a.sort_key)
        FROM %s %s AND a.sort_key BETWEEN $2 AND $3
            AND ($4 IS NULL OR received >= $4) AND ($5 IS NULL OR received <= $5)
        ORDER BY %s %s LIMIT $10', source, scope, sort_column, direction);

    WHILE low <= high LOOP
        SELECT min(lower_key) AS first, max(upper_key) - 1 AS last INTO part FROM (
            (SELECT * FROM rookery.archive_partitions WHERE newest_first AND upper_key > low AND lower_key <= high
            ORDER BY lower_key DESC LIMIT width)
            UNION ALL
            (SELECT * FROM rookery.archive_partitions WHERE NOT newest_first AND upper_key > low AND lower_key <= high
            ORDER BY lower_key LIMIT width)
        ) AS nearest;
        EXIT WHEN part.first IS NULL;
        BEGIN
            FOR message IN EXECUTE query USING
                state.id, greatest(low, part.first), least(high, part.last),
                received_from, received_to, with_conversation, with_jid,
                with_words_high, with_words_low, max_rows + 1
            LOOP
                RETURN NEXT message;
                IF max_rows <= 0 OR max_bytes <= 0 THEN
                    RETURN;
                END IF;
                max_rows := max_rows - 1;
                max_bytes := max_bytes - octet_length(message.payload);
            END LOOP;
            IF NOT FOUND THEN
                -- Rolling back releases the locks on these partitions.
                RAISE SQLSTATE 'RK003';
            END IF;
        EXCEPTION WHEN SQLSTATE 'RK003' THEN
            width := least(2 * width, 16);
        END;
        IF newest_first THEN
            high := part.first - 1;
        ELSE
            low := part.last + 1;
        END IF;
    END LOOP;
END $$;

-- Finds an archived message by its foreign id. Searches only the partitions with imported messages.
CREATE FUNCTION rookery.find_foreign(log_host text, log_localpart text, wanted text)
RETURNS TABLE (found_key bigint, found_salt bigint)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET jit = off AS $$
DECLARE
    state rookery.logs;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    RETURN QUERY SELECT sort_key, salt FROM (
        SELECT sort_key, salt FROM rookery.archive
        WHERE log = state.id AND foreign_id BETWEEN wanted AND wanted
            AND sort_key BETWEEN state.first_key AND state.newest_foreign_key
        ORDER BY foreign_id OFFSET 0
    ) AS matches ORDER BY sort_key DESC LIMIT 1;
END $$;

-- Reads undelivered messages from the sort key `low`, oldest first.
CREATE FUNCTION rookery.read_undelivered(
    log_host text, log_localpart text, low bigint, max_rows bigint, max_bytes bigint
) RETURNS SETOF rookery.message
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
    state rookery.logs;
    message rookery.message;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    FOR message IN
        SELECT sort_key, salt, dedup_session, dedup_count, received, NULL::integer, correspondent,
            CASE WHEN was_archived AND sort_key >= state.first_key THEN foreign_id END,
            payload, (was_archived AND sort_key >= state.first_key) IS TRUE, resources
        FROM rookery.undelivered WHERE log = state.id AND sort_key >= low
        ORDER BY sort_key
    LOOP
        RETURN NEXT message;
        EXIT WHEN max_rows <= 0 OR max_bytes <= 0;
        max_rows := max_rows - 1;
        max_bytes := max_bytes - octet_length(message.payload);
    END LOOP;
END $$;

-- Creates the partitions for these sort keys, each `days` long unless a neighbour is in the way.
-- Runs with its owner's rights, so that the server's role need not own the tables.
CREATE FUNCTION rookery.add_partitions(sort_keys bigint[], days integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    width bigint := rookery.key_at(days * 86400000::bigint);
    key bigint;
    part rookery.archive_partitions;
BEGIN
    PERFORM rookery.require_writer();
    -- Partitions begin at midnight, so one key of each day is enough.
    FOR key IN SELECT min(wanted) FROM unnest(sort_keys) AS wanted GROUP BY wanted / rookery.key_at(86400000) LOOP
        CONTINUE WHEN EXISTS (
            SELECT FROM rookery.archive_partitions
            WHERE lower_key <= key AND key < upper_key AND rookery.partition_named(name) IS NOT NULL);
        LOCK TABLE rookery.archive_partitions IN SHARE ROW EXCLUSIVE MODE;
        DELETE FROM rookery.archive_partitions
        WHERE lower_key <= key AND key < upper_key AND rookery.partition_named(name) IS NULL;
        CONTINUE WHEN EXISTS (SELECT FROM rookery.archive_partitions WHERE lower_key <= key AND key < upper_key);
        SELECT greatest(key - key % width, max(upper_key) FILTER (WHERE upper_key <= key)),
            least(key - key % width + width, min(lower_key) FILTER (WHERE lower_key > key))
        INTO part.lower_key, part.upper_key FROM rookery.archive_partitions;
        part.name := to_char(to_timestamp((part.lower_key >> 20) / 1000) AT TIME ZONE 'UTC', '"archive"_YYYY_MM_DD');
        -- A detached table keeps its name.
        WHILE to_regclass(format('rookery.%I', part.name)) IS NOT NULL LOOP
            part.name := part.name || '_';
        END LOOP;
        -- Attaching a table does not block reads and appends, unlike CREATE TABLE … PARTITION OF.
        EXECUTE format('CREATE TABLE rookery.%I (LIKE rookery.archive INCLUDING CONSTRAINTS) WITH (
            autovacuum_vacuum_insert_scale_factor = 0.02, vacuum_truncate = off, toast.vacuum_truncate = off)',
            part.name);
        PERFORM rookery.grant_to_readers(part.name);
        EXECUTE format('ALTER TABLE rookery.archive ATTACH PARTITION rookery.%I
            FOR VALUES FROM (%s) TO (%s)', part.name, part.lower_key, part.upper_key);
        INSERT INTO rookery.archive_partitions VALUES (part.*);
    END LOOP;
    RETURN true;
END $$;

-- Drops the oldest partition if it lies in the past and has no visible message. Returns its name.
-- Reads and appends wait behind the lock that this needs, so it gives up quickly.
-- The drop of release 0.1.
CREATE FUNCTION rookery.drop_expired_partition() RETURNS text LANGUAGE sql AS $$
    SELECT partition_name FROM rookery.drop_partition() WHERE blocker IS NULL
$$;

-- Deletes up to `max_rows` of a log's archive rows with sort keys from `low` to `high`, oldest
-- first. Returns the sort key at which to continue, which is above `high` if no row is left.
CREATE FUNCTION rookery.delete_archived(log_id bigint, low bigint, high bigint, max_rows bigint)
RETURNS bigint
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET enable_indexscan = on SET jit = off AS $$
DECLARE
    part record;
    places tid[];
    last_deleted bigint;
BEGIN
    FOR part IN
        SELECT greatest(low, lower_key) AS first, least(high, upper_key - 1) AS last
        FROM rookery.archive_partitions WHERE upper_key > low AND lower_key <= high AND low <= high
        ORDER BY lower_key
    LOOP
        SELECT array_agg(ctid), max(sort_key) INTO places, last_deleted FROM (
            SELECT ctid, sort_key FROM rookery.archive
            WHERE log = log_id AND sort_key BETWEEN part.first AND part.last
            ORDER BY sort_key LIMIT max_rows FOR UPDATE
        ) AS batch;
        CONTINUE WHEN places IS NULL;
        PERFORM set_config('enable_indexscan', 'off', true);
        DELETE FROM rookery.archive
        WHERE ctid = ANY (places) AND log = log_id AND sort_key BETWEEN part.first AND last_deleted;
        PERFORM set_config('enable_indexscan', 'on', true);
        max_rows := max_rows - cardinality(places);
        IF max_rows <= 0 THEN
            RETURN last_deleted + 1;
        END IF;
    END LOOP;
    RETURN high + 1;
END $$;

-- Runs one step of retention on a log. Messages with sort keys below `archive_cutoff`, and the
-- oldest beyond `max_archived`, leave the archive. Undelivered ones below `delivery_cutoff` are
-- deleted, and count as lost unless they are archived. Writes nothing if nothing has expired.
CREATE FUNCTION rookery.trim_log(
    needs_standby boolean, log_host text, log_localpart text,
    archive_cutoff bigint, max_archived bigint, delivery_cutoff bigint, max_rows bigint,
    OUT removed bigint, OUT lost bigint, OUT has_more boolean
) LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
    state rookery.logs;
    purge_below bigint := rookery.purge_limit(archive_cutoff);
    oldest record;
    surplus bigint;
    last_removed bigint;
    due bigint;
    first_undelivered bigint;
BEGIN
    removed := 0;
    lost := 0;
    has_more := false;
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    IF (state.first_key < archive_cutoff OR state.archived_rows > max_archived
        OR state.oldest_stored_key < purge_below
        OR (SELECT value FROM rookery.retention_marks WHERE log = state.id AND measure = 4) < delivery_cutoff
        OR EXISTS (SELECT FROM rookery.undelivered WHERE log = state.id AND sort_key < delivery_cutoff)
    ) IS NOT TRUE THEN
        RETURN;
    END IF;
    PERFORM rookery.begin_write(needs_standby);
    SELECT * INTO state FROM rookery.logs WHERE id = state.id FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;

    SELECT sort_key, salt INTO oldest FROM rookery.read_archive(log_host, log_localpart, 0, NULL, false, 0, 0);
    IF oldest.sort_key IS DISTINCT FROM state.first_key THEN
        -- An administrator has dropped a partition, or deleted rows.
        state.first_key := oldest.sort_key;
        state.first_salt := oldest.salt;
        EXECUTE 'SELECT count(*) FROM (
            SELECT FROM rookery.archive WHERE log = $1 AND sort_key BETWEEN $2 AND $3 ORDER BY sort_key OFFSET 0) AS _'
        INTO state.archived_rows USING state.id, state.first_key, state.newest_key;
    END IF;

    surplus := state.archived_rows - max_archived;
    EXECUTE '
        SELECT count(*), max(sort_key) FILTER (WHERE number <= $4) FROM (
            SELECT sort_key, row_number() OVER (ORDER BY sort_key) AS number FROM rookery.archive
            WHERE log = $1 AND sort_key BETWEEN $2 AND $3 ORDER BY sort_key LIMIT least($4 + 1, $7)
        ) AS oldest WHERE sort_key < $5 OR number <= $6'
    INTO due, last_removed
    USING state.id, state.first_key, CASE WHEN surplus > 0 THEN state.newest_key ELSE archive_cutoff END,
        max_rows, archive_cutoff, surplus, CASE WHEN state.first_key >= archive_cutoff THEN greatest(surplus, 0) END;
    removed := least(due, max_rows);
    has_more := due > max_rows;
    IF removed > 0 THEN
        SELECT sort_key, salt INTO state.first_key, state.first_salt FROM rookery.read_archive(
            log_host, log_localpart, last_removed + 1, state.newest_key, false, 0, 0);
        -- Messages over the limit on rows may be recent, so their partition is not dropped soon.
        PERFORM rookery.delete_archived(
            state.id, greatest(archive_cutoff, state.oldest_stored_key), last_removed, max_rows);
    END IF;

    IF state.oldest_stored_key < purge_below THEN
        purge_below := least(purge_below, state.first_key);
        state.oldest_stored_key := rookery.delete_archived(
            state.id, state.oldest_stored_key, purge_below - 1, max_rows);
        has_more := has_more OR state.oldest_stored_key < purge_below;
    END IF;
    UPDATE rookery.logs SET first_key = state.first_key, first_salt = state.first_salt,
        archived_rows = CASE WHEN state.first_key IS NULL THEN 0 ELSE state.archived_rows - removed END,
        oldest_stored_key = CASE WHEN state.oldest_stored_key <= newest_key THEN state.oldest_stored_key END
    WHERE id = state.id;

    WITH expired AS (
        DELETE FROM rookery.undelivered WHERE log = state.id AND sort_key <= (
            SELECT max(sort_key) FROM (
                SELECT sort_key FROM rookery.undelivered
                WHERE log = state.id AND sort_key < delivery_cutoff ORDER BY sort_key LIMIT max_rows) AS batch)
        RETURNING (was_archived AND sort_key >= state.first_key) IS TRUE AS is_archived
    )
    SELECT count(*) FILTER (WHERE NOT is_archived) INTO lost FROM expired;
    SELECT sort_key INTO first_undelivered FROM rookery.undelivered WHERE log = state.id ORDER BY sort_key LIMIT 1;
    IF FOUND THEN
        has_more := has_more OR first_undelivered < delivery_cutoff;
        UPDATE rookery.retention_marks SET value = first_undelivered
        WHERE log = state.id AND measure = 4 AND value <> first_undelivered;
    ELSE
        DELETE FROM rookery.retention_marks WHERE log = state.id AND measure = 4;
    END IF;
    IF NOT has_more THEN
        -- A pass removes only a few days of a log's messages, and must not meet the log again at its new first_key.
        UPDATE rookery.retention_marks SET pass = (SELECT pass FROM rookery.retention) WHERE log = state.id;
    END IF;
END $$;

-- Removes a log at once. Returns its id if it has archive rows for purge_erased_log to delete.
CREATE FUNCTION rookery.erase_log(log_host text, log_localpart text) RETURNS bigint
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    state rookery.logs;
BEGIN
    DELETE FROM rookery.logs WHERE host = log_host AND localpart = log_localpart
    RETURNING * INTO state;
    DELETE FROM rookery.undelivered WHERE log = state.id;
    DELETE FROM rookery.deduplication_ids WHERE log = state.id;
    IF state.oldest_stored_key IS NULL THEN
        RETURN NULL;
    END IF;
    INSERT INTO rookery.erased_logs VALUES (state.id, state.oldest_stored_key, state.newest_key);
    RETURN state.id;
END $$;

-- Deletes up to `max_rows` archive rows of an erased log, or of any if `log_id` is null. Returns
-- false if there was nothing left to do.
CREATE FUNCTION rookery.purge_erased_log(log_id bigint, max_rows bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    erased rookery.erased_logs;
BEGIN
    SELECT * INTO erased FROM rookery.erased_logs
    WHERE log BETWEEN coalesce(log_id, 0) AND coalesce(log_id, 1::bigint << 62) LIMIT 1 FOR UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    erased.next_key := rookery.delete_archived(
        erased.log, erased.next_key, erased.last_key, max_rows);
    IF erased.next_key > erased.last_key THEN
        DELETE FROM rookery.erased_logs WHERE log = erased.log;
        RETURN log_id IS NULL;
    END IF;
    UPDATE rookery.erased_logs SET next_key = erased.next_key WHERE log = erased.log;
    RETURN true;
END $$;

-- Deletes expired deduplication ids from `pages` pages of their table, which therefore needs no
-- index by time. Returns whether the table has further pages.
CREATE FUNCTION rookery.expire_deduplication_ids(first_page bigint, pages bigint) RETURNS boolean
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET jit = off AS $$
DECLARE
    low tid := format('(%s,0)', first_page);
    high tid := format('(%s,0)', first_page + pages);
    -- An hour, and ten minutes for clocks that differ.
    cutoff bigint :=
        rookery.key_at(extract(epoch FROM now() - interval '70 minutes')::bigint * 1000);
BEGIN
    DELETE FROM rookery.deduplication_ids WHERE ctid >= low AND ctid < high AND sort_key < cutoff;
    RETURN (first_page + pages) * current_setting('block_size')::bigint
        < pg_relation_size('rookery.deduplication_ids');
END $$;

CREATE TABLE rookery.entities (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    roster_version bigint NOT NULL DEFAULT 0,
    -- The oldest roster version from which the changes are known.
    roster_floor bigint NOT NULL DEFAULT 0,
    -- Total size of the names and values of the entity's records, for its quota.
    record_bytes bigint NOT NULL DEFAULT 0,
    host text COLLATE "C" NOT NULL,
    -- Empty for a domain.
    localpart text COLLATE "C" NOT NULL,
    -- The kind of entity and, for an account, its SCRAM keys. Never a password.
    credentials bytea NOT NULL,
    UNIQUE (host, localpart)
) WITH (fillfactor = 90);

-- A contact, or the roster version at which the contact was removed.
CREATE TABLE rookery.roster_items (
    entity bigint REFERENCES rookery.entities ON DELETE CASCADE,
    removed bigint,
    contact text COLLATE "C",
    item bytea,
    PRIMARY KEY (entity, contact),
    CHECK ((item IS NULL) <> (removed IS NULL))
);

-- What features store for an entity, such as a vCard, a block list or a pubsub item.
CREATE TABLE rookery.records (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    entity bigint NOT NULL REFERENCES rookery.entities ON DELETE CASCADE,
    kind text COLLATE "C" NOT NULL,
    name bytea NOT NULL,
    value bytea NOT NULL
);

-- A name can be longer than an index entry may be.
CREATE UNIQUE INDEX ON rookery.records (entity, kind, sha256(name));

-- The terms by which records are found across the entities of a host.
CREATE TABLE rookery.search_terms (
    record bigint NOT NULL REFERENCES rookery.records ON DELETE CASCADE,
    host text COLLATE "C" NOT NULL,
    kind text COLLATE "C" NOT NULL,
    field text COLLATE "C" NOT NULL,
    term bytea NOT NULL
);

CREATE INDEX ON rookery.search_terms (record);

CREATE INDEX ON rookery.search_terms (host, kind, field, substr(term, 1, 256));

-- Whether a later writer than `writer_epoch` has opened the entity's log; 0 is never fenced.
-- Otherwise no writer can open it until this transaction ends.
CREATE FUNCTION rookery.is_fenced(log_host text, log_localpart text, writer_epoch bigint)
RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    IF writer_epoch = 0 THEN
        RETURN false;
    END IF;
    -- This lock conflicts with open_log, but not with appends.
    PERFORM FROM rookery.logs WHERE host = log_host AND localpart = log_localpart FOR KEY SHARE;
    RETURN EXISTS (
        SELECT FROM rookery.logs
        WHERE host = log_host AND localpart = log_localpart AND epoch > writer_epoch);
END $$;

-- Changes a roster, in order. A change with an item stores it; one with a version marks the contact
-- as removed; one with neither deletes the item. Returns done, missing or fenced.
CREATE FUNCTION rookery.update_roster(
    entity_host text, entity_localpart text, writer_epoch bigint,
    new_version bigint, new_floor bigint, contacts text[], items bytea[], removals bigint[]
) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    owner rookery.entities;
    change record;
BEGIN
    SELECT * INTO owner FROM rookery.entities
    WHERE host = entity_host AND localpart = entity_localpart FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 'missing';
    ELSIF rookery.is_fenced(entity_host, entity_localpart, writer_epoch) THEN
        RETURN 'fenced';
    END IF;
    FOR change IN SELECT * FROM unnest(contacts, items, removals) AS _ (contact, item, removed) LOOP
        IF change.item IS NULL AND change.removed IS NULL THEN
            DELETE FROM rookery.roster_items
            WHERE entity = owner.id AND contact = change.contact AND item IS NOT NULL;
        ELSE
            INSERT INTO rookery.roster_items
            VALUES (owner.id, change.removed, change.contact, change.item)
            ON CONFLICT (entity, contact) DO UPDATE SET removed = change.removed, item = change.item;
        END IF;
    END LOOP;
    IF new_floor <> owner.roster_floor OR new_floor > ANY (removals) THEN
        DELETE FROM rookery.roster_items WHERE entity = owner.id AND removed < new_floor;
    END IF;
    UPDATE rookery.entities SET roster_version = new_version, roster_floor = new_floor
    WHERE id = owner.id;
    RETURN 'done';
END $$;

-- Changes records, in order and atomically. A change without a name removes all records of its
-- kind; one without a value removes one record. Search terms refer to their change by number, from
-- 1. Returns done, missing, fenced or over_quota.
CREATE FUNCTION rookery.update_records(
    is_retry boolean, entity_host text, entity_localpart text, writer_epoch bigint, quota bigint,
    kinds text[], names bytea[], new_values bytea[],
    term_changes integer[], term_fields text[], terms bytea[]
) RETURNS text LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    owner rookery.entities;
    change record;
    growth bigint := 0;
    freed bigint;
    record_id bigint;
    record_ids bigint[];
BEGIN
    SELECT * INTO owner FROM rookery.entities
    WHERE host = entity_host AND localpart = entity_localpart FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 'missing';
    ELSIF rookery.is_fenced(entity_host, entity_localpart, writer_epoch) THEN
        RETURN 'fenced';
    END IF;
    FOR change IN
        SELECT * FROM unnest(kinds, names, new_values) WITH ORDINALITY AS _ (kind, name, value, number)
    LOOP
        IF change.name IS NULL THEN
            WITH old AS (
                DELETE FROM rookery.records WHERE entity = owner.id AND kind = change.kind
                RETURNING octet_length(name) + octet_length(value) AS size
            ) SELECT sum(size) INTO freed FROM old;
        ELSE
            DELETE FROM rookery.records
            WHERE entity = owner.id AND kind = change.kind AND sha256(name) = sha256(change.name)
            RETURNING octet_length(name) + octet_length(value) INTO freed;
        END IF;
        growth := growth - coalesce(freed, 0);
        CONTINUE WHEN change.value IS NULL;
        INSERT INTO rookery.records (entity, kind, name, value)
        VALUES (owner.id, change.kind, change.name, change.value) RETURNING id INTO record_id;
        record_ids[change.number] := record_id;
        growth := growth + octet_length(change.name) + octet_length(change.value);
    END LOOP;
    -- An update that shrinks the records is allowed over the quota. Its retry changes nothing.
    IF owner.record_bytes + growth > quota AND (growth > 0 OR growth = 0 AND NOT is_retry) THEN
        RAISE SQLSTATE 'RK001';
    END IF;
    INSERT INTO rookery.search_terms
    SELECT DISTINCT record_ids[number], entity_host, kinds[number], field, term
    FROM unnest(term_changes, term_fields, terms) AS _ (number, field, term)
    -- A later change may have removed the record again.
    WHERE (SELECT true FROM rookery.records WHERE id = record_ids[number]);
    UPDATE rookery.entities SET record_bytes = record_bytes + growth
    WHERE id = owner.id AND growth <> 0;
    RETURN 'done';
EXCEPTION WHEN SQLSTATE 'RK001' THEN
    RETURN 'over_quota';
END $$;

-- Creates an entity. Returns false if its address is in use. A retry that finds the same
-- credentials has found its own first attempt.
CREATE FUNCTION rookery.create_entity(
    is_retry boolean, entity_host text, entity_localpart text, new_credentials bytea
) RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
BEGIN
    INSERT INTO rookery.entities (host, localpart, credentials)
    VALUES (entity_host, entity_localpart, new_credentials) ON CONFLICT DO NOTHING;
    RETURN FOUND OR is_retry AND EXISTS (
        SELECT FROM rookery.entities
        WHERE host = entity_host AND localpart = entity_localpart AND credentials = new_credentials);
END $$;

-- Creates an entity from a backup, with its roster and records. Returns false if it exists.
CREATE FUNCTION rookery.import_entity(
    is_retry boolean, entity_host text, entity_localpart text, new_credentials bytea,
    new_version bigint, new_floor bigint, contacts text[], items bytea[], removals bigint[],
    kinds text[], names bytea[], new_values bytea[],
    term_changes integer[], term_fields text[], terms bytea[]
) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT rookery.create_entity(false, entity_host, entity_localpart, new_credentials) THEN
        RETURN rookery.create_entity(is_retry, entity_host, entity_localpart, new_credentials);
    END IF;
    PERFORM rookery.update_roster(
        entity_host, entity_localpart, 0, new_version, new_floor, contacts, items, removals);
    PERFORM rookery.update_records(
        false, entity_host, entity_localpart, 0, 1::bigint << 62,
        kinds, names, new_values, term_changes, term_fields, terms);
    RETURN true;
END $$;

-- Reads an entity with its roster and its records of the given kinds, or of all if that is null.
-- Each array is null instead of empty.
CREATE FUNCTION rookery.read_entity(entity_host text, entity_localpart text, wanted_kinds text[])
RETURNS TABLE (
    entity_id bigint, entity_credentials bytea, version bigint, floor bigint,
    contacts text[], items bytea[], removals bigint[],
    record_ids bigint[], kinds text[], names bytea[], record_values bytea[]
) LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    SELECT id, credentials, roster_version, roster_floor
    INTO entity_id, entity_credentials, version, floor
    FROM rookery.entities WHERE host = entity_host AND localpart = entity_localpart;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT array_agg(contact), array_agg(item), array_agg(removed) INTO contacts, items, removals
    FROM rookery.roster_items WHERE entity = entity_id;
    IF wanted_kinds IS NULL THEN
        SELECT array_agg(id), array_agg(kind), array_agg(name), array_agg(value)
        INTO record_ids, kinds, names, record_values FROM rookery.records WHERE entity = entity_id;
    ELSE
        SELECT array_agg(id), array_agg(kind), array_agg(name), array_agg(value)
        INTO record_ids, kinds, names, record_values
        FROM (SELECT DISTINCT unnest(wanted_kinds)) AS _ (wanted),
            LATERAL (SELECT * FROM rookery.records WHERE entity = entity_id AND kind = wanted OFFSET 0) AS stored;
    END IF;
    RETURN NEXT;
END $$;

-- The migrations after which older nodes still work. They refuse a version in schema_versions that they do not know.
CREATE TABLE rookery.schema_revisions (
    version integer PRIMARY KEY,
    applied timestamptz NOT NULL DEFAULT now()
);

-- Locks tables for a migration. Running nodes queue behind a waiting lock, so each attempt is short.
CREATE FUNCTION rookery.lock_briefly(tables text, lock_statements text) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '5s' AS $$
BEGIN
    -- This blocks no node, and waits long enough to make autovacuum give way.
    EXECUTE format('LOCK %s IN SHARE UPDATE EXCLUSIVE MODE', tables);
    PERFORM set_config('lock_timeout', '200ms', true);
    FOR attempt IN 1..10 LOOP
        BEGIN
            EXECUTE lock_statements;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            PERFORM pg_sleep(1);
        END;
    END LOOP;
    RAISE lock_not_available USING MESSAGE = 'a long transaction, such as pg_dump, is using the tables';
END $$;

-- Gives each role the rights on new tables that it has on rookery.logs, so that running nodes keep working.
CREATE FUNCTION rookery.copy_grants(tables text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    granted record;
BEGIN
    FOR granted IN
        SELECT privilege_type, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS grantee
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = 'rookery.logs'::regclass AND pg_get_userbyid(grantee) <> current_user
    LOOP
        EXECUTE format('GRANT %s ON %s TO %s', granted.privilege_type, tables, granted.grantee);
        IF granted.privilege_type = 'INSERT' THEN
            EXECUTE format('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA rookery TO %s', granted.grantee);
        END IF;
    END LOOP;
END $$;

-- A table that is published for logical replication refuses changes unless it has a replica identity. A key would
-- have to be built under the lock.
ALTER TABLE rookery.write_markers REPLICA IDENTITY FULL;

ALTER TABLE rookery.maintenance REPLICA IDENTITY FULL;

ALTER TABLE rookery.deduplication_ids REPLICA IDENTITY FULL;

ALTER TABLE rookery.search_terms REPLICA IDENTITY FULL;

-- The WAL receivers that synchronous_standby_names lets confirm a commit. `*` also matches logical subscribers and WAL
-- archivers, which cannot be promoted. An archiver replays nothing. A role without pg_monitor sees no positions, and
-- can tell an archiver only by its name.
CREATE FUNCTION rookery.commit_confirmers()
RETURNS TABLE (name text, is_standby boolean, flushed pg_lsn) LANGUAGE sql STABLE AS $$
    SELECT application_name,
        datid IS NULL AND (flush_lsn IS NULL OR replay_lsn IS NOT NULL) AND application_name !~*
            '^(pg_(receive|basebackup|probackup)|barman_(receive|streaming)|wal-?g$|pghoard|pgmoneta)',
        flush_lsn
    FROM pg_stat_get_wal_senders() AS sender, pg_stat_get_activity(sender.pid)
    WHERE coalesce(sync_priority > 0, EXISTS (
        SELECT FROM regexp_matches(
            current_setting('synchronous_standby_names'), '"((?:[^"]|"")*)"|([^[:space:],()"]+)', 'g') AS token
        WHERE lower(coalesce(replace(token[1], '""', '"'), token[2])) IN ('*', lower(application_name))))
        -- A standby is made with pg_basebackup, which must not stop writes. It reports a position only rarely.
        AND (application_name <> 'pg_basebackup' OR flush_lsn IS NOT NULL)
$$;

-- Why a commit cannot be trusted to reach a standby, and what to do; null if it can.
CREATE FUNCTION rookery.standby_fault() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    seen record;
BEGIN
    SELECT bool_or(is_standby) AS has_standby, bool_or(flushed IS NOT NULL) AS has_positions,
        min(name) FILTER (WHERE NOT is_standby) AS other
    INTO seen FROM rookery.commit_confirmers();
    IF seen.other IS NOT NULL AND NOT (seen.has_standby AND seen.has_positions) THEN
        RETURN format('synchronous_standby_names lets "%s" confirm commits, which is not a standby, so writes are '
            'refused; list the standbys by name in that setting, and check that one is connected', seen.other);
    ELSIF seen.has_standby IS NULL OR current_setting('synchronous_standby_names') = '' THEN
        RETURN 'no synchronous standby is connected, so writes are refused; start the standby, and check that '
            'synchronous_standby_names names it';
    END IF;
    RETURN NULL;
END $$;

-- Runs after a commit, and returns whether the synchronous standbys have it. PostgreSQL also reports success when a
-- receiver that is no standby has confirmed the commit, and when it has not waited at all: it starts to wait only once
-- its checkpointer has loaded synchronous_standby_names, and stops when that setting is cleared.
CREATE FUNCTION rookery.await_standby() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    -- PostgreSQL does not tell the commit's own position, so this waits for the commits just after it too.
    committed pg_lsn := pg_current_wal_flush_lsn();
    names text := current_setting('synchronous_standby_names');
    required integer := coalesce(substring(names, '^[^0-9"]*([0-9]+)[[:space:]]*[(]'), '1');
    connected integer;
    confirmed integer;
BEGIN
    IF NOT pg_has_role('pg_read_all_stats', 'USAGE') THEN
        -- This role sees no positions. The node has warned that it trusts the setting.
        RETURN rookery.has_only_standbys();
    END IF;
    -- About 20 seconds. The caller then repeats the write.
    FOR attempt IN 0..559 LOOP
        SELECT count(*), count(*) FILTER (WHERE flush_lsn >= committed) INTO connected, confirmed
        FROM pg_stat_get_wal_senders() WHERE sync_state IN ('sync', 'quorum');
        EXIT WHEN connected < required;
        IF confirmed >= required THEN
            -- Two tests, because the first needs no query.
            IF rookery.has_only_standbys() THEN
                RETURN true;
            ELSIF EXISTS (SELECT FROM rookery.commit_confirmers() WHERE is_standby AND flushed >= committed) THEN
                RETURN true;
            END IF;
        END IF;
        PERFORM pg_sleep((attempt / 8 + 1) / 1000.0), pg_stat_clear_snapshot();
    END LOOP;
    RETURN false;
END $$;

-- Makes the current transaction's commit wait for the disk and, if `needs_standby`, for a synchronous standby. Fails if
-- no standby can confirm the commit.
CREATE FUNCTION rookery.require_durability(needs_standby boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    commit_mode text := current_setting('synchronous_commit');
    -- PostgreSQL reports a cancelled wait for the standby only with a warning.
    unused text := set_config('client_min_messages', 'warning', true);
BEGIN
    IF NOT needs_standby THEN
        IF commit_mode = 'off' THEN
            unused := set_config('synchronous_commit', 'local', true);
        END IF;
    ELSIF NOT rookery.has_only_standbys() AND rookery.standby_fault() IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no synchronous standby';
    ELSIF commit_mode NOT IN ('on', 'remote_apply') THEN
        unused := set_config('synchronous_commit', 'on', true);
    END IF;
    RETURN true;
END $$;

-- The last write of each writer. A process has one writer for each write that it runs at the same time. Each write
-- replaces the row instead of updating it, so that a lookup stays cheap while an old snapshot keeps dead rows.
CREATE TABLE rookery.receipts (
    writer bigint,
    number bigint,
    written timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (writer, number)
);

-- Fails unless the database has these acknowledged writes, given as pairs of writer and number.
CREATE FUNCTION rookery.require_receipts(receipts bigint[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    FOR pair IN 1..cardinality(receipts) BY 2 LOOP
        CONTINUE WHEN EXISTS (
            SELECT FROM rookery.receipts AS stored WHERE writer = receipts[pair] AND number >= receipts[pair + 1]);
        IF pg_is_in_recovery() THEN
            RAISE read_only_sql_transaction USING MESSAGE = 'the server is a standby';
        END IF;
        RAISE SQLSTATE 'RK002' USING MESSAGE = 'the database has lost an acknowledged write';
    END LOOP;
    RETURN true;
END $$;

-- Begins a write. The ticket holds: the durability (0 restart, 1 failover, 2 service); the writer; the number of its
-- last acknowledged write; the number of this write; and then the argument for require_receipts.
CREATE FUNCTION rookery.begin_write(ticket bigint[]) RETURNS boolean
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    commit_mode text := current_setting('synchronous_commit');
    -- PostgreSQL reports a cancelled wait for the standby only with a warning.
    unused text := set_config('client_min_messages', 'warning', true);
BEGIN
    -- These last until the commit, so they also govern the plans of triggers and foreign keys. A write that meets a
    -- locked row gives its connection to others, and is retried.
    unused := set_config('enable_seqscan', 'off', true) || set_config('enable_bitmapscan', 'off', true)
        || set_config('jit', 'off', true) || set_config('lock_timeout', '500ms', true);
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        -- Behind a pooler, this is the only way to reach each server connection.
        unused := set_config('default_transaction_isolation', 'read committed', false);
    END IF;
    -- A transaction that writes nothing waits for no standby. But a retry that finds its work done must wait, because
    -- the standby may not have the first attempt. The receipt makes every transaction write.
    UPDATE rookery.receipts SET number = ticket[4], written = DEFAULT WHERE writer = ticket[2] AND number >= ticket[3];
    IF NOT FOUND THEN
        unused := rookery.require_receipts(ticket[5:]);
        INSERT INTO rookery.receipts VALUES (ticket[2], ticket[4]);
    ELSIF ticket[5:] <> ticket[2:3] THEN
        -- The update has proved only the writer's own receipt.
        unused := rookery.require_receipts(ticket[5:]);
    END IF;
    IF ticket[1] = 1 AND NOT rookery.has_only_standbys() AND rookery.standby_fault() IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no synchronous standby';
    END IF;
    -- A service may confirm commits in the way of a standby, as Neon does.
    IF commit_mode = 'off' OR ticket[1] > 0 AND commit_mode NOT IN ('on', 'remote_apply') THEN
        unused := set_config('synchronous_commit', CASE ticket[1] WHEN 0 THEN 'local' ELSE 'on' END, true);
    END IF;
    RETURN true;
END $$;

-- Why this role cannot write, and what to do; null if it can.
CREATE FUNCTION rookery.write_fault(needs_standby boolean) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN coalesce((
        SELECT format('the role lacks the right %s on rookery.%s; grant it', wanted, name)
        FROM unnest('{archive, undelivered, deduplication_ids, logs, retention_marks, receipts, entities,
                roster_items, records, search_terms}'::text[]) AS name,
            unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) AS wanted
        WHERE NOT has_table_privilege('rookery.' || name, wanted) LIMIT 1
    ), CASE WHEN needs_standby THEN rookery.standby_fault() END);
END $$;

-- Like rookery.append, but leaves out each log of which another transaction has locked a row. For such a log it returns
-- the reason `locked`, with the log's number in place of a message's.
CREATE FUNCTION rookery.append_unless_locked(
    hosts text[], localparts text[], epochs bigint[],
    log_numbers integer[], sort_keys bigint[], salts bigint[],
    dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[],
    confirmed_log_numbers integer[], confirmed_keys bigint[], confirmed_salts bigint[]
) RETURNS TABLE (message_number bigint, reason text, high bigint, low bigint)
LANGUAGE plpgsql
-- One plan serves all batches. A lock on a whole table stalls every log, so it is waited for.
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off SET enable_memoize = off SET jit = off SET work_mem = '16MB'
SET lock_timeout = 0 AS $$
DECLARE
    -- By the log's number. Null for a log that is missing or locked.
    ids bigint[];
    places tid[];
    stored_epochs bigint[];
    last_keys bigint[];
    last_salts bigint[];
    locked_numbers integer[];
    new_numbers integer[];
    confirmed_places tid[];
    -- The log number of each message that is stored, and null for the others.
    accepted integer[] := log_numbers;
BEGIN
    LOOP
        -- A lateral join keeps the order of its left side.
        SELECT array_agg(id), array_agg(own.ctid), array_agg(epoch), array_agg(last_key), array_agg(last_salt)
        INTO ids, places, stored_epochs, last_keys, last_salts
        FROM (SELECT unnest(hosts) AS host, unnest(localparts) AS localpart) AS wanted
        LEFT JOIN LATERAL (
            SELECT id, ctid, epoch, last_key, last_salt FROM rookery.logs
            WHERE host = wanted.host AND localpart = wanted.localpart FOR NO KEY UPDATE SKIP LOCKED
        ) AS own ON true;
        locked_numbers := '{}';
        EXIT WHEN array_position(ids, NULL) IS NULL;
        locked_numbers := ARRAY(
            SELECT n FROM unnest(array_positions(ids, NULL)) AS n
            WHERE (SELECT true FROM rookery.logs WHERE host = hosts[n] AND localpart = localparts[n]));
        new_numbers := ARRAY(
            SELECT n FROM unnest(array_positions(ids, NULL)) AS n WHERE epochs[n] = 0 AND n <> ALL (locked_numbers));
        EXIT WHEN cardinality(new_numbers) = 0;
        INSERT INTO rookery.logs (host, localpart) SELECT hosts[n], localparts[n] FROM unnest(new_numbers) AS n
        ON CONFLICT DO NOTHING;
    END LOOP;

    IF cardinality(confirmed_keys) > 0 THEN
        -- The row lock keeps a concurrent replacement from moving the row before it is deleted.
        confirmed_places := ARRAY(
            SELECT (
                SELECT ctid FROM rookery.undelivered
                WHERE log = ids[confirmed_log_numbers[n]] AND sort_key = confirmed_keys[n] AND salt = confirmed_salts[n]
                FOR UPDATE SKIP LOCKED)
            FROM (SELECT generate_subscripts(confirmed_keys, 1) AS n) AS _);
        DELETE FROM rookery.undelivered WHERE ctid = ANY (confirmed_places);
        IF array_position(confirmed_places, NULL) IS NOT NULL THEN
            locked_numbers := locked_numbers || ARRAY(
                SELECT DISTINCT confirmed_log_numbers[n] FROM unnest(array_positions(confirmed_places, NULL)) AS n
                WHERE confirmed_salts[n] = (
                    SELECT salt FROM rookery.undelivered
                    WHERE log = ids[confirmed_log_numbers[n]] AND sort_key = confirmed_keys[n]));
        END IF;
    END IF;
    FOREACH message_number IN ARRAY locked_numbers LOOP
        accepted := array_replace(accepted, message_number::integer, NULL);
        RETURN QUERY SELECT message_number, 'locked', 0::bigint, 0::bigint;
    END LOOP;
    IF cardinality(sort_keys) = 0 THEN
        RETURN;
    END IF;

    FOR message_number, high, low IN
        SELECT n, earlier.* FROM (SELECT generate_subscripts(sort_keys, 1) AS n, unnest(log_numbers) AS log_number) AS _
        LEFT JOIN LATERAL (
            SELECT sort_key, salt FROM rookery.deduplication_ids
            WHERE log = ids[log_number] AND dedup_session = dedup_sessions[n] AND dedup_count = dedup_counts[n]
                AND sort_key >= rookery.key_at(greatest(receive_times[n], last_keys[log_number] >> 20) - 3600000)
            LIMIT 1
        ) AS earlier ON true
        WHERE earlier.sort_key IS NOT NULL OR epochs[log_number] IS DISTINCT FROM stored_epochs[log_number]
            OR sort_keys[n] <= coalesce(last_keys[log_number], -1)
    LOOP
        DECLARE
            own integer := accepted[message_number];
        BEGIN
            CONTINUE WHEN own IS NULL;
            accepted[message_number] := NULL;
            -- Duplicates come first: a retry must learn that its first attempt was stored, even if the log has a new
            -- writer by now.
            IF high IS NOT NULL THEN
                reason := 'duplicate';
            ELSIF epochs[own] IS DISTINCT FROM stored_epochs[own] THEN
                reason := 'fenced';
                high := coalesce(stored_epochs[own], 0);
            ELSE
                reason := 'out_of_order';
                high := coalesce(last_keys[own], -1);
            END IF;
            low := coalesce(low, last_salts[own], 0);
            RETURN NEXT;
        END;
    END LOOP;

    INSERT INTO rookery.archive
    SELECT ids[log_number], sort_key, salt, dedup_session, dedup_count, received, words_high, words_low,
        conversation, origin, correspondent, NULL, payload
    FROM (
        SELECT unnest(accepted), unnest(sort_keys), unnest(salts), unnest(dedup_sessions), unnest(dedup_counts),
            unnest(receive_times), unnest(words_highs), unnest(words_lows), unnest(conversations), unnest(origins),
            unnest(correspondents), unnest(payloads), unnest(are_archived)
    ) AS _ (
        log_number, sort_key, salt, dedup_session, dedup_count, received, words_high, words_low, conversation, origin,
        correspondent, payload, is_archived)
    WHERE log_number IS NOT NULL AND is_archived;

    INSERT INTO rookery.undelivered
    SELECT ids[log_number], sort_keys[n], salts[n], dedup_sessions[n], dedup_counts[n], receive_times[n], are_archived[n],
        correspondent, resources, payload
    FROM (
        SELECT generate_subscripts(sort_keys, 1), unnest(accepted), unnest(correspondents), unnest(resource_lists), unnest(payloads)
    ) AS _ (n, log_number, correspondent, resources, payload)
    WHERE log_number IS NOT NULL AND resources IS NOT NULL;

    INSERT INTO rookery.deduplication_ids
    SELECT ids[log_number], dedup_sessions[n], dedup_counts[n], sort_keys[n], salts[n]
    FROM (SELECT generate_subscripts(sort_keys, 1), unnest(accepted)) AS _ (n, log_number) WHERE log_number IS NOT NULL;

    UPDATE rookery.logs SET
        last_key = sort_keys[last],
        last_salt = salts[last],
        first_key = coalesce(first_key, sort_keys[first_archived]),
        first_salt = coalesce(first_salt, salts[first_archived]),
        newest_key = coalesce(sort_keys[last_archived], newest_key),
        newest_salt = coalesce(salts[last_archived], newest_salt),
        archived_rows = archived_rows + archived,
        oldest_stored_key = coalesce(oldest_stored_key, sort_keys[first_archived]),
        max_key_lead = greatest(max_key_lead, key_lead)
    FROM (
        SELECT log_number, max(n) AS last,
            min(n) FILTER (WHERE is_archived) AS first_archived, max(n) FILTER (WHERE is_archived) AS last_archived,
            count(*) FILTER (WHERE is_archived) AS archived, max((sort_keys[n] >> 20) - receive_times[n]) AS key_lead
        FROM (SELECT generate_subscripts(sort_keys, 1), unnest(accepted), unnest(are_archived)) AS _ (n, log_number, is_archived)
        GROUP BY log_number
    ) AS added
    WHERE logs.ctid = places[log_number];
END $$;

-- Replaces a message's payload. Returns whether the message is visible in the archive or undelivered.
CREATE FUNCTION rookery.replace_message(
    log_host text, log_localpart text, wanted_key bigint, wanted_salt bigint,
    new_payload bytea, new_words_high bigint, new_words_low bigint
) RETURNS boolean
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_sort = off SET enable_indexscan = on SET jit = off AS $$
DECLARE
    state rookery.logs;
    place tid;
    is_undelivered boolean;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    SELECT ctid INTO place FROM rookery.archive
    WHERE log = state.id AND sort_key BETWEEN wanted_key AND wanted_key AND salt = wanted_salt
    ORDER BY sort_key FOR UPDATE;
    UPDATE rookery.undelivered SET payload = new_payload
    WHERE log = state.id AND sort_key = wanted_key AND salt = wanted_salt;
    is_undelivered := FOUND;
    PERFORM set_config('enable_indexscan', 'off', true);
    UPDATE rookery.archive SET payload = new_payload, words_high = new_words_high, words_low = new_words_low
    WHERE ctid = place AND sort_key = wanted_key;
    RETURN is_undelivered OR (FOUND AND wanted_key >= state.first_key) IS TRUE;
END $$;

-- An index of the logs by host and by each measure that retention limits. A log is due when a value is below its limit.
-- A real index could not be built without blocking appends, and one on a log's size would change with every message.
--   1: first_key.
--   2: minus the lowest power of two above archived_rows.
--   3: oldest_stored_key, if the log has hidden rows.
--   4: a sort key that no undelivered message is below. Confirmations leave it, and trim_log corrects it.
CREATE TABLE rookery.retention_marks (
    log bigint,
    value bigint NOT NULL,
    -- The last retention pass that has trimmed the log.
    pass bigint NOT NULL DEFAULT 0,
    measure integer,
    host text COLLATE "C" NOT NULL,
    PRIMARY KEY (log, measure)
);

-- Adding 0 keeps each of the two indexes from being used in place of the other.
CREATE INDEX ON rookery.retention_marks (host, (measure + 0), value, (log + 0));

-- One row: the current or last retention pass.
CREATE TABLE rookery.retention (
    pass bigint PRIMARY KEY,
    started timestamptz NOT NULL,
    -- The process that runs the pass, and when its lease ends. Null once the pass is complete.
    holder bigint,
    expires timestamptz,
    -- When a pass was last completed.
    finished timestamptz,
    -- Logs from this id on may be older than retention_marks, and lack their marks. Null if none does.
    unmarked_log bigint
);

-- A log's values for the first three measures; null where it has no mark.
CREATE FUNCTION rookery.marks_of(first_key bigint, archived_rows bigint, oldest_stored_key bigint)
RETURNS bigint[] LANGUAGE sql STABLE RETURN ARRAY[
    first_key,
    CASE WHEN archived_rows > 0 THEN -(1::bigint << length(ltrim(archived_rows::bit(64)::text, '0'))) END,
    CASE WHEN first_key IS DISTINCT FROM oldest_stored_key THEN oldest_stored_key END];

CREATE FUNCTION rookery.mark_log() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    old_values bigint[] := rookery.marks_of(OLD.first_key, OLD.archived_rows, OLD.oldest_stored_key);
    new_values bigint[] := rookery.marks_of(NEW.first_key, NEW.archived_rows, NEW.oldest_stored_key);
BEGIN
    IF TG_OP = 'DELETE' THEN
        DELETE FROM rookery.retention_marks WHERE log = OLD.id;
        RETURN NULL;
    END IF;
    FOR changed IN 1..3 LOOP
        CONTINUE WHEN new_values[changed] IS NOT DISTINCT FROM old_values[changed];
        IF new_values[changed] IS NULL THEN
            DELETE FROM rookery.retention_marks WHERE log = NEW.id AND measure = changed;
        ELSE
            INSERT INTO rookery.retention_marks (log, measure, host, value)
            VALUES (NEW.id, changed, NEW.host, new_values[changed])
            ON CONFLICT (log, measure) DO UPDATE SET host = excluded.host, value = excluded.value;
        END IF;
    END LOOP;
    RETURN NULL;
END $$;

CREATE FUNCTION rookery.mark_undelivered() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    -- Most logs have their mark, and this query starts much faster than the next.
    PERFORM FROM added WHERE (sort_key >= (
        SELECT value FROM rookery.retention_marks AS mark WHERE mark.log = added.log AND measure = 4)) IS NOT TRUE LIMIT 1;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    INSERT INTO rookery.retention_marks (log, measure, host, value)
    SELECT log, 4, coalesce((SELECT host FROM rookery.logs WHERE id = log), ''), min(sort_key) FROM added GROUP BY log
    HAVING (min(sort_key) >= (
        SELECT value FROM rookery.retention_marks AS mark WHERE mark.log = added.log AND measure = 4)) IS NOT TRUE
    ON CONFLICT (log, measure) DO UPDATE SET value = excluded.value;
    RETURN NULL;
END $$;

CREATE TRIGGER mark_inserted AFTER INSERT ON rookery.logs FOR EACH ROW
WHEN (NEW.oldest_stored_key IS NOT NULL OR NEW.first_key IS NOT NULL) EXECUTE FUNCTION rookery.mark_log();

CREATE TRIGGER mark_deleted AFTER DELETE ON rookery.logs FOR EACH ROW EXECUTE FUNCTION rookery.mark_log();

CREATE TRIGGER mark_updated AFTER UPDATE ON rookery.logs FOR EACH ROW WHEN (
    OLD.first_key IS DISTINCT FROM NEW.first_key OR OLD.oldest_stored_key IS DISTINCT FROM NEW.oldest_stored_key
    -- The highest bit differs.
    OR OLD.archived_rows # NEW.archived_rows > OLD.archived_rows & NEW.archived_rows
) EXECUTE FUNCTION rookery.mark_log();

CREATE TRIGGER mark_inserted AFTER INSERT ON rookery.undelivered REFERENCING NEW TABLE AS added
FOR EACH STATEMENT EXECUTE FUNCTION rookery.mark_undelivered();

-- Marks up to `max_logs` of the logs that are older than the triggers. Returns whether there may be more.
CREATE FUNCTION rookery.mark_old_logs(max_logs bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    next_log bigint := (SELECT unmarked_log FROM rookery.retention);
BEGIN
    WITH batch AS MATERIALIZED (
        SELECT id, host, rookery.marks_of(first_key, archived_rows, oldest_stored_key)
            || (SELECT sort_key FROM rookery.undelivered WHERE log = id ORDER BY sort_key LIMIT 1) AS marks
        FROM rookery.logs WHERE id >= next_log ORDER BY id LIMIT max_logs
    ), marked AS (
        INSERT INTO rookery.retention_marks AS stored (log, measure, host, value)
        SELECT id, measure, host, value FROM batch, unnest(marks) WITH ORDINALITY AS _ (value, measure)
        WHERE value IS NOT NULL
        -- A trigger's mark is newer. But that for undelivered messages knows only those that were added since.
        ON CONFLICT (log, measure) DO UPDATE SET value = least(stored.value, excluded.value) WHERE stored.measure = 4
    )
    SELECT max(id) + 1 INTO next_log FROM batch;
    UPDATE rookery.retention SET unmarked_log = next_log;
    RETURN next_log IS NOT NULL;
END $$;

-- A partition that expired for a log a week ago still exists only because another log keeps its messages longer. The
-- log's rows below this sort key are then deleted one by one.
CREATE FUNCTION rookery.purge_limit(archive_cutoff bigint) RETURNS bigint LANGUAGE sql STABLE RETURN (
    SELECT max(upper_key) FROM rookery.archive_partitions
    WHERE upper_key <= archive_cutoff - rookery.key_at(7 * 86400000));

-- Reads up to `max_marks` of a host's marks that are below their limits, after a position (measure, value, log).
-- `due_localpart` is null if the current pass has trimmed the log, or if it only nears the limit on rows.
CREATE FUNCTION rookery.due_logs(
    log_host text, archive_cutoff bigint, max_archived bigint, delivery_cutoff bigint, after bigint[], max_marks bigint
) RETURNS TABLE (mark_position bigint[], due_localpart text)
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    limits bigint[] :=
        ARRAY[archive_cutoff, -max_archived - 1, rookery.purge_limit(archive_cutoff), delivery_cutoff];
    current_pass bigint := (SELECT pass FROM rookery.retention);
BEGIN
    FOR wanted IN coalesce(after[1], 1)..4 LOOP
        IF wanted IS DISTINCT FROM after[1] THEN
            after := ARRAY[wanted, -(1::bigint << 62), 0];
        END IF;
        RETURN QUERY SELECT ARRAY[measure, value, log], (
            SELECT localpart FROM rookery.logs
            WHERE id = log AND pass <> current_pass AND (measure <> 2 OR archived_rows > max_archived))
        FROM rookery.retention_marks
        WHERE host = log_host AND measure + 0 = wanted
            AND (value, log + 0) > (after[2], after[3]) AND value >= after[2] AND value < limits[wanted]
        ORDER BY value, log + 0 LIMIT max_marks;
        EXIT WHEN FOUND;
    END LOOP;
END $$;

-- Takes or extends the lease on the retention pass. A new pass is due once the last one began `period` ago. An
-- unfinished one is continued when its holder's lease ends.
CREATE FUNCTION rookery.lease_retention(caller bigint, period interval, lifetime interval) RETURNS rookery.retention
LANGUAGE plpgsql AS $$
DECLARE
    state rookery.retention;
BEGIN
    SELECT * INTO state FROM rookery.retention FOR UPDATE;
    -- Times that are too far ahead were written before the clock was set back.
    IF state.holder <> caller AND state.expires BETWEEN now() AND clock_timestamp() + 2 * lifetime THEN
        RETURN state;
    ELSIF state.started NOT BETWEEN now() - period AND clock_timestamp() THEN
        state.pass := state.pass + 1;
        state.started := now();
    ELSIF state.holder IS NULL THEN
        RETURN state;
    END IF;
    UPDATE rookery.retention
    SET pass = state.pass, started = state.started, holder = caller, expires = clock_timestamp() + lifetime
    RETURNING * INTO state;
    RETURN state;
END $$;

-- At most one row: the partition that is being rewritten, and the last row that was copied.
CREATE TABLE rookery.partition_rewrite (
    name text PRIMARY KEY,
    last_log bigint NOT NULL DEFAULT 0,
    last_key bigint NOT NULL DEFAULT 0,
    completed timestamptz
);

-- Keeps roles that may only read from using the owner's rights.
CREATE FUNCTION rookery.require_writer() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT has_table_privilege(
        coalesce(nullif(current_setting('role'), 'none'), session_user), 'rookery.archive_partitions', 'INSERT')
    THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied to change the partitions of rookery.archive';
    END IF;
END $$;

-- The partition with this name; null if an administrator has dropped or detached it.
CREATE FUNCTION rookery.partition_named(name text) RETURNS regclass LANGUAGE sql STABLE AS $$
    SELECT inhrelid::regclass FROM pg_inherits
    WHERE inhrelid = to_regclass(format('rookery.%I', name)) AND inhparent = 'rookery.archive'::regclass
$$;

-- Partitions that end below this sort key get no new messages.
CREATE FUNCTION rookery.past_key() RETURNS bigint LANGUAGE sql STABLE
RETURN rookery.key_at(extract(epoch FROM now() - interval '1 day')::bigint * 1000);

-- Locks a partition. The first lock blocks no node, and waits long enough to make autovacuum give way. Reads or appends
-- queue behind the others, so those give up quickly.
CREATE FUNCTION rookery.lock_partition(part regclass, is_removal boolean) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '3s' AS $$
BEGIN
    EXECUTE format('LOCK %s IN SHARE UPDATE EXCLUSIVE MODE', part);
    PERFORM set_config('lock_timeout', '200ms', true);
    IF is_removal THEN
        EXECUTE format('LOCK ONLY rookery.archive, %s IN ACCESS EXCLUSIVE MODE', part);
    ELSE
        EXECUTE format('LOCK %s IN SHARE ROW EXCLUSIVE MODE', part);
    END IF;
END $$;

-- Describes the oldest transaction that uses the archive or this partition.
CREATE FUNCTION rookery.blocker_of(part regclass) RETURNS text LANGUAGE sql AS $$
    SELECT coalesce((
        SELECT format('process %s (%s)', pid, application_name) FROM pg_stat_activity
        WHERE pid <> pg_backend_pid() AND pid = ANY (ARRAY(
            SELECT pid FROM pg_locks WHERE granted AND relation IN (part, 'rookery.archive'::regclass)))
        ORDER BY xact_start NULLS FIRST LIMIT 1
    ), 'another transaction')
$$;

-- Whether a past partition is empty, or no log has a visible message in or before it.
CREATE FUNCTION rookery.is_expired(part regclass, upper_key bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    is_empty boolean := false;
BEGIN
    -- A larger one that is empty is rewritten first.
    IF pg_relation_size(part) < 1 << 18 THEN
        EXECUTE format('SELECT NOT EXISTS (SELECT FROM %s)', part) INTO is_empty;
    END IF;
    RETURN is_empty OR (
        SELECT true FROM rookery.logs WHERE first_key < upper_key ORDER BY first_key LIMIT 1) IS NULL;
END $$;

-- Drops one expired partition. Returns its name, or null if there is none. `blocker` is set if it was not dropped.
CREATE FUNCTION rookery.drop_partition(OUT partition_name text, OUT blocker text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' SET jit = off AS $$
DECLARE
    part record;
BEGIN
    PERFORM rookery.require_writer();
    FOR part IN
        SELECT *, rookery.partition_named(name) AS relation FROM rookery.archive_partitions
        WHERE upper_key < rookery.past_key() ORDER BY lower_key
    LOOP
        IF part.relation IS NULL THEN
            -- A detached partition may be attached again.
            DELETE FROM rookery.archive_partitions
            WHERE lower_key = part.lower_key AND to_regclass(format('rookery.%I', name)) IS NULL;
            CONTINUE;
        END IF;
        BEGIN
            CONTINUE WHEN NOT rookery.is_expired(part.relation, part.upper_key);
            LOCK TABLE rookery.archive_partitions IN SHARE ROW EXCLUSIVE MODE;
            -- Another node may have dropped it meanwhile.
            CONTINUE WHEN rookery.partition_named(part.name) IS DISTINCT FROM part.relation;
            PERFORM rookery.lock_partition(part.relation, true);
            -- The commit holds the lock, so it must not wait for a standby. A lost drop is repeated.
            PERFORM set_config('synchronous_commit', 'local', true);
            -- A restore may have added old messages before the lock was granted.
            EXIT WHEN NOT rookery.is_expired(part.relation, part.upper_key);
            EXECUTE format('DROP TABLE %s', part.relation);
            DELETE FROM rookery.archive_partitions WHERE lower_key = part.lower_key;
        EXCEPTION WHEN lock_not_available THEN
            blocker := rookery.blocker_of(part.relation);
        END;
        partition_name := part.name;
        RETURN;
    END LOOP;
END $$;

-- Whether the rows of a partition need less than 60 % of its disk space. Reads up to 64 pages, spread evenly.
CREATE FUNCTION rookery.is_sparse(part regclass) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET jit = off AS $$
DECLARE
    bytes bigint := pg_relation_size(part) + pg_indexes_size(part);
    pages bigint := pg_relation_size(part) / current_setting('block_size')::bigint;
    samples bigint := least(pages, 64);
    sampled bigint;
BEGIN
    IF bytes < 1 << 18 THEN
        RETURN false;
    END IF;
    -- A long payload is stored elsewhere. The other columns and the index entries take about 200 bytes.
    EXECUTE format('
        SELECT sum((
            SELECT sum(200 + pg_column_size(correspondent) + 2 * coalesce(pg_column_size(foreign_id), 0)
                + CASE WHEN pg_column_size(payload) <= 2000 THEN pg_column_size(payload) ELSE 0 END)
            FROM %s WHERE ctid >= low AND ctid < high))
        FROM (
            SELECT point(number * $2 / $1, 0)::text::tid, point(number * $2 / $1 + 1, 0)::text::tid
            FROM generate_series(0, $1 - 1) AS number OFFSET 0
        ) AS page (low, high)', part) INTO sampled USING samples, pages;
    RETURN coalesce(sampled * pages / samples, 0) < 0.6 * bytes;
END $$;

-- Repeats a change to a partition in the table that will replace it.
CREATE FUNCTION rookery.repeat_change() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    copy regclass := to_regclass(format('rookery.%I', TG_TABLE_NAME || '_new'));
BEGIN
    -- Any role could attach this function to a table of its own that has the partition's name.
    IF TG_TABLE_SCHEMA <> 'rookery' THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied to change the partitions of rookery.archive';
    END IF;
    IF copy IS NOT NULL AND TG_OP <> 'INSERT' THEN
        EXECUTE format('DELETE FROM %s WHERE log = $1 AND sort_key = $2', copy) USING OLD.log, OLD.sort_key;
    END IF;
    IF copy IS NOT NULL AND TG_OP <> 'DELETE' THEN
        EXECUTE format('INSERT INTO %s SELECT ($1).*', copy) USING NEW;
    END IF;
    RETURN NULL;
END $$;

-- Starts to rewrite the oldest sparse partition, if there is one.
CREATE FUNCTION rookery.start_rewrite() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    part record;
BEGIN
    -- A retention pass may be emptying the partition. A subscriber to the whole schema would lack the new table.
    IF EXISTS (SELECT FROM rookery.retention WHERE expires > now()) OR EXISTS (
        SELECT FROM pg_publication_tables WHERE schemaname = 'rookery' AND tablename = 'partition_rewrite')
    THEN
        RETURN;
    END IF;
    FOR part IN
        SELECT *, rookery.partition_named(name) AS relation FROM rookery.archive_partitions
        WHERE upper_key < rookery.past_key() ORDER BY lower_key
    LOOP
        CONTINUE WHEN part.relation IS NULL OR NOT rookery.is_sparse(part.relation);
        PERFORM rookery.lock_partition(part.relation, false);
        -- The constraint lets the table be attached without a scan.
        EXECUTE format('CREATE TABLE rookery.%I (
                LIKE rookery.archive INCLUDING INDEXES INCLUDING CONSTRAINTS,
                CONSTRAINT bounds CHECK (sort_key >= %s AND sort_key < %s)
            ) WITH (autovacuum_enabled = off, vacuum_truncate = off, toast.vacuum_truncate = off)',
            part.name || '_new', part.lower_key, part.upper_key);
        PERFORM rookery.grant_to_readers(part.name || '_new');
        EXECUTE format('CREATE OR REPLACE TRIGGER repeat_change AFTER INSERT OR UPDATE OR DELETE ON %s
            FOR EACH ROW EXECUTE FUNCTION rookery.repeat_change()', part.relation);
        INSERT INTO rookery.partition_rewrite (name) VALUES (part.name);
        RETURN;
    END LOOP;
END $$;

-- Runs one step of a rewrite, which copies up to `max_rows` rows. `outcome` is one of: idle, copying, waiting, replaced.
-- `blocker` is set if the step could not run.
CREATE FUNCTION rookery.rewrite_partition(
    max_rows bigint, OUT partition_name text, OUT blocker text, OUT outcome text
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s'
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off AS $$
DECLARE
    state rookery.partition_rewrite;
    part regclass;
    copy regclass;
    bounds rookery.archive_partitions;
BEGIN
    PERFORM rookery.require_writer();
    outcome := 'copying';
    LOCK TABLE rookery.partition_rewrite IN SHARE ROW EXCLUSIVE MODE;
    SELECT * INTO state FROM rookery.partition_rewrite;
    IF NOT FOUND THEN
        PERFORM rookery.start_rewrite();
        IF NOT EXISTS (SELECT FROM rookery.partition_rewrite) THEN
            outcome := 'idle';
        END IF;
        RETURN;
    END IF;
    partition_name := state.name;
    part := rookery.partition_named(state.name);
    copy := to_regclass(format('rookery.%I', state.name || '_new'));
    IF copy IS NULL OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = part AND tgname = 'repeat_change') THEN
        -- One of the two tables has been dropped meanwhile.
        EXECUTE format('DROP TABLE IF EXISTS rookery.%I', state.name || '_new');
        DELETE FROM rookery.partition_rewrite;
    ELSIF state.completed IS NULL THEN
        PERFORM rookery.lock_partition(part, false);
        EXECUTE format('
            WITH batch AS MATERIALIZED (
                SELECT * FROM %s WHERE (log, sort_key) > ($1, $2) ORDER BY log, sort_key LIMIT $3
            ), copied AS (INSERT INTO %s SELECT * FROM batch ON CONFLICT DO NOTHING)
            SELECT (max(ARRAY[log, sort_key]))[1], (max(ARRAY[log, sort_key]))[2] FROM batch', part, copy)
        INTO state.last_log, state.last_key USING state.last_log, state.last_key, max_rows;
        UPDATE rookery.partition_rewrite SET last_log = coalesce(state.last_log, 0),
            last_key = coalesce(state.last_key, 0), completed = CASE WHEN state.last_log IS NULL THEN now() END;
    ELSIF state.completed BETWEEN now() - interval '1 second' AND now() THEN
        -- A read that began before the last batch would not see that batch in the new table.
        outcome := 'waiting';
    ELSE
        LOCK TABLE rookery.archive_partitions IN SHARE ROW EXCLUSIVE MODE;
        SELECT * INTO STRICT bounds FROM rookery.archive_partitions WHERE name = state.name;
        PERFORM rookery.lock_partition(part, true);
        -- As in drop_partition.
        PERFORM set_config('synchronous_commit', 'local', true), set_config('lock_timeout', '200ms', true);
        EXECUTE format('DROP TABLE %s', part);
        EXECUTE format('ALTER TABLE %s RENAME TO %I', copy, state.name);
        EXECUTE format('ALTER TABLE rookery.archive ATTACH PARTITION %s FOR VALUES FROM (%s) TO (%s)',
            copy, bounds.lower_key, bounds.upper_key);
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT bounds, RESET (autovacuum_enabled)', copy);
        DELETE FROM rookery.partition_rewrite;
        outcome := 'replaced';
    END IF;
EXCEPTION WHEN lock_not_available THEN
    blocker := rookery.blocker_of(part);
END $$;

-- Keeps vacuum from truncating the tables. Truncating takes a lock that standbys replay, and which cancels their dumps
-- despite hot_standby_feedback. Leaves a table for a later call if it is being vacuumed.
CREATE FUNCTION rookery.disable_truncation() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' SET jit = off AS $$
DECLARE
    relation regclass;
BEGIN
    PERFORM rookery.require_writer();
    FOR relation IN
        SELECT oid FROM pg_class WHERE relnamespace = 'rookery'::regnamespace AND relkind = 'r'
            AND pg_has_role(relowner, 'USAGE') AND coalesce(reloptions::text, '') NOT LIKE '%vacuum_truncate%'
    LOOP
        BEGIN
            EXECUTE format('ALTER TABLE %s SET (vacuum_truncate = off, toast.vacuum_truncate = off)', relation);
        EXCEPTION WHEN lock_not_available OR undefined_table THEN
            NULL;
        END;
    END LOOP;
    RETURN true;
END $$;

-- Reads the credentials and the records of one kind, or the one with a name. Without a kind, it reads no records.
-- STABLE gives all reads one snapshot, so old keys never come with a new credential version.
CREATE FUNCTION rookery.look_up_entities(hosts text[], localparts text[], kinds text[], wanted_names bytea[])
RETURNS TABLE (entity_credentials bytea, names bytea[], record_values bytea[])
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    owner bigint;
BEGIN
    FOR n IN 1..cardinality(hosts) LOOP
        SELECT id, credentials INTO owner, entity_credentials
        FROM rookery.entities WHERE host = hosts[n] AND localpart = localparts[n];
        IF wanted_names[n] IS NULL THEN
            SELECT array_agg(name), array_agg(value) INTO names, record_values
            FROM rookery.records WHERE entity = owner AND kind = kinds[n];
        ELSE
            SELECT ARRAY[name], ARRAY[value] INTO names, record_values
            FROM rookery.records WHERE entity = owner AND kind = kinds[n] AND sha256(name) = sha256(wanted_names[n]);
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- Returns the columns of read_entity and open_log. Without an epoch, it writes nothing. The outcome is one of:
--   found
--   missing: there is no such entity, and no log was created
--   fenced:  the log has a later epoch
--   unread:  the log is open, but the caller must read the entity in a new transaction
-- One statement locks all logs, one raises their epochs, and one reads all entities.
CREATE FUNCTION rookery.open_entities(
    hosts text[], localparts text[], epochs bigint[], offsets integer[], wanted_kinds text[]
) RETURNS TABLE (
    entity_id bigint, entity_credentials bytea, version bigint, floor bigint,
    contacts text[], items bytea[], removals bigint[],
    record_ids bigint[], kinds text[], names bytea[], record_values bytea[],
    log_epoch bigint, tail_key bigint, tail_salt bigint, owed bigint, outcome text
) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_memoize = off SET jit = off AS $$
DECLARE
    unused text;
    stale_ids bigint[];
    stale_numbers bigint[];
    new_numbers bigint[];
BEGIN
    IF cardinality(hosts) > 1 THEN
        -- Do not keep the other entities waiting. The caller retries each alone.
        unused := set_config('lock_timeout', '50ms', true);
    END IF;
    IF cardinality(array_remove(epochs, NULL)) > 0 THEN
        -- FOR UPDATE also waits for the earlier writer's changes to records and the roster.
        SELECT array_agg(own.id) FILTER (WHERE own.id IS NOT NULL), array_agg(n) FILTER (WHERE own.id IS NOT NULL),
            array_agg(n) FILTER (WHERE own.id IS NULL)
        INTO stale_ids, stale_numbers, new_numbers
        FROM unnest(hosts, localparts, epochs) WITH ORDINALITY AS wanted (host, localpart, epoch, n)
        LEFT JOIN LATERAL (
            SELECT id, epoch FROM rookery.logs WHERE host = wanted.host AND localpart = wanted.localpart FOR UPDATE
        ) AS own ON true
        WHERE wanted.epoch IS NOT NULL AND (own.epoch >= wanted.epoch) IS NOT TRUE
            AND (SELECT true FROM rookery.entities WHERE host = wanted.host AND localpart = wanted.localpart);
    END IF;
    IF stale_ids IS NOT NULL THEN
        -- Every row conflicts. Unlike a join, a conflict is always found through the index.
        INSERT INTO rookery.logs (id, host, localpart, epoch) OVERRIDING SYSTEM VALUE
        SELECT DISTINCT ON (id) id, hosts[n], localparts[n], epochs[n]
        FROM unnest(stale_ids, stale_numbers) AS _ (id, n) ORDER BY id, epochs[n] DESC
        ON CONFLICT (id) DO UPDATE SET epoch = excluded.epoch;
    END IF;
    IF new_numbers IS NOT NULL THEN
        PERFORM rookery.open_log(hosts[n], localparts[n], epochs[n]) FROM unnest(new_numbers) AS n;
    END IF;
    RETURN QUERY
    SELECT owner.*, roster.*, stored.*, own.epoch, own.last_key, own.last_salt,
        (SELECT count(*) FROM rookery.undelivered WHERE log = own.id),
        CASE
            WHEN owner.id IS NULL THEN 'missing'
            WHEN wanted.epoch IS NULL THEN 'found'
            WHEN own.epoch > wanted.epoch THEN 'fenced'
            -- The entity was created after the first query.
            WHEN own.epoch IS DISTINCT FROM wanted.epoch THEN 'missing'
            -- At other levels the snapshot lacks the writes for which the lock has waited.
            WHEN current_setting('transaction_isolation') = 'read committed' THEN 'found'
            ELSE 'unread'
        END
    FROM unnest(hosts, localparts, epochs) WITH ORDINALITY AS wanted (host, localpart, epoch, n)
    LEFT JOIN LATERAL (
        SELECT id, credentials, roster_version, roster_floor FROM rookery.entities
        WHERE host = wanted.host AND localpart = wanted.localpart OFFSET 0
    ) AS owner ON true
    LEFT JOIN LATERAL (
        SELECT id, epoch, last_key, last_salt FROM rookery.logs
        WHERE host = wanted.host AND localpart = wanted.localpart OFFSET 0
    ) AS own ON true,
    LATERAL (
        SELECT array_agg(contact), array_agg(item), array_agg(removed) FROM rookery.roster_items WHERE entity = owner.id
    ) AS roster,
    -- An entity has few of the wanted kinds, and one page of the index usually shows which.
    LATERAL (
        SELECT wanted_kinds[offsets[n] + 1:offsets[n + 1]] AS asked,
            ARRAY(SELECT kind FROM rookery.records WHERE entity = owner.id LIMIT 64) AS present OFFSET 0
    ) AS lists,
    LATERAL (
        SELECT array_agg(id), array_agg(kind), array_agg(name), array_agg(value) FROM (
            SELECT DISTINCT candidate FROM unnest(CASE WHEN cardinality(present) < 64 THEN present ELSE asked END) AS candidate
            WHERE candidate = ANY (asked)
        ) AS _, LATERAL (SELECT * FROM rookery.records WHERE entity = owner.id AND kind = candidate OFFSET 0) AS record
    ) AS stored
    ORDER BY n;
END $$;

-- Runs update_records for each entity.
CREATE FUNCTION rookery.update_many_records(
    is_retry boolean, hosts text[], localparts text[], epochs bigint[], quotas bigint[],
    offsets integer[], term_offsets integer[],
    kinds text[], names bytea[], new_values bytea[], term_changes integer[], term_fields text[], terms bytea[]
) RETURNS SETOF text LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    IF cardinality(hosts) > 1 THEN
        -- Do not keep the other entities waiting. The caller retries each alone.
        PERFORM set_config('lock_timeout', '50ms', true);
    END IF;
    FOR n IN 1..cardinality(hosts) LOOP
        RETURN NEXT rookery.update_records(
            is_retry, hosts[n], localparts[n], epochs[n], quotas[n],
            kinds[offsets[n] + 1:offsets[n + 1]],
            names[offsets[n] + 1:offsets[n + 1]],
            new_values[offsets[n] + 1:offsets[n + 1]],
            term_changes[term_offsets[n] + 1:term_offsets[n + 1]],
            term_fields[term_offsets[n] + 1:term_offsets[n + 1]],
            terms[term_offsets[n] + 1:term_offsets[n + 1]]);
    END LOOP;
END $$;

-- A cheaper append_unless_locked for a single message, which is the usual batch at light load. PostgreSQL takes longer to
-- start that function's statements than to run these. All but the plain case is left to that function.
-- begin_write has set the planner's options.
CREATE FUNCTION rookery.append_one(
    hosts text[], localparts text[], epochs bigint[],
    log_numbers integer[], sort_keys bigint[], salts bigint[],
    dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[]
) RETURNS TABLE (message_number bigint, reason text, high bigint, low bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET lock_timeout = 0 AS $$
DECLARE
    log_id bigint;
    new_key bigint := sort_keys[1];
    new_salt bigint := salts[1];
BEGIN
    SELECT id INTO log_id FROM rookery.logs
    WHERE host = hosts[1] AND localpart = localparts[1] AND epoch = epochs[1] AND coalesce(last_key, -1) < new_key
    FOR NO KEY UPDATE SKIP LOCKED;
    PERFORM FROM rookery.deduplication_ids
    WHERE log = log_id AND dedup_session = dedup_sessions[1] AND dedup_count = dedup_counts[1];
    IF FOUND OR log_id IS NULL OR NOT are_archived[1] THEN
        RETURN QUERY SELECT * FROM rookery.append_unless_locked(
            $1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, '{}', '{}', '{}');
        RETURN;
    END IF;
    INSERT INTO rookery.archive VALUES (
        log_id, new_key, new_salt, dedup_sessions[1], dedup_counts[1], receive_times[1], words_highs[1], words_lows[1],
        conversations[1], origins[1], correspondents[1], NULL, payloads[1]);
    IF resource_lists[1] IS NOT NULL THEN
        INSERT INTO rookery.undelivered VALUES (
            log_id, new_key, new_salt, dedup_sessions[1], dedup_counts[1], receive_times[1], true,
            correspondents[1], resource_lists[1], payloads[1]);
    END IF;
    INSERT INTO rookery.deduplication_ids VALUES (log_id, dedup_sessions[1], dedup_counts[1], new_key, new_salt);
    UPDATE rookery.logs SET
        last_key = new_key, last_salt = new_salt, newest_key = new_key, newest_salt = new_salt,
        first_key = coalesce(first_key, new_key), first_salt = coalesce(first_salt, new_salt),
        oldest_stored_key = coalesce(oldest_stored_key, new_key), archived_rows = archived_rows + 1,
        max_key_lead = greatest(max_key_lead, (new_key >> 20) - receive_times[1])
    WHERE id = log_id;
END $$;

-- Begins a write, and appends one archived message. Returns false if the case is not plain, and the caller must use
-- append_unless_locked: the log is missing, locked or fenced, or the message is a duplicate or out of order.
-- The function of this name that takes arrays stays for nodes of revision 10.
CREATE FUNCTION rookery.append_one(
    ticket bigint[], log_host text, log_localpart text, log_epoch bigint, new_key bigint, new_salt bigint,
    new_session bigint, new_count bigint, received bigint, words_high bigint, words_low bigint,
    conversation integer, origin integer, correspondent text, payload bytea, resources bytea
) RETURNS boolean LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_variable
DECLARE
    unused text := rookery.begin_write(ticket);
    log_id bigint;
BEGIN
    -- A lock on a whole table stalls every log, so it is waited for.
    unused := set_config('lock_timeout', '0', true);
    SELECT id INTO log_id FROM rookery.logs
    WHERE host = log_host AND localpart = log_localpart AND epoch = log_epoch AND coalesce(last_key, -1) < new_key
    FOR NO KEY UPDATE SKIP LOCKED;
    PERFORM FROM rookery.deduplication_ids WHERE log = log_id AND dedup_session = new_session AND dedup_count = new_count;
    IF FOUND OR log_id IS NULL THEN
        RETURN false;
    END IF;
    INSERT INTO rookery.archive VALUES (
        log_id, new_key, new_salt, new_session, new_count, received, words_high, words_low,
        conversation, origin, correspondent, NULL, payload);
    IF resources IS NOT NULL THEN
        INSERT INTO rookery.undelivered VALUES (
            log_id, new_key, new_salt, new_session, new_count, received, true, correspondent, resources, payload);
    END IF;
    INSERT INTO rookery.deduplication_ids VALUES (log_id, new_session, new_count, new_key, new_salt);
    UPDATE rookery.logs SET
        last_key = new_key, last_salt = new_salt, newest_key = new_key, newest_salt = new_salt,
        first_key = coalesce(first_key, new_key), first_salt = coalesce(first_salt, new_salt),
        oldest_stored_key = coalesce(oldest_stored_key, new_key), archived_rows = archived_rows + 1,
        max_key_lead = greatest(max_key_lead, (new_key >> 20) - received)
    WHERE id = log_id;
    RETURN true;
END $$;

-- Creates entities with their rosters and records. The first five arrays list the entities. Contacts and records refer to
-- them by number, from 1, and search terms to the records. Returns whether each entity is new.
CREATE FUNCTION rookery.import_entities(
    is_retry boolean, hosts text[], localparts text[], all_credentials bytea[], versions bigint[], floors bigint[],
    contact_entities integer[], contacts text[], items bytea[], removals bigint[],
    record_entities integer[], kinds text[], names bytea[], new_values bytea[],
    term_records integer[], term_fields text[], terms bytea[]
) RETURNS boolean[] LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
-- The planner takes the arrays for short.
SET enable_nestloop = off SET work_mem = '16MB' AS $$
DECLARE
    new record;
    new_id bigint;
    ids bigint[];
    are_new boolean[];
BEGIN
    FOR new IN
        SELECT * FROM unnest(hosts, localparts, all_credentials) WITH ORDINALITY AS _ (host, localpart, credentials, number)
        LEFT JOIN (
            SELECT number, sum(octet_length(name) + octet_length(value)) AS bytes
            FROM unnest(record_entities, names, new_values) AS _ (number, name, value) GROUP BY number
        ) AS sizes USING (number) ORDER BY number
    LOOP
        INSERT INTO rookery.entities (roster_version, roster_floor, record_bytes, host, localpart, credentials)
        VALUES (versions[new.number], floors[new.number], coalesce(new.bytes, 0), new.host, new.localpart, new.credentials)
        ON CONFLICT DO NOTHING RETURNING id INTO new_id;
        ids[new.number] := new_id;
        are_new[new.number] := FOUND;
        IF is_retry AND NOT FOUND THEN
            are_new[new.number] := rookery.create_entity(true, new.host, new.localpart, new.credentials);
        END IF;
    END LOOP;

    INSERT INTO rookery.roster_items
    SELECT ids[number], removed, contact, item
    FROM unnest(contact_entities, contacts, items, removals) AS _ (number, contact, item, removed)
    WHERE ids[number] IS NOT NULL;

    WITH stored AS (
        INSERT INTO rookery.records (entity, kind, name, value)
        SELECT ids[number], kind, name, value
        FROM unnest(record_entities, kinds, names, new_values) AS _ (number, kind, name, value)
        WHERE ids[number] IS NOT NULL
        RETURNING id, entity, kind, name
    )
    INSERT INTO rookery.search_terms
    SELECT DISTINCT id, hosts[owner], stored.kind, field, term
    FROM unnest(term_records, term_fields, terms) AS _ (number, field, term)
    JOIN unnest(record_entities, kinds, names) WITH ORDINALITY AS given (owner, kind, name, number) USING (number)
    JOIN stored ON entity = ids[owner] AND stored.kind = given.kind AND stored.name = given.name;
    RETURN are_new;
END $$;

-- Adds messages to logs that no node uses. The first four arrays list the logs, with the ids that their last ids are raised
-- to. Messages refer to them by number, from 1. Within one log, sort keys rise. Repeating a call changes nothing.
CREATE FUNCTION rookery.import_logs(
    hosts text[], localparts text[], end_keys bigint[], end_salts bigint[], log_numbers integer[], foreign_ids text[],
    sort_keys bigint[], salts bigint[], dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[]
) RETURNS boolean LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
SET work_mem = '16MB' AS $$
DECLARE
    ids bigint[];
    newest_keys bigint[];
    added record;
BEGIN
    LOOP
        SELECT array_agg(coalesce(id, 0) ORDER BY number), array_agg(coalesce(newest_key, -1) ORDER BY number)
        INTO ids, newest_keys
        FROM unnest(hosts, localparts) WITH ORDINALITY AS wanted (host, localpart, number)
        LEFT JOIN LATERAL (
            SELECT id, newest_key FROM rookery.logs
            WHERE host = wanted.host AND localpart = wanted.localpart FOR NO KEY UPDATE
        ) AS locked ON true;
        EXIT WHEN (0 = ANY (ids)) IS NOT TRUE;
        INSERT INTO rookery.logs (host, localpart)
        SELECT host, localpart FROM unnest(hosts, localparts, ids) AS wanted (host, localpart, id) WHERE id = 0
        ON CONFLICT DO NOTHING;
    END LOOP;

    WITH new AS MATERIALIZED (
        SELECT * FROM unnest(
            log_numbers, foreign_ids, sort_keys, salts, dedup_sessions, dedup_counts, receive_times, words_highs,
            words_lows, conversations, origins, correspondents, payloads, are_archived, resource_lists
        ) WITH ORDINALITY AS new (
            log_number, foreign_id, sort_key, salt, dedup_session, dedup_count, received, words_high,
            words_low, conversation, origin, correspondent, payload, is_archived, resources, number
        )
        WHERE NOT is_archived OR sort_key > newest_keys[log_number]
    ), to_archive AS (
        INSERT INTO rookery.archive
        SELECT ids[log_number], sort_key, salt, dedup_session, dedup_count, received, words_high,
            words_low, conversation, origin, correspondent, foreign_id, payload
        FROM new WHERE is_archived
    ), to_undelivered AS (
        INSERT INTO rookery.undelivered
        SELECT ids[log_number], sort_key, salt, dedup_session, dedup_count, received, is_archived,
            correspondent, resources, payload, foreign_id
        FROM new WHERE resources IS NOT NULL
        ON CONFLICT DO NOTHING
    ), to_deduplication_ids AS (
        -- Nobody resends a message of another server.
        INSERT INTO rookery.deduplication_ids
        SELECT ids[log_number], dedup_session, dedup_count, sort_key, salt
        FROM new WHERE foreign_id IS NULL AND sort_key >= rookery.key_at((end_keys[log_number] >> 20) - 3600000)
    )
    SELECT array_agg(log_number) AS numbers, array_agg(ids[log_number]) AS logs, array_agg(first_archived) AS firsts,
        array_agg(last_archived) AS lasts, array_agg(archived) AS counts, array_agg(newest_foreign) AS foreign_keys,
        array_agg(key_lead) AS key_leads
    INTO added
    FROM (
        SELECT log_number, min(number) FILTER (WHERE is_archived) AS first_archived,
            max(number) FILTER (WHERE is_archived) AS last_archived,
            count(*) FILTER (WHERE is_archived) AS archived,
            max(sort_key) FILTER (WHERE foreign_id IS NOT NULL) AS newest_foreign,
            max((sort_key >> 20) - received) AS key_lead
        FROM (
            SELECT log_number, number, is_archived, sort_key, foreign_id, received FROM new
            -- A log without new messages also gets its last id.
            UNION ALL SELECT generate_series(1, cardinality(ids)), NULL, NULL, NULL, NULL, NULL
        ) AS messages GROUP BY log_number
    ) AS totals;

    -- With outdated statistics, a join would read all logs.
    UPDATE rookery.logs SET (
        last_key, last_salt, first_key, first_salt, newest_key, newest_salt, archived_rows, oldest_stored_key,
        newest_foreign_key, max_key_lead
    ) = (
        SELECT greatest(last_key, end_keys[added.numbers[nth]]),
            CASE WHEN last_key >= end_keys[added.numbers[nth]] THEN last_salt ELSE end_salts[added.numbers[nth]] END,
            coalesce(first_key, sort_keys[added.firsts[nth]]), coalesce(first_salt, salts[added.firsts[nth]]),
            coalesce(sort_keys[added.lasts[nth]], newest_key), coalesce(salts[added.lasts[nth]], newest_salt),
            archived_rows + added.counts[nth], coalesce(oldest_stored_key, sort_keys[added.firsts[nth]]),
            greatest(newest_foreign_key, added.foreign_keys[nth]), greatest(max_key_lead, added.key_leads[nth])
        FROM (SELECT array_position(added.logs, id) AS nth OFFSET 0) AS _
    ) WHERE id = ANY (ids);
    RETURN true;
END $$;

-- The last id, and the numbers of undelivered and archived messages, of each log in order.
CREATE FUNCTION rookery.log_sizes(hosts text[], localparts text[])
RETURNS TABLE (end_key bigint, end_salt bigint, undelivered bigint, archived bigint)
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off AS $$
BEGIN
    RETURN QUERY SELECT last_key, last_salt, (SELECT count(*) FROM rookery.undelivered WHERE log = id),
        coalesce(archived_rows, 0)
    FROM unnest(hosts, localparts) WITH ORDINALITY AS wanted (host, localpart, number)
    LEFT JOIN LATERAL (
        SELECT * FROM rookery.logs WHERE host = wanted.host AND localpart = wanted.localpart LIMIT 1
    ) AS stored ON true
    ORDER BY number;
END $$;

-- Whether a standby can confirm commits, and no other receiver can. Each write asks twice, and commit_confirmers copies the
-- state of every server process. So the session remembers, for a second, the receivers for which the answer was yes.
CREATE FUNCTION rookery.has_only_standbys() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    names text := current_setting('synchronous_standby_names');
    state text := floor(date_part('epoch', now()))::text || ':' || names;
    receivers integer[] := ARRAY(
        SELECT ARRAY[pid, sync_priority, num_nulls(flush_lsn), num_nulls(replay_lsn)] FROM pg_stat_get_wal_senders());
BEGIN
    state := state || receivers::text;
    IF state = current_setting('rookery.standbys', true) THEN
        RETURN true;
    ELSIF names <> '' AND (SELECT bool_and(is_standby) FROM rookery.commit_confirmers()) THEN
        RETURN set_config('rookery.standbys', state, false) IS NOT NULL;
    END IF;
    RETURN false;
END $$;

-- Lets the roles that may read the archive read this one of its tables too, as pg_dump does.
CREATE FUNCTION rookery.grant_to_readers(name text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    reader text;
BEGIN
    FOR reader IN
        SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = 'rookery.archive'::regclass AND privilege_type = 'SELECT' AND pg_get_userbyid(grantee) <> current_user
    LOOP
        EXECUTE format('GRANT SELECT ON rookery.%I TO %s', name, reader);
    END LOOP;
END $$;

-- A role that may create functions or operators in `public` could have them run in place of the built-in ones. A body
-- that is written with RETURN is resolved when it is created. The list leaves an administrator's own functions alone.
DO $$
DECLARE
    signature regprocedure;
BEGIN
    FOR signature IN
        SELECT oid FROM pg_proc WHERE pronamespace = 'rookery'::regnamespace AND prosqlbody IS NULL AND proname = ANY (
            '{add_partitions, append, append_one, append_unless_locked, await_standby, begin_write, blocker_of,
            commit_confirmers, copy_grants, create_entity, delete_archived, disable_truncation,
            drop_expired_partition, drop_partition, due_logs, erase_log, expire_deduplication_ids, find_foreign,
            grant_to_readers, has_only_standbys, import_entities, import_entity, import_logs, import_messages,
            is_expired, is_fenced, is_sparse, key_at, lease_retention, lock_briefly, lock_partition, log_sizes,
            look_up_entities, mark_log, mark_old_logs, mark_undelivered, marks_of, open_entities, open_log,
            partition_named, past_key, purge_erased_log, purge_limit, read_archive, read_entity, read_undelivered,
            repeat_change, replace_message, require_durability, require_receipts, require_writer, rewrite_partition,
            standby_fault, start_rewrite, trim_log, update_many_records, update_records, update_roster, write_fault}')
    LOOP
        EXECUTE format('ALTER FUNCTION %s SET search_path = pg_catalog, pg_temp', signature);
    END LOOP;
END $$;

-- Takes messages out of a log's archive, and returns how many were in it. Their undelivered copies stay.
CREATE FUNCTION rookery.unarchive(log_host text, log_localpart text, sort_keys bigint[], salts bigint[]) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET enable_seqscan = off
SET enable_bitmapscan = off SET enable_sort = off SET enable_indexscan = on SET jit = off AS $$
DECLARE
    state rookery.logs;
    low bigint;
    high bigint;
    places tid[];
    removed bigint[];
    oldest record;
    newest record;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart FOR NO KEY UPDATE;
    IF state.first_key IS NULL THEN
        RETURN 0;
    END IF;
    SELECT greatest(min(it), state.first_key), max(it) INTO low, high FROM unnest(sort_keys) AS it;
    -- The order forces the primary key. With stale statistics, a plain DELETE reads all of another index.
    SELECT array_agg(place), coalesce(array_agg(sort_key), '{}') INTO places, removed FROM (
        SELECT ctid AS place, sort_key FROM rookery.archive
        WHERE log = state.id AND sort_key BETWEEN low AND high AND sort_key + 0 = ANY (sort_keys)
            AND salt = salts[array_position(sort_keys, sort_key)]
        ORDER BY sort_key FOR UPDATE
    ) AS _;
    PERFORM set_config('enable_indexscan', 'off', true);
    DELETE FROM rookery.archive
    WHERE ctid = ANY (places) AND log = state.id AND sort_key BETWEEN low AND high AND sort_key = ANY (removed);
    PERFORM set_config('enable_indexscan', 'on', true);
    UPDATE rookery.undelivered SET was_archived = false WHERE log = state.id AND sort_key = ANY (removed);
    SELECT sort_key, salt INTO oldest FROM rookery.read_archive(log_host, log_localpart, 0, NULL, false, 0, 0);
    SELECT sort_key, salt INTO newest FROM rookery.read_archive(log_host, log_localpart, 0, NULL, true, 0, 0);
    -- An empty archive keeps newest_key, which also bounds its expired rows.
    UPDATE rookery.logs SET first_key = oldest.sort_key, first_salt = oldest.salt,
        newest_key = coalesce(newest.sort_key, newest_key), newest_salt = coalesce(newest.salt, newest_salt),
        archived_rows = CASE WHEN oldest.sort_key IS NULL THEN 0 ELSE archived_rows - cardinality(removed) END
    WHERE id = state.id;
    RETURN cardinality(removed);
END $$;
