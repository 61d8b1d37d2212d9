-- The records that may have lost their last reader, and are then overwritten (log/erasing.rs).
--
-- Like foreign_ids.sql, this runs at every start, and is no part of the schema's version.
CREATE TABLE IF NOT EXISTS obsolete (
    segment INTEGER NOT NULL,
    offset INTEGER NOT NULL,
    PRIMARY KEY (segment, offset)
) STRICT, WITHOUT ROWID;

CREATE TRIGGER IF NOT EXISTS obsolete_follows_rows AFTER DELETE ON rows BEGIN
    INSERT OR IGNORE INTO obsolete VALUES (old.segment, old.offset);
END;

-- One row: the part of the log that was indexed without `obsolete`, and is still to be searched for such records.
CREATE TABLE IF NOT EXISTS unswept AS
SELECT 0 AS segment, 0 AS offset, segment AS end_segment, offset AS end_offset FROM state;
