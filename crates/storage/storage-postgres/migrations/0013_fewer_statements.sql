-- Fewer and simpler statements for each write, and for each entity that is opened.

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
    ELSIF NOT rookery.has_only_standbys() AND rookery.standby_fault() IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'no synchronous standby';
    ELSIF commit_mode NOT IN ('on', 'remote_apply') THEN
        unused := set_config('synchronous_commit', 'on', true);
    END IF;
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION rookery.mark_undelivered() RETURNS trigger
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

-- One statement locks all logs, one raises their epochs, and one reads all entities.
CREATE OR REPLACE FUNCTION rookery.open_entities(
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

-- There is no new table, but this also grants the new function.
SELECT rookery.copy_grants('rookery.receipts');
INSERT INTO rookery.schema_revisions (version) VALUES (13);
