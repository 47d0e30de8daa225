// D1 on a replicated database. docs/reference/sql-api.md describes the requests. The host converts values and builds the rows, so a
// result costs one JSON.parse. The texts of errors are those of workerd, because libraries match them.
import { preparations } from '../runtime/rehearsal.ts';
import type { Reply } from '../runtime/reply.ts';
import { currentCaller, namingCaller, withCaller, type Caller } from '../web/stack-trace.ts';
import { toBase64 } from './bytes.ts';
import { bind } from './config.ts';
import { Connection, d1Error, type Answer, type Failure, type NamedConnection, type Parameter, type Result, type Statement } from './d1-connection.ts';

type Row = Record<string, unknown>;

const firstPrimary = 'first-primary';
const firstUnconstrained = 'first-unconstrained';
const blank = /^(\s|--.*(\n|$))*$/;

class D1DatabaseSession {
  readonly #connection: Connection;
  /** A bookmark or a constraint. It is undefined outside a session, where the manifest decides which copy answers. */
  #position: string | undefined;
  readonly #own: NamedConnection | undefined;

  constructor(connection: Connection, position?: string) {
    this.#connection = connection;
    this.#position = position;
    this.#own = position === undefined ? undefined : connection.openSession();
  }

  prepare(sql: string): D1PreparedStatement {
    return newStatement(this, sql, []);
  }

  async batch(statements: D1PreparedStatement[]): Promise<Perigee.D1Result[]> {
    const list = statements.map((s) => ({ sql: s.statement, params: s.params }));
    return await this._query(list, true, currentCaller(), (answer) => answer.results.map((result) => toD1Result(result, answer)));
  }

  exec(script: string): Promise<Perigee.D1ExecResult> {
    return namingCaller(this.#exec(script));
  }

  /** D1 takes each line for a statement. This accepts statements of several lines too. */
  async #exec(script: string): Promise<Perigee.D1ExecResult> {
    const lines = script.trim().split('\n');
    const asWhole = (): Promise<Answer> => this._send([{ sql: script }], false);
    // Such a script is not atomic, so it must not be tried twice.
    const controlsTransaction = /^\s*(begin|commit|end|rollback|savepoint|release)\b|;\s*(commit|release)\b/im.test(script);
    let answer = await (controlsTransaction ? asWhole() : this._send(lines.map((sql) => ({ sql })), false));
    if (!controlsTransaction && lines.length > 1 && /incomplete input|syntax error|unrecognized token/.test(answer.error?.message ?? '')) {
      const whole = await asWhole();
      if (!whole.error) answer = whole;
    }
    if (answer.error) {
      if (controlsTransaction) throw d1Error('D1_EXEC_ERROR', describe(answer.error));
      const failed = lines.filter((line) => !blank.test(line))[answer.error.statement];
      throw d1Error('D1_EXEC_ERROR', `Error in line ${lines.indexOf(failed) + 1}: ${failed}: ${describe(answer.error)}`);
    }
    return { count: answer.results.length, duration: answer.results.reduce((sum, result) => sum + result.duration_ms, 0) };
  }

  getBookmark(): string | null {
    return this.#position === undefined || this.#position === firstPrimary || this.#position === firstUnconstrained ? null : this.#position;
  }

  async _query<T>(statements: Statement[], objects: boolean, caller: Caller, convert: (answer: Answer) => T): Promise<T> {
    let read: Promise<Reply> | undefined;
    try {
      if (this.#position === undefined) read = this.#connection.beginRead(statements, objects);
      const answer: Answer = read ? JSON.parse((await read).text) : await this._send(statements, objects);
      if (answer.error) throw d1Error('D1_ERROR', describe(answer.error));
      return convert(answer);
    } catch (error) {
      throw withCaller(error, caller);
    } finally {
      if (read) this.#connection.endRead(read);
    }
  }

  _send(all: Statement[], objects: boolean): Promise<Answer> {
    const statements = all.length === 1 && all[0].sql >= 'A' && all[0].sql < '{' ? all : all.filter((s) => !blank.test(s.sql)); // most begin with a letter
    if (statements.length === 0) throw d1Error('D1_ERROR', 'No SQL statements detected.');
    const body = (): object => {
      if (this.#position === undefined) return { statements, d1: true, atomic: true, objects };
      const replica = this.#position !== firstPrimary;
      return { statements, d1: true, atomic: true, objects, replica, bookmark: this.getBookmark() ?? undefined };
    };
    return this.#connection.send(this.#own, statements, body, ({ bookmark, primary }) => {
      if (this.#position === undefined) return;
      // The primary's bookmark also replaces one that it did not issue, such as D1's own in an old cookie.
      const known = this.getBookmark();
      if (bookmark && (known === null || known < bookmark || (primary && known.length !== bookmark.length))) this.#position = bookmark;
    });
  }
}

export class D1Database {
  readonly #connection: Connection;
  readonly #primary: D1DatabaseSession;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#primary = new D1DatabaseSession(connection);
  }

