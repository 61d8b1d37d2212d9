-- Restores and imports write many entities or logs in one statement. import_entity and import_messages remain for
-- release 0.1.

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

-- There is no new table, but this also grants the new functions.
SELECT rookery.copy_grants('rookery.receipts');
INSERT INTO rookery.schema_revisions (version) VALUES (12);
