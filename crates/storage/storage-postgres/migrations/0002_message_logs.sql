-- Message logs: the archive and the undelivered messages of each account, room and pubsub service.
--
-- A message id has two halves. The sort key is the time in milliseconds since 1970, shifted left by
-- 20 bits, plus a counter. The salt is random. Unsigned numbers are stored with the same bits.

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
CREATE FUNCTION rookery.append(
    hosts text[], localparts text[], epochs bigint[],
    log_numbers integer[], sort_keys bigint[], salts bigint[],
    dedup_sessions bigint[], dedup_counts bigint[], receive_times bigint[],
    words_highs bigint[], words_lows bigint[], conversations integer[], origins integer[],
    correspondents text[], payloads bytea[], are_archived boolean[], resource_lists bytea[],
    confirmed_log_numbers integer[], confirmed_keys bigint[], confirmed_salts bigint[]
) RETURNS TABLE (message_number bigint, reason text, high bigint, low bigint)
LANGUAGE plpgsql
-- One plan serves all batches. It looks up each row by index, whatever the statistics say.
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off
SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off SET work_mem = '16MB' AS $$
DECLARE
    ids bigint[];
    stored_epochs bigint[];
    last_keys bigint[];
    last_salts bigint[];
    needs_new_logs boolean;
BEGIN
    LOOP
        SELECT array_agg(coalesce(id, 0) ORDER BY number),
            array_agg(coalesce(epoch, 0) ORDER BY number),
            array_agg(coalesce(last_key, -1) ORDER BY number),
            array_agg(coalesce(last_salt, 0) ORDER BY number),
            bool_or(id IS NULL AND epochs[number] = 0)
        INTO ids, stored_epochs, last_keys, last_salts, needs_new_logs
        FROM unnest(hosts, localparts) WITH ORDINALITY AS wanted (host, localpart, number)
        LEFT JOIN LATERAL (
            SELECT id, epoch, last_key, last_salt FROM rookery.logs
            WHERE host = wanted.host AND localpart = wanted.localpart FOR NO KEY UPDATE
        ) AS locked ON true;
        EXIT WHEN NOT needs_new_logs;
        INSERT INTO rookery.logs (host, localpart)
        SELECT host, localpart
        FROM unnest(hosts, localparts, epochs, ids) AS wanted (host, localpart, epoch, id)
        WHERE id = 0 AND epoch = 0
        ON CONFLICT DO NOTHING;
    END LOOP;

    DELETE FROM rookery.undelivered AS stored
    USING unnest(confirmed_log_numbers, confirmed_keys, confirmed_salts)
        AS confirmed (log_number, sort_key, salt)
    WHERE stored.log = ids[log_number]
        AND stored.sort_key = confirmed.sort_key AND stored.salt = confirmed.salt;

    RETURN QUERY
    WITH checked AS MATERIALIZED (
        SELECT new.*, ids[log_number] AS log,
            earlier.sort_key AS earlier_key, earlier.salt AS earlier_salt,
            -- Duplicates come first: a retry must learn that its first attempt was stored, even if
            -- the log has a new writer by now.
            CASE
                WHEN earlier.sort_key IS NOT NULL THEN 'duplicate'
                WHEN epochs[log_number] <> stored_epochs[log_number] THEN 'fenced'
                WHEN new.sort_key <= last_keys[log_number] THEN 'out_of_order'
            END AS refusal
        FROM unnest(
            log_numbers, sort_keys, salts, dedup_sessions, dedup_counts, receive_times, words_highs,
            words_lows, conversations, origins, correspondents, payloads, are_archived,
            resource_lists
        ) WITH ORDINALITY AS new (
            log_number, sort_key, salt, dedup_session, dedup_count, received, words_high,
            words_low, conversation, origin, correspondent, payload, is_archived, resources, number
        )
        LEFT JOIN LATERAL (
            SELECT sort_key, salt FROM rookery.deduplication_ids
            WHERE log = ids[log_number]
                AND dedup_session = new.dedup_session AND dedup_count = new.dedup_count
                AND sort_key >= rookery.key_at(
                    greatest(new.received, last_keys[log_number] >> 20) - 3600000)
            LIMIT 1
        ) AS earlier ON true
    ), to_archive AS (
        INSERT INTO rookery.archive (
            log, sort_key, salt, dedup_session, dedup_count, received, words_high, words_low,
            conversation, origin, correspondent, payload)
        SELECT log, sort_key, salt, dedup_session, dedup_count, received, words_high, words_low,
            conversation, origin, correspondent, payload
        FROM checked WHERE refusal IS NULL AND is_archived
    ), to_undelivered AS (
        INSERT INTO rookery.undelivered
        SELECT log, sort_key, salt, dedup_session, dedup_count, received, is_archived,
            correspondent, resources, payload
        FROM checked WHERE refusal IS NULL AND resources IS NOT NULL
    ), to_deduplication_ids AS (
        INSERT INTO rookery.deduplication_ids
        SELECT log, dedup_session, dedup_count, sort_key, salt FROM checked WHERE refusal IS NULL
    ), to_logs AS (
        UPDATE rookery.logs SET
            last_key = sort_keys[added.last],
            last_salt = salts[added.last],
            first_key = coalesce(first_key, sort_keys[added.first_archived]),
            first_salt = coalesce(first_salt, salts[added.first_archived]),
            newest_key = coalesce(sort_keys[added.last_archived], newest_key),
            newest_salt = coalesce(salts[added.last_archived], newest_salt),
            archived_rows = archived_rows + added.archived,
            oldest_stored_key = coalesce(oldest_stored_key, sort_keys[added.first_archived]),
            max_key_lead = greatest(max_key_lead, added.key_lead)
        FROM (
            SELECT log, max(number) AS last,
                min(number) FILTER (WHERE is_archived) AS first_archived,
                max(number) FILTER (WHERE is_archived) AS last_archived,
                count(*) FILTER (WHERE is_archived) AS archived,
                max((sort_key >> 20) - received) AS key_lead
            FROM checked WHERE refusal IS NULL GROUP BY log
        ) AS added
        WHERE id = added.log
    )
    SELECT number, refusal,
        CASE refusal
            WHEN 'duplicate' THEN earlier_key
            WHEN 'fenced' THEN stored_epochs[log_number]
            ELSE last_keys[log_number]
        END,
        coalesce(earlier_salt, last_salts[log_number])
    FROM checked WHERE refusal IS NOT NULL;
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

INSERT INTO rookery.schema_versions (version) VALUES (2);
