CREATE TABLE sites (
  id       TEXT PRIMARY KEY,           -- secret, because whoever knows it can manage the site
  host     TEXT NOT NULL,              -- several sites may ask for one host
  title    TEXT NOT NULL,
  token    TEXT NOT NULL,              -- the value of the TXT record that proves control of the host
  verified INTEGER NOT NULL DEFAULT 0, -- 1 for the site that proved it last
  created  INTEGER NOT NULL DEFAULT (unixepoch())
);
CREATE INDEX sites_by_host ON sites (host);
