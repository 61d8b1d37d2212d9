-- Messages for accounts that are away are in the message log. The table `offline_messages` goes when the server has
-- moved its rows there (src/legacy_messages.rs); nothing is added to it, and nobody asks for its sums.

ALTER TABLE accounts DROP COLUMN offline_last;
ALTER TABLE accounts DROP COLUMN offline_held;
ALTER TABLE accounts DROP COLUMN offline_bytes;
