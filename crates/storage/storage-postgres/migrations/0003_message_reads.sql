-- Paged reads of a message log.
--
-- A page ends after `max_rows` messages, or once their payloads reach `max_bytes`. If more messages
-- match, one more row follows, so that the caller knows that the page is not the last.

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
            WHERE log = $1 AND sort_key BETWEEN $2 AND $3 AND sort_key = candidate.sort_key OFFSET 0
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

    FOR part IN
        SELECT lower_key, upper_key FROM rookery.archive_partitions
        WHERE upper_key > low AND lower_key <= high AND low <= high
        ORDER BY CASE WHEN newest_first THEN -lower_key ELSE lower_key END
    LOOP
        FOR message IN EXECUTE query USING
            state.id, greatest(low, part.lower_key), least(high, part.upper_key - 1),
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
    END LOOP;
END $$;

-- Finds an archived message by its foreign id. Searches only the partitions with imported messages.
CREATE FUNCTION rookery.find_foreign(log_host text, log_localpart text, wanted text)
RETURNS TABLE (found_key bigint, found_salt bigint)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    state rookery.logs;
BEGIN
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    RETURN QUERY SELECT sort_key, salt FROM rookery.archive
    WHERE log = state.id AND foreign_id = wanted
        AND sort_key BETWEEN state.first_key AND state.newest_foreign_key
    -- Adding 0 keeps the planner from walking the primary key instead of the index of foreign ids.
    ORDER BY sort_key + 0 DESC LIMIT 1;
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

INSERT INTO rookery.schema_versions (version) VALUES (3);
