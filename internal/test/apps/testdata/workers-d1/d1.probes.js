import { env } from 'cloudflare:workers';

const db = env.DB;
const q = (sql, ...values) => db.prepare(sql).bind(...values);
const outcome = async (call) => {
  try {
    return await call();
  } catch (error) {
    return [String(error), error.cause?.message];
  }
};
const summary = ({ success, results, meta }) => [success, results, meta.changes, meta.changed_db, typeof meta.duration, meta.size_after > 0];

export default {
  async 'results and meta'() {
    const created = await q('CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT UNIQUE NOT NULL, age CHECK (age >= 0))').run();
    const inserted = await q('INSERT INTO users (name) VALUES (?), (?) RETURNING id', 'Ann', 'Bo ☕').run();
    const all = await q('SELECT * FROM users').all();
    return [summary(created), summary(inserted), inserted.meta.last_row_id, summary(all), all.meta.rows_read, summary(await q('DELETE FROM users WHERE 0').run())];
  },
  async 'first and raw'() {
    const users = q('SELECT id, name, age, id + 1 AS id FROM users');
    const none = q('SELECT id FROM users WHERE 0');
    return [
      await users.first(), await users.first('name'), await users.first('age'), await outcome(() => users.first('missing')), await none.first(), await none.first('x'),
      await users.raw(), await users.raw({ columnNames: true }), await none.raw({ columnNames: true }),
    ];
  },
  async 'value types'() {
    const values = [1, 1.5, -0, 2 ** 53, 1e300, NaN, '', 'a\0é😀', true, null, [1, 2], [], Uint8Array.of(0, 255, 7).subarray(1), Uint16Array.of(258), new ArrayBuffer(2)];
    const rows = [];
    for (const value of values) rows.push(await q('SELECT ?1, typeof(?1), CAST(?1 AS TEXT) = ?1', value).raw());
    return [rows, await q(`SELECT 9007199254740993, x'', CAST(x'41ff' AS TEXT), "quoted", CAST(? AS TEXT)`, 1).raw()];
  },
  'invalid values': () => Promise.all([undefined, 1n, {}, [256], ['a']].map((value) => outcome(() => q('SELECT ?', value)))),
  async errors() {
    const statements = [
      q('SELEC 1'), q('SELECT * FROM missing'), q('SELECT nope FROM users'), q('SELECT ?'), q('SELECT 1', 1), q(' '), q('SELECT json(?)', '{'),
      q("INSERT INTO users (name) VALUES ('Ann')"), q("INSERT INTO users VALUES (1, 'x', 1)"), q('INSERT INTO users (name) VALUES (NULL)'),
      q('UPDATE users SET age = -1'), q("ATTACH 'other' AS other"), q('PRAGMA writable_schema = ON'),
    ];
    const results = [];
    for (const statement of statements) results.push(await outcome(() => statement.all()));
    return results;
  },
  async batch() {
    const add = db.prepare('INSERT INTO users (name) VALUES (?)');
    const failed = await outcome(() => db.batch([add.bind('Cy'), add.bind('Ann')]));
    const script = await outcome(() => q("INSERT INTO users (name) VALUES ('Di'); INSERT INTO users (name) VALUES ('Ann')").run());
    const done = await db.batch([add.bind('Ed'), q('SELECT name, last_insert_rowid() AS last, changes() AS n FROM users ORDER BY id')]);
    return [failed, script, done.map(summary), await outcome(() => db.batch([]))];
  },
  async 'foreign keys'() {
    await q('CREATE TABLE posts (author REFERENCES users ON DELETE CASCADE)').run();
    await q('PRAGMA foreign_keys = OFF').run();
    const refused = await outcome(() => q('INSERT INTO posts VALUES (50)').run());
    await db.batch([q('PRAGMA defer_foreign_keys = ON'), q('INSERT INTO posts VALUES (50)'), q("INSERT INTO users VALUES (50, 'Flo', 1)")]);
    return [refused, summary(await q('DELETE FROM users WHERE id = 50').run()), await q('PRAGMA table_info(posts)').raw()];
  },
  async exec() {
    const { count } = await db.exec('CREATE VIRTUAL TABLE docs USING fts5(body)\nINSERT INTO docs VALUES (\'green tea\');\n');
    return [count, await outcome(() => db.exec('INSERT INTO nowhere VALUES (1)')), await q("SELECT snippet(docs, 0, '[', ']', '', 3) FROM docs('tea')").raw()];
  },
  async 'calls keep their order'() {
    const results = await Promise.all([q('CREATE TABLE log (n)').run(), ...[1, 2, 3].flatMap((n) => [q('INSERT INTO log VALUES (?)', n).run(), q('SELECT sum(n) FROM log').raw()])]);
    return results.filter(Array.isArray);
  },
  async 'large and concurrent calls'() {
    const echo = async (text) => (await q('SELECT ? AS text', text).first('text')) === text;
    const sizes = [1, 21_000, 22_000, 65_000, 66_000, 300_000];
    const echoed = await Promise.all(sizes.flatMap((size) => [echo('a'.repeat(size)), echo('☕'.repeat(size))]));
    // More calls than the limit of open requests, with short and long results.
    const rows = await Promise.all(Array.from({ length: 40 }, (_, i) => q('SELECT hex(zeroblob(?)) AS text', 1000 * i).first('text')));
    return [echoed, rows.map((text) => text.length)];
  },
  async sessions() {
    const session = db.withSession('first-primary');
    const before = session.getBookmark();
    await session.prepare('INSERT INTO log VALUES (4)').run();
    const bookmark = session.getBookmark();
    const next = db.withSession(bookmark);
    return [before, typeof bookmark, await next.prepare('SELECT count(*) FROM log').raw(), next.getBookmark() >= bookmark, db.withSession().getBookmark()];
  },
};

export const unsupported = {
  dump: [() => db.dump(), /perigee sql export/],
};
