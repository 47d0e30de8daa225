import { DurableObject, env } from 'cloudflare:workers';
import { errorName, fresh, outcome, show, sleep } from './helpers.js';

const keys = async (storage, options) => [...(await storage.list(options)).keys()].join(' ');

/** Each case runs in a new object. */
const cases = {
  async 'get, put and delete'(storage) {
    const put = await storage.put({ b: 2, a: 1, c: 3 });
    return show([put, await storage.get('a'), await storage.get('x'), await storage.get(['c', 'x', 'a']), await storage.delete('a'), await storage.delete('a'), await storage.delete(['b', 'x']), await storage.list()]);
  },
  async values(storage) {
    const values = [null, -0, NaN, 2n ** 70n, 'a\0😀\ud800', new Date(5), /a/g, new Map([[1, new Set([2])]]), Uint16Array.of(258), new RangeError('r'), { a: undefined }, new (class { x = 1; })()];
    for (const [i, value] of values.entries()) await storage.put(`${i}`, value);
    return [show(await Promise.all(values.map((_, i) => storage.get(`${i}`)))), await errorName(() => storage.put('f', () => {})), await errorName(() => storage.put('u', undefined))];
  },
  // The host passes 64 KiB at a time, and a value that fits is read on a path of its own.
  'values and keys of any length'({ kv }) {
    const survives = (key, value) => (kv.put(key, value), kv.get(key) === value);
    const lengths = [0, 1, 65527, 65528, 65529, 65530, 65531, 140000];
    const longKey = 'k'.repeat(30000);
    return [lengths.map((n) => survives('k', 'a'.repeat(n))), survives('k', '\ufeffé1'), show(kv.get(longKey)), survives(longKey, 11), survives(longKey, 1n)];
  },
  async 'values are copies'(storage) {
    const value = { n: 1 };
    storage.put('k', value);
    value.n = 2;
    (await storage.get('k')).n = 3;
    return storage.get('k');
  },
  'shared and cyclic values'({ kv }) {
    const copy = (value) => (kv.put('k', value), kv.get('k'));
    const shared = { n: 1 };
    const cyclic = { shared };
    cyclic.self = cyclic;
    const [pair, cycle, sparse] = [[shared, shared], cyclic, Object.assign([], { 2: 'c' })].map(copy);
    return [pair[0] === pair[1], cycle.self === cycle, 0 in sparse, sparse.length, copy(new Error('e', { cause: 5 })).cause, show(copy(Object('a'))), show(copy(JSON.parse('{"__proto__":1}')))];
  },
  'invalid arguments reject': (storage) => Promise.all([storage.get(), storage.put('k'), storage.list({ limit: -1 }), storage.setAlarm(0), storage.setAlarm(1e15)].map((promise) => errorName(() => promise))),
  async 'concurrent and nested transactions'(storage) {
    const log = [];
    await Promise.all([1, 2, 3].map((n) => storage.transaction(async (txn) => (log.push(n), await txn.put(`k${n}`, 1), await sleep(5), log.push(n), n === 2 && txn.rollback()))));
    await storage.transaction(async (txn) => {
      await txn.put('outer', 1);
      await outcome(() => storage.transaction(async (inner) => (await inner.put('failed', 1), await inner.setAlarm(4e12), Promise.reject(new Error('no')))));
      await storage.transaction((inner) => inner.put('inner', 1));
    });
    return [log, await keys(storage), await storage.getAlarm()];
  },
  async list(storage) {
    await storage.put(Object.fromEntries(['', 'a', 'a/1', 'a/2', 'b', 'B', 'é', '\uffff', '😀'].map((key) => [key, 1])));
    const all = [{}, { prefix: 'a/' }, { start: 'a/1', end: 'b' }, { startAfter: 'a/1', limit: 2 }, { reverse: true, limit: 3 }, { reverse: true, prefix: 'a', end: 'a/2' }, { start: 'b', end: 'a' }];
    return [await Promise.all(all.map((options) => keys(storage, options))), await errorName(() => keys(storage, { limit: 0 })), await errorName(() => keys(storage, { start: 'a', startAfter: 'a' }))];
  },
  async 'synchronous key-value API'(storage) {
    const { kv } = storage;
    kv.put('a', { n: 1 });
    await storage.put('b', 2);
    return show([kv.get('a'), kv.get('x'), [...kv.list()], [...kv.list({ reverse: true, limit: 1 })], kv.delete('a'), kv.delete('a'), await storage.get('a')]);
  },
  async deleteAll(storage) {
    await storage.put('a', 1);
    await storage.setAlarm(Date.now() + 1e6);
    storage.sql.exec('CREATE TABLE t (a)');
    await storage.deleteAll();
    await storage.sync();
    return [await keys(storage), await storage.getAlarm(), await outcome(() => storage.sql.exec('SELECT * FROM t'))];
  },
  async transaction(storage) {
    const committed = await storage.transaction(async (txn) => (await txn.put('kept', 1), await sleep(5), txn.get('kept')));
    const failed = await outcome(() => storage.transaction(async (txn) => (await txn.put('failed', 1), storage.put('direct', 1), Promise.reject(new Error('no')))));
    const rolledBack = await storage.transaction(async (txn) => (await txn.put('undone', 1), txn.rollback(), errorName(() => txn.get('kept'))));
    return [committed, failed, rolledBack, await keys(storage)];
  },
  async transactionSync(storage) {
    const { sql } = storage;
    const insert = (n) => sql.exec('INSERT INTO t VALUES (?)', n).rowsWritten;
    const fail = (n) => storage.transactionSync(() => (insert(n), sql.exec('not SQL')));
    sql.exec('CREATE TABLE t (n)');
    const nested = storage.transactionSync(() => (insert(1), outcome(() => fail(2)), insert(3)));
    return [nested, await outcome(() => fail(4)), sql.exec('SELECT n FROM t').toArray()];
  },
  async cursors({ sql }) {
    const rows = sql.exec('CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO t (name) VALUES (?), (?), (?) RETURNING id', 'a', 'b', 'c').toArray();
    const cursor = sql.exec('SELECT * FROM t');
    return [
      rows, cursor.columnNames, cursor.next(), cursor.raw().next(), [...cursor], cursor.next(), cursor.rowsRead, cursor.rowsWritten, sql.exec('SELECT count(*) AS n FROM t').one(),
      sql.exec('SELECT id, name FROM t').raw().toArray(), await outcome(() => sql.exec('SELECT * FROM t').one()), await outcome(() => sql.exec('SELECT 1 WHERE 0').one()), sql.databaseSize > 0,
    ];
  },
  'SQL values': ({ sql }) => [1, 1.5, 2 ** 53, 'é\0😀', null, undefined, true, Uint8Array.of(1, 2, 3).subarray(1), new ArrayBuffer(0)].map((value) => show(sql.exec('SELECT ?1 AS v, typeof(?1) AS type', value).one())),
  async 'SQL errors'({ sql }) {
    sql.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES parent); INSERT INTO parent VALUES (1)');
    const messages = ['INSERT INTO parent VALUES (1)', 'INSERT INTO child VALUES (2)', 'SELECT missing FROM parent', 'SELECT ?'].map((query) => outcome(() => sql.exec(query).toArray()));
    const refused = ['BEGIN', 'SAVEPOINT a', "ATTACH ':memory:' AS other", 'CREATE TABLE _cf_own (a)', ''].map((query) => errorName(() => sql.exec(query).toArray()));
    return Promise.all([...messages, ...refused]);
  },
  'SQL features'({ sql }) {
    sql.exec("CREATE VIRTUAL TABLE docs USING fts5(body); INSERT INTO docs VALUES ('red fox'), ('blue hen'); CREATE TABLE t (a TEXT NOT NULL)");
    return ["SELECT body FROM docs WHERE docs MATCH 'fox'", `SELECT value FROM json_each('[1,"b"]')`, 'PRAGMA table_info(t)', "SELECT name FROM sqlite_master WHERE name = 't'"].map((query) => sql.exec(query).toArray());
  },
};

export class Store extends DurableObject {
  alarm() {}

  async run(name) {
    return JSON.stringify(await cases[name](this.ctx.storage));
  }
}

export default Object.fromEntries(Object.keys(cases).map((name) => [name, async () => JSON.parse(await fresh(env.STORE).run(name))]));
