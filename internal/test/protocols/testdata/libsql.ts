// Gives the same work to a local SQLite file and to the database, and compares the results.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { createClient, type Client, type InStatement } from '@libsql/client';

async function exercise(db: Client): Promise<unknown[]> {
  const seen: unknown[] = [];
  const look = async (statement: InStatement, on: Pick<Client, 'execute'> = db): Promise<void> => {
    const { columns, columnTypes, rows, rowsAffected, lastInsertRowid } = await on.execute(statement);
    seen.push({ columns, columnTypes, rows: rows.map((row) => Array.from(row)), rowsAffected, lastInsertRowid });
  };
  await db.executeMultiple(`CREATE TABLE t (id INTEGER PRIMARY KEY, v UNIQUE); CREATE TABLE log (id INTEGER REFERENCES t);
    CREATE TRIGGER logged AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.id); END; -- the end`);
  for (const value of [null, 2n ** 63n - 1n, -1.5e300, 'é"\n😀', new Uint8Array([0, 255])]) await look({ sql: 'INSERT INTO t (v) VALUES (?)', args: [value] });
  await look({ sql: 'SELECT :a AS a, @b AS b, $c AS c', args: { a: 1, b: 'b', c: null } });
  await db.batch(Array.from({ length: 2500 }, (_, i) => ({ sql: 'INSERT INTO t (v) VALUES (?)', args: [i] })), 'write');
  await assert.rejects(db.batch(['DELETE FROM log', 'INSERT INTO t (v) VALUES (1)']), { code: 'SQLITE_CONSTRAINT' });
  await assert.rejects(db.execute('SELECT * FROM missing'), /no such table/);
  seen.push((await db.batch(['SELECT count(*) FROM log'], 'read'))[0].rows[0][0]);
  for (const end of ['rollback', 'close', 'commit'] as const) {
    const tx = await db.transaction('write');
    await tx.execute({ sql: 'INSERT INTO t (v) VALUES (?)', args: [end] });
    await assert.rejects(tx.execute('INSERT INTO t (v) VALUES (1)'));
    await look('SELECT count(*) AS inside FROM t', tx);
    await look('SELECT count(*) AS outside FROM t');
    await tx[end]();
  }
  await db.migrate(['CREATE TABLE u AS SELECT * FROM t', 'DROP TABLE t']);
  await look('SELECT * FROM u');
  return seen;
}

const dir = mkdtempSync(`${tmpdir()}/libsql-`);
const db = createClient({ url: process.env.LIBSQL_URL!, authToken: process.env.LIBSQL_AUTH_TOKEN, intMode: 'bigint' });
assert.deepEqual(await exercise(db), await exercise(createClient({ url: `file:${dir}/db`, intMode: 'bigint' })));
rmSync(dir, { recursive: true });

await assert.rejects(db.batch(['DELETE FROM u'], 'read'), { code: 'SQLITE_READONLY' });
await db.execute('CREATE TABLE counter AS SELECT 0 AS n');
await Promise.all(Array.from({ length: 20 }, async () => {
  const tx = await db.transaction('write');
  const { rows } = await tx.execute('SELECT n FROM counter');
  await tx.execute({ sql: 'UPDATE counter SET n = ? + 1', args: [rows[0].n] });
  await tx.commit();
}));
assert.equal((await db.execute('SELECT n FROM counter')).rows[0].n, 20n);
