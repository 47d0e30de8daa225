CREATE TABLE sites (
  id      TEXT PRIMARY KEY, -- secret, because whoever knows it can manage the site
  host    TEXT NOT NULL UNIQUE,
  title   TEXT NOT NULL,
  created INTEGER NOT NULL DEFAULT (unixepoch())
);
