CREATE TABLE products AS SELECT 'tea' AS name, 100 AS stock;
