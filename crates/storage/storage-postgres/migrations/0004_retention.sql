-- Partitions, retention and erasure.
--
-- Retention hides a log's expired messages by raising its first_key. A partition is dropped once no
-- log has a visible message in or before it.

-- Creates the partitions for these sort keys, each `days` long unless a neighbour is in the way.
-- Runs with its owner's rights, so that the server's role need not own the tables.
CREATE FUNCTION rookery.add_partitions(sort_keys bigint[], days integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    width bigint := rookery.key_at(days * 86400000::bigint);
    key bigint;
    part rookery.archive_partitions;
BEGIN
    LOCK TABLE rookery.archive_partitions IN SHARE ROW EXCLUSIVE MODE;
    FOREACH key IN ARRAY sort_keys LOOP
        CONTINUE WHEN EXISTS (
            SELECT FROM rookery.archive_partitions WHERE lower_key <= key AND key < upper_key);
        SELECT greatest(key - key % width, max(upper_key) FILTER (WHERE upper_key <= key)),
            least(key - key % width + width, min(lower_key) FILTER (WHERE lower_key > key))
        INTO part.lower_key, part.upper_key FROM rookery.archive_partitions;
        part.name := to_char(
            to_timestamp((part.lower_key >> 20) / 1000) AT TIME ZONE 'UTC', '"archive"_YYYY_MM_DD');
        -- Attaching a table does not block reads and appends, unlike CREATE TABLE … PARTITION OF.
        EXECUTE format('CREATE TABLE rookery.%I (LIKE rookery.archive)
            WITH (autovacuum_vacuum_insert_scale_factor = 0.02)', part.name);
        EXECUTE format('ALTER TABLE rookery.archive ATTACH PARTITION rookery.%I
            FOR VALUES FROM (%s) TO (%s)', part.name, part.lower_key, part.upper_key);
        INSERT INTO rookery.archive_partitions VALUES (part.*);
    END LOOP;
    RETURN true;
END $$;

-- Drops the oldest partition if it lies in the past and has no visible message. Returns its name.
-- Reads and appends wait behind the lock that this needs, so it gives up quickly.
CREATE FUNCTION rookery.drop_expired_partition() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '200ms' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    part rookery.archive_partitions;
BEGIN
    SELECT * INTO part FROM rookery.archive_partitions
    WHERE upper_key < rookery.key_at(extract(epoch FROM now() - interval '1 day')::bigint * 1000)
    ORDER BY lower_key LIMIT 1;
    IF NOT FOUND OR EXISTS (SELECT FROM rookery.logs WHERE first_key < part.upper_key) THEN
        RETURN NULL;
    END IF;
    LOCK TABLE rookery.archive_partitions IN SHARE ROW EXCLUSIVE MODE;
    LOCK TABLE ONLY rookery.archive IN ACCESS EXCLUSIVE MODE;
    -- A restore may have added old messages before the lock was granted.
    IF EXISTS (SELECT FROM rookery.logs WHERE first_key < part.upper_key) THEN
        RETURN NULL;
    END IF;
    EXECUTE format('DROP TABLE IF EXISTS rookery.%I', part.name);
    DELETE FROM rookery.archive_partitions WHERE lower_key = part.lower_key;
    -- The commit holds the lock, so it must not wait for a standby. A lost drop is repeated.
    PERFORM set_config('synchronous_commit', 'local', true);
    RETURN part.name;
EXCEPTION WHEN lock_not_available THEN
    RETURN NULL;
END $$;

-- Deletes up to `max_rows` of a log's archive rows with sort keys from `low` to `high`, oldest
-- first. Returns the sort key at which to continue, which is above `high` if no row is left.
CREATE FUNCTION rookery.delete_archived(log_id bigint, low bigint, high bigint, max_rows bigint)
RETURNS bigint
LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    part record;
    deleted bigint;
    last_deleted bigint;
BEGIN
    FOR part IN
        SELECT greatest(low, lower_key) AS first, least(high, upper_key - 1) AS last
        FROM rookery.archive_partitions WHERE upper_key > low AND lower_key <= high
        ORDER BY lower_key
    LOOP
        SELECT count(*), max(sort_key) INTO deleted, last_deleted FROM (
            SELECT sort_key FROM rookery.archive
            WHERE log = log_id AND sort_key BETWEEN part.first AND part.last
            ORDER BY sort_key LIMIT max_rows
        ) AS batch;
        CONTINUE WHEN deleted = 0;
        DELETE FROM rookery.archive
        WHERE log = log_id AND sort_key BETWEEN part.first AND last_deleted;
        max_rows := max_rows - deleted;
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
) LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    state rookery.logs;
    -- A partition that expired for this log a week ago still exists only because another log keeps
    -- its messages longer. This log's rows in it are then deleted one by one.
    purge_below bigint := (
        SELECT max(upper_key) FROM rookery.archive_partitions
        WHERE upper_key <= archive_cutoff - rookery.key_at(7 * 86400000));
    surplus bigint;
    last_removed bigint;
    due bigint;
BEGIN
    removed := 0;
    lost := 0;
    has_more := false;
    SELECT * INTO state FROM rookery.logs WHERE host = log_host AND localpart = log_localpart;
    IF (state.first_key < archive_cutoff OR state.archived_rows > max_archived
        OR state.oldest_stored_key < purge_below
        OR EXISTS (
            SELECT FROM rookery.undelivered WHERE log = state.id AND sort_key < delivery_cutoff)
    ) IS NOT TRUE THEN
        RETURN;
    END IF;
    PERFORM rookery.begin_write(needs_standby);
    SELECT * INTO state FROM rookery.logs WHERE id = state.id FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;

    surplus := state.archived_rows - max_archived;
    EXECUTE '
        SELECT count(*), max(sort_key) FILTER (WHERE number <= $4) FROM (
            SELECT sort_key, row_number() OVER (ORDER BY sort_key) AS number FROM rookery.archive
            WHERE log = $1 AND sort_key BETWEEN $2 AND $3 ORDER BY sort_key LIMIT $4 + 1
        ) AS oldest WHERE sort_key < $5 OR number <= $6'
    INTO due, last_removed
    USING state.id, state.first_key,
        CASE WHEN surplus > 0 THEN state.newest_key ELSE archive_cutoff END,
        max_rows, archive_cutoff, surplus;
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
        archived_rows = archived_rows - removed,
        oldest_stored_key =
            CASE WHEN state.oldest_stored_key <= newest_key THEN state.oldest_stored_key END
    WHERE id = state.id;

    WITH expired AS (
        DELETE FROM rookery.undelivered WHERE log = state.id AND sort_key = ANY (ARRAY(
            SELECT sort_key FROM rookery.undelivered
            WHERE log = state.id AND sort_key < delivery_cutoff ORDER BY sort_key LIMIT max_rows))
        RETURNING (was_archived AND sort_key >= state.first_key) IS TRUE AS is_archived
    )
    SELECT count(*) FILTER (WHERE NOT is_archived) INTO lost FROM expired;
    has_more := has_more OR EXISTS (
        SELECT FROM rookery.undelivered WHERE log = state.id AND sort_key < delivery_cutoff);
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
LANGUAGE plpgsql AS $$
DECLARE
    erased rookery.erased_logs;
BEGIN
    SELECT * INTO erased FROM rookery.erased_logs WHERE log_id IS NULL OR log = log_id
    LIMIT 1 FOR UPDATE;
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

INSERT INTO rookery.schema_versions (version) VALUES (4);
