CREATE TABLE notes (id INTEGER PRIMARY KEY, author INTEGER NOT NULL, text TEXT NOT NULL);
CREATE INDEX notes_by_author ON notes (author);
INSERT INTO notes VALUES (1, 0, 'Welcome');
