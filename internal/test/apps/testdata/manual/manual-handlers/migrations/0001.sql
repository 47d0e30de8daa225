CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT);
CREATE TABLE orders (product INTEGER);
CREATE TABLE hits (point TEXT);
CREATE TABLE guests AS SELECT 'Anna' AS name;
CREATE TABLE products AS SELECT 1 AS id, 100 AS stock;
