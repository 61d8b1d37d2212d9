-- Entities (accounts, rooms, pubsub services and SIP domains) with their rosters and records.
-- Values of type bytea are versioned protobuf messages, except names and search terms.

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
    SELECT DISTINCT id, entity_host, kind, field, term
    FROM unnest(term_changes, term_fields, terms) AS _ (number, field, term)
    JOIN rookery.records ON id = record_ids[number];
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
) LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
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
        wanted_kinds := ARRAY(SELECT DISTINCT kind FROM rookery.records WHERE entity = entity_id);
    END IF;
    SELECT array_agg(id), array_agg(kind), array_agg(name), array_agg(value)
    INTO record_ids, kinds, names, record_values
    FROM rookery.records WHERE entity = entity_id AND kind = ANY (wanted_kinds);
    RETURN NEXT;
END $$;

INSERT INTO rookery.schema_versions (version) VALUES (5);
