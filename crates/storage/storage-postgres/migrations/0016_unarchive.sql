-- Removal of single messages from an archive.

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

-- There is no new table, but this also grants the new function.
SELECT rookery.copy_grants('rookery.receipts');
INSERT INTO rookery.schema_revisions (version) VALUES (16);
