-- Cheaper small writes. At light load a transaction has one message, and starting its statements costs more than running
-- them. An assignment starts no executor, unlike PERFORM.

CREATE OR REPLACE FUNCTION rookery.require_durability(needs_standby boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    commit_mode text := current_setting('synchronous_commit');
    -- PostgreSQL reports a cancelled wait for the standby only with a warning.
    unused text := set_config('client_min_messages', 'warning', true);
BEGIN
    IF NOT needs_standby THEN
        IF commit_mode = 'off' THEN
            unused := set_config('synchronous_commit', 'local', true);
        END IF;
    ELSIF rookery.standby_fault() IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no synchronous standby';
    ELSIF commit_mode NOT IN ('on', 'remote_apply') THEN
        unused := set_config('synchronous_commit', 'on', true);
    END IF;
    RETURN true;
END $$;

-- Begins a write. The ticket holds: 1 if a standby is needed; the writer; the number of its last acknowledged write;
-- the number of this write; and then the argument for require_receipts.
CREATE OR REPLACE FUNCTION rookery.begin_write(ticket bigint[]) RETURNS boolean
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    unused text;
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
    RETURN rookery.require_durability(ticket[1] = 1);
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

-- There is no new table, but this also grants the new function.
SELECT rookery.copy_grants('rookery.receipts');
INSERT INTO rookery.schema_revisions (version) VALUES (11);
