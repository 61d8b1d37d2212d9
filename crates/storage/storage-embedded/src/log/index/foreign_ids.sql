-- The archive ids that imported messages had on another server.
--
-- This runs at every start, and is no part of the schema's version: earlier releases ignore the table, and the trigger
-- keeps it correct while they run.
CREATE TABLE IF NOT EXISTS foreign_ids (
    account INTEGER NOT NULL,
    ord INTEGER NOT NULL,
    id TEXT NOT NULL,
    PRIMARY KEY (account, ord)
) STRICT, WITHOUT ROWID;

CREATE INDEX IF NOT EXISTS foreign_ids_by_id ON foreign_ids (account, id);

CREATE TRIGGER IF NOT EXISTS foreign_ids_follow_rows AFTER DELETE ON rows BEGIN
    DELETE FROM foreign_ids WHERE account = old.account AND ord = old.ord;
END;
