CREATE TABLE items (id INTEGER PRIMARY KEY, shelf INTEGER, name TEXT, cents INTEGER);

WITH RECURSIVE numbers (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM numbers WHERE n < 99)
INSERT INTO items SELECT n, n % 2, 'item ' || n, 37 * n FROM numbers;
