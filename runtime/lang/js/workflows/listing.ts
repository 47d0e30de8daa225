// The index of a Workflow: the object that lists its instances. They report to it in the background, so it may lag behind them,
// and no instance depends on it. Nodes read its table (node/workflow/index.go), so the schema may only be added to.
import { host } from '../host.ts';
import type { DurableObjectStorage } from '../objects/storage.ts';
import { DurableObject } from '../rpc/classes.ts';
import type { Env } from '../runtime/env.ts';
import { read, write } from './history.ts';
import type { Summary } from './protocol.ts';

const schema = `
  CREATE TABLE IF NOT EXISTS instances (id TEXT PRIMARY KEY, cursor TEXT, status TEXT, confirmed INTEGER, summary TEXT) WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS by_age ON instances (cursor, status, confirmed)`;

/** A restore pauses an instance without waking it, so its row does not say so. The parameter is the time of the restore. */
const isRestored = `(confirmed < ?1 AND status IN ('running', 'waiting'))`;
const presentStatus = `iif(${isRestored}, 'paused', status)`;

interface ListRequest {
  op: 'list' | 'count' | 'resumeRestored';
  status?: string;
  limit?: number;
  after?: string;
}

/** The latest order to resume all restored instances, under the key "resumed". The next restore voids it. */
interface Resumed {
  time: number;
  restoredAt: number;
}

export class Listing extends DurableObject {
  readonly #storage: DurableObjectStorage;
  #hasSchema = false;

  constructor(ctx: { storage: DurableObjectStorage }, env: Env) {
    super(ctx, env);
    this.#storage = ctx.storage;
  }

  #query<Row>(sql: string, ...values: (string | number)[]): Row[] {
    if (!this.#hasSchema) this.#storage.sql.exec(schema);
    this.#hasSchema = true;
    return this.#storage.sql.exec(sql, ...values).toArray() as Row[];
  }

  /**
   * Records an instance, or drops it if there is no summary. A restored index can lack instances, so one that reports the pause
   * of a restore gets the time of the order to resume them all, which may have missed it.
   */
  report(id: string, confirmed: number, summary?: Summary): number | undefined {
    if (!summary) this.#query('DELETE FROM instances WHERE id = ?', id);
    else this.#query('REPLACE INTO instances VALUES (?, ?, ?, ?, ?)', id, `${summary.created} ${id}`, summary.status, confirmed, JSON.stringify(summary));

    const resumed = summary?.paused_by === 'restore' ? read<Resumed>('resumed') : undefined;
    return resumed && resumed.restoredAt === host<number>('storage.restoredAt') ? resumed.time : undefined;
  }

  /** Answers the node. Only those of release 0.10 ask for a list or for counts. */
  administer(request: ListRequest): string {
    const restoredAt = host<number>('storage.restoredAt');
    if (request.op === 'resumeRestored') write('resumed', { time: Math.max(Date.now(), restoredAt), restoredAt } satisfies Resumed);
    return JSON.stringify(request.op === 'list' ? this.#list(restoredAt, request) : this.#count(restoredAt));
  }

  #count(restoredAt: number): object {
    const rows = this.#query<{ present: string; count: number }>(`SELECT ${presentStatus} AS present, count(*) AS count FROM instances GROUP BY 1`, restoredAt);
    const [{ restored }] = this.#query<{ restored: number }>(
      `SELECT count(*) AS restored FROM instances WHERE ${isRestored} OR (status = 'paused' AND summary ->> 'paused_by' = 'restore')`, restoredAt);
    return { counts: Object.fromEntries(rows.map((row) => [row.present, row.count])), restored };
  }

  #list(restoredAt: number, { status, limit, after }: ListRequest): object {
    const size = Math.min(limit || 100, 1000);
    const rows = this.#query<{ cursor: string; restored: number; summary: string }>(
      `SELECT cursor, ${isRestored} AS restored, summary FROM instances WHERE cursor < ?2 AND ?3 IN ('', ${presentStatus}) ORDER BY cursor DESC LIMIT ?4`,
      restoredAt, after || '~', status ?? '', size + 1);

    const paused = { status: 'paused', paused_by: 'restore', wakes: undefined };
    const instances = rows.slice(0, size).map((row) => ({ ...(JSON.parse(row.summary) as Summary), ...(row.restored ? paused : {}) }));
    return { instances, next: rows.length > size ? rows[size - 1].cursor : undefined };
  }
}
