-- Serving many entities in one statement. Each function returns one row for each entity, in order.
--
-- Where an entity has a list, the lists of all are joined in one array. That of entity n follows offsets[n], and ends at
-- offsets[n + 1].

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
CREATE FUNCTION rookery.open_entities(
    hosts text[], localparts text[], epochs bigint[], offsets integer[], wanted_kinds text[]
) RETURNS TABLE (
    entity_id bigint, entity_credentials bytea, version bigint, floor bigint,
    contacts text[], items bytea[], removals bigint[],
    record_ids bigint[], kinds text[], names bytea[], record_values bytea[],
    log_epoch bigint, tail_key bigint, tail_salt bigint, owed bigint, outcome text
) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    IF cardinality(hosts) > 1 THEN
        -- Do not keep the other entities waiting. The caller retries each alone.
        PERFORM set_config('lock_timeout', '50ms', true);
    END IF;
    FOR n IN 1..cardinality(hosts) LOOP
        outcome := 'missing';
        IF epochs[n] IS NULL THEN
            SELECT epoch, last_key, last_salt, (SELECT count(*) FROM rookery.undelivered WHERE log = id)
            INTO log_epoch, tail_key, tail_salt, owed
            FROM rookery.logs WHERE host = hosts[n] AND localpart = localparts[n];
            outcome := 'found';
        ELSIF EXISTS (SELECT FROM rookery.entities WHERE host = hosts[n] AND localpart = localparts[n]) THEN
            SELECT * INTO log_epoch, tail_key, tail_salt, owed
            FROM rookery.open_log(hosts[n], localparts[n], epochs[n]);
            outcome := CASE
                WHEN log_epoch <> epochs[n] THEN 'fenced'
                -- At other levels the snapshot lacks the writes for which open_log has waited.
                WHEN current_setting('transaction_isolation') = 'read committed' THEN 'found'
                ELSE 'unread'
            END;
        END IF;
        IF outcome = 'found' THEN
            RETURN QUERY SELECT stored.*, log_epoch, tail_key, tail_salt, coalesce(owed, 0), outcome
            FROM rookery.read_entity(hosts[n], localparts[n], wanted_kinds[offsets[n] + 1:offsets[n + 1]]) AS stored;
            CONTINUE WHEN FOUND;
            outcome := 'missing';
        END IF;
        RETURN NEXT;
    END LOOP;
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

-- There is no new table, but this also grants the new functions.
SELECT rookery.copy_grants('rookery.receipts');
INSERT INTO rookery.schema_revisions (version) VALUES (10);