  prepare(sql: string): D1PreparedStatement {
    return newStatement(this.#primary, sql, []);
  }

  batch(statements: D1PreparedStatement[]): Promise<Perigee.D1Result[]> {
    return this.#primary.batch(statements);
  }

  exec(script: string): Promise<Perigee.D1ExecResult> {
    return this.#primary.exec(script);
  }

  withSession(constraintOrBookmark?: string | null): D1DatabaseSession {
    return new D1DatabaseSession(this.#connection, constraintOrBookmark?.trim() || firstUnconstrained);
  }

  async dump(): Promise<ArrayBuffer> {
    throw d1Error('D1_DUMP_ERROR', 'dump() is not supported: use `perigee sql export`');
  }
}

class D1PreparedStatement {
  declare readonly dbSession: D1DatabaseSession;
  declare readonly statement: string;
  declare readonly params: Parameter[];

  bind(...values: unknown[]): D1PreparedStatement {
    for (let i = 0; i < values.length; i++) values[i] = toParameter(values[i]);
    return newStatement(this.dbSession, this.statement, values as Parameter[]);
  }

  first(column?: string): Promise<unknown> {
    return this.dbSession._query([{ sql: this.statement, params: this.params }], true, currentCaller(), (answer) => {
      const row = answer.results[0].rows[0] as Row | undefined;
      if (row === undefined) return null;
      if (column === undefined) return row;
      if (row[column] === undefined) throw new Error(`D1_COLUMN_NOTFOUND: Column not found (${column})`, { cause: new Error('Column not found') });
      return row[column];
    });
  }

  run(): Promise<Perigee.D1Result> {
    return this.all();
  }

  all(): Promise<Perigee.D1Result> {
    return this.dbSession._query([{ sql: this.statement, params: this.params }], true, currentCaller(), (answer) => toD1Result(answer.results[0], answer));
  }

  raw(options?: { columnNames?: boolean }): Promise<unknown[]> {
    return this.dbSession._query([{ sql: this.statement, params: this.params }], false, currentCaller(), (answer) => {
      const { columns, rows } = answer.results[0];
      if (options?.columnNames) rows.unshift(columns);
      return rows;
    });
  }
}

/** A literal costs a fraction of a constructor. */
function newStatement(dbSession: D1DatabaseSession, statement: string, params: Parameter[]): D1PreparedStatement {
  return { __proto__: D1PreparedStatement.prototype, dbSession, statement, params } as unknown as D1PreparedStatement;
}

function toParameter(value: unknown): Parameter {
  if (typeof value === 'number' || typeof value === 'string' || value === null) return value;
  if (typeof value === 'boolean') return value ? 1 : 0;
  if (value instanceof ArrayBuffer) return { blob: toBase64(new Uint8Array(value)) };
  if (value instanceof Uint8Array) return { blob: toBase64(value) };
  // D1 keeps the low byte of each element of any other view.
  if (ArrayBuffer.isView(value) || (Array.isArray(value) && value.every((b) => typeof b === 'number' && b >= 0 && b < 256))) {
    return { blob: toBase64(Uint8Array.from(value as ArrayLike<number>)) };
  }
  throw d1Error('D1_TYPE_ERROR', `Type '${typeof value}' not supported for value '${value}'`);
}

function toD1Result(result: Result, answer: Answer): Perigee.D1Result {
  return {
    success: true,
    meta: {
      served_by: 'perigee',
      served_by_region: answer.region ?? '',
      served_by_primary: answer.primary,
      timings: { sql_duration_ms: result.duration_ms },
      duration: result.duration_ms,
      changes: result.total_changes,
      last_row_id: result.last_row_id,
      changed_db: result.changed,
      size_after: answer.size,
      rows_read: result.rows_read,
      rows_written: result.total_changes,
    },
    results: result.rows as Row[],
  };
}

function describe({ message, name, extended_name: extended, offset }: Failure): string {
  if (message.startsWith('Wrong number of parameter bindings')) return message;
  return `${message}${offset >= 0 ? ` at offset ${offset}` : ''}: ${name}${extended === name ? '' : ` (extended: ${extended})`}`;
}

// The engine would otherwise build the names and the shapes of an answer's objects in each request.
preparations.push(() => JSON.parse('{"results":[{"rows":[{"id":0}],"columns":[0],"changes":0,"total_changes":0,"last_row_id":0,"rows_read":0,"changed":0,"duration_ms":0}],'
  + '"transaction":0,"bookmark":0,"size":0,"primary":0,"region":0}'));

// Two bindings of one database share its connection, and so an event's open transaction.
const connections = new Map<string, Connection>();

bind('d1', ({ resource }) => {
  if (!connections.has(resource)) connections.set(resource, new Connection(`http://${resource}.sql.internal/run`));
  const database = new D1Database(connections.get(resource)!);
  preparations.push(() => database.prepare(''));
  return database;
});
