CREATE TABLE members (name TEXT);
CREATE TABLE events (title TEXT);
CREATE TABLE notes (id TEXT, member TEXT);
CREATE TABLE photos (id TEXT, member TEXT);
CREATE TABLE payments (id TEXT, charge TEXT);
CREATE TABLE mails (id TEXT PRIMARY KEY);
CREATE TABLE ticks (id INTEGER);
INSERT INTO members VALUES ('member');
INSERT INTO events VALUES ('Picnic'), ('Annual meeting');
