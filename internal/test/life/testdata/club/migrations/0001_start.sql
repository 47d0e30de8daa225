CREATE TABLE notes (id TEXT);
CREATE TABLE payments (id TEXT);
-- Triggers and steps run at least once, so their tables ignore repetitions.
CREATE TABLE members (id TEXT PRIMARY KEY ON CONFLICT IGNORE);
CREATE TABLE mails (id TEXT PRIMARY KEY ON CONFLICT IGNORE);
CREATE TABLE ticks (id TEXT PRIMARY KEY ON CONFLICT IGNORE);
CREATE TABLE orders (id TEXT);
