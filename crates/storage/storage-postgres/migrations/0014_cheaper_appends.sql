-- The same append with simpler plans. Arrays are unnested in select lists, because in FROM each is first copied to a
-- temporary table. Only a missing or locked row costs a second lookup.

CREATE OR REPLACE FUNCTION rookery.append_unless_locked(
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

INSERT INTO rookery.schema_revisions (version) VALUES (14);
