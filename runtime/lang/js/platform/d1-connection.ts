// Orders the calls to one database, and gives each session and each event its own connection in the host (docs/reference/sql-api.md).
import { engineClearTimeout, engineSetTimeout, instance } from '../runtime/engine.ts';
import { currentEvent, eventScopes, type EventScope } from '../runtime/event-scope.ts';
import type { Reply } from '../runtime/reply.ts';
import { ignore } from '../web/source.ts';
import { callService } from './node-service.ts';

export type Parameter = null | number | string | number[] | { blob: string };

export interface Statement {
  sql: string;
  params?: Parameter[];
}

export interface Result {
  columns: string[];
  rows: unknown[];
  total_changes: number;
  last_row_id: number;
  rows_read: number;
  changed: boolean;
  duration_ms: number;
}

export interface Failure {
  message: string;
  name: string;
  extended_name: string;
  offset: number;
  statement: number;
  reason?: string;
}

export interface Answer {
  results: Result[];
  error?: Failure;
  transaction: boolean;
  snapshot?: boolean;
  pragmas?: Record<string, number>;
  bookmark?: string;
  size: number;
  primary: boolean;
  region?: string;
}

const plainRead = /^\s*select\b[^;]*;?\s*$/i;
const mayBegin = /\b(begin|savepoint)\b/i;
const onlyBegins = /^\s*(begin|savepoint)\b[^;]*;?\s*$/i;
const endsTransaction = /^\s*(commit|end|rollback)(\s+transaction)?\s*;?\s*$/i;
const temporary = /\btemp(orary)?\b/i;

/** The regular expression costs more than the rest of the call if the statement is long. */
function isPlainRead(sql: string): boolean {
  return ((sql.startsWith('SELECT ') || sql.startsWith('select ')) && !sql.includes(';')) || plainRead.test(sql);
}

/** The milliseconds for which a transaction may be idle after its event. Until then, it may be unannounced background work. */
const abandonedAfter = 1000;

let lastSession = 0;

const postJSON = (url: string, request: object): Promise<Reply> => callService({ method: 'POST', url, body: JSON.stringify(request) });

export class Connection {
  readonly #url: string;
  /**
   * Has the calls of all events outside their transactions. Writes thus keep the order of their events, and only one waits in
   * the host for the write lock. More could take all the outbound places, and leave none to the lock's holder.
   */
  readonly #queue = new Queue();
  readonly #events = new WeakMap<EventScope, NamedConnection>();
  /** The connection that has the write lock. */
  #holder: NamedConnection | undefined;

  constructor(url: string) {
    this.#url = url;
  }

  /** Returns the connection of a new session. One that top-level code opens is shared like the binding, and gets none. */
  openSession(): NamedConnection | undefined {
    return instance.event ? new NamedConnection(this.#url, `d1-session-${++lastSession}`, currentEvent()) : undefined;
  }

  /**
   * Is send for the commonest call: a read outside a session, in an instance with one event, with no write to wait for. It returns
   * undefined for any other. The caller passes the result to endRead when it has settled.
   */
  beginRead(statements: Statement[], objects: boolean): Promise<Reply> | undefined {
    const queue = this.#queue;
    if (statements.length !== 1 || eventScopes.several || !instance.event || queue.lastWrite || !isPlainRead(statements[0].sql)) return undefined;
    const read = postJSON(this.#url, { statements, d1: true, atomic: true, objects });
    queue.reads.add(read);
    return read;
  }

  endRead(read: Promise<Reply>): void {
    this.#queue.reads.delete(read);
  }

  /** body is called when it is the call's turn. */
  send(session: NamedConnection | undefined, statements: Statement[], body: () => object, done: (answer: Answer) => void): Promise<Answer> {
    if (!instance.event) {
      if (instance.warming) instance.missed = 'a database';
      throw new TypeError('a database cannot be used while the function starts: use it in a request handler');
    }
    let isRead = true;
    for (let i = 0; i < statements.length; i++) isRead &&= isPlainRead(statements[i].sql);
    const event = currentEvent();
    // Other events share a session as they share the binding. During its transaction, nothing says whether they mean to join.
    const inSession = session !== undefined && session.event === event;
    if (!inSession && eventScopes.concurrent && session?.inTransaction) {
      throw d1Error('D1_ERROR', "another request has a transaction open on this session, and its rollback could undo this request's work: "
        + 'call env.DB.withSession() in each request instead of keeping a session');
    }
    const own = inSession ? session : event && this.#connectionOf(event);
    // The async context says who started a promise, not who waits for it, so it cannot tell whose writes a rollback undoes.
    const isShared = eventScopes.concurrent && !inSession;
    if (isShared && statements.length === 1 && onlyBegins.test(statements[0].sql)) throw sharedTransactionError();
    const call = (request: object): Promise<Reply> => postJSON(this.#url, own ? own.describe(request) : request);
    const rollBack = async (answer: Answer): Promise<Answer> => {
      await call({ statements: [{ sql: 'ROLLBACK' }] });
      if (!answer.error) throw sharedTransactionError();
      answer.transaction = false;
      return finish(answer);
    };
    const post = (): Promise<Answer> => call(body()).then(({ text }) => {
      const answer: Answer = JSON.parse(text);
      // A script has left the transaction open, and no other call has had its turn since.
      return isShared && answer.transaction ? rollBack(answer) : finish(answer);
    });
    const finish = (answer: Answer): Answer => {
      own?.update(statements, answer);
      if (answer.transaction && !answer.snapshot) this.#holder = own;
      else if (this.#holder === own || (!own?.queue && answer.results[0]?.changed)) this.#holder = undefined;
      done(answer);
      return answer;
    };
    if (!own) return this.#queue.add(isRead, post);

    // A read does not wait for the writes of other events that a transaction holds up.
    const overtakes = isRead && own.calls === 0 && this.#holder?.hasLock() === true;
    if (!isRead && !isShared && statements.some((s) => mayBegin.test(s.sql))) own.queue ??= new Queue();
    if (!own.queue) return own.count(this.#queue.add(isRead, post, overtakes));
    // The first write of a snapshot may have to wait for the lock, like one outside a transaction.
    const mayWait = (): boolean => own.inSnapshot && !isRead && !statements.every((s) => endsTransaction.test(s.sql));
    return own.count(own.queue.add(isRead, () => (own.inTransaction && !mayWait() ? post() : this.#queue.add(isRead, post, overtakes))));
  }

  #connectionOf(event: EventScope): NamedConnection {
    if (!this.#events.has(event)) this.#events.set(event, new NamedConnection(this.#url, `d1-${event.id}`, event));
    return this.#events.get(event)!;
  }
}

/** The state of the connection of an event or a session. The host may forget an idle one, so each call repeats that state. */
export class NamedConnection {
  /** Exists from the first call that may begin a transaction, because its answer decides where the later calls wait. */
  queue: Queue | undefined;
  /** Stays set if the host ends the transaction, so that its remaining statements fail instead of committing alone. */
  inTransaction = false;
  /** The transaction does not have the write lock. */
  inSnapshot = false;
  calls = 0;
  private closed = false;
  private hasTemporary = false;
  /** The event has ended, and has left a transaction or temporary tables. */
  private leftOver = false;
  private pragmas: Record<string, number> | undefined;
  private timer: ReturnType<typeof engineSetTimeout> | undefined;

  constructor(private readonly url: string, private readonly name: string, readonly event: EventScope | undefined) {
    event?.onEnd.push(() => {
      this.leftOver = true;
      this.closeWhenIdle();
    });
  }

  hasLock(): boolean {
    return this.inTransaction && !this.closed;
  }

  describe(body: object): object {
    return Object.assign(body, { connection: this.name, transaction: this.inTransaction, pragmas: this.pragmas });
  }

  update(statements: Statement[], answer: Answer): void {
    this.hasTemporary ||= statements.some((s) => temporary.test(s.sql) && /\bcreate\b/i.test(s.sql));
    if (answer.error?.reason && !answer.transaction) {
      if (statements.length === 1 && endsTransaction.test(statements[0].sql)) this.inTransaction = false;
    } else {
      this.inTransaction = answer.transaction;
      this.inSnapshot = answer.snapshot === true;
      this.pragmas = answer.pragmas;
      this.closed = false;
    }
  }

  async count(call: Promise<Answer>): Promise<Answer> {
    this.calls++;
    this.closeWhenIdle();
    try {
      return await call;
    } finally {
      this.calls--;
      this.closeWhenIdle();
    }
  }

  private closeWhenIdle(): void {
    if (this.timer !== undefined) engineClearTimeout(this.timer);
    this.timer = undefined;
    if (!this.leftOver || this.calls > 0) return;
    this.leftOver = this.hasLock() || this.hasTemporary;
    if (this.leftOver) this.timer = engineSetTimeout(() => this.close(), this.inTransaction ? abandonedAfter : 0);
  }

  private close(): void {
    this.timer = undefined;
    this.leftOver = false;
    if (this.event?.holds) return;
    if (this.inTransaction) console.warn('a database transaction was still open after its request had ended, so it was rolled back: commit it first, or pass its work to ctx.waitUntil');
    this.closed = true;
    this.hasTemporary = false;
    const close = (): Promise<Reply> => postJSON(this.url, this.describe({ close: true }));
    (this.queue ??= new Queue()).add(false, close).catch(ignore); // the host's time limits end it too
  }
}

/** Runs calls in the order in which they were added. Consecutive reads overlap. */
class Queue {
  lastWrite: Promise<unknown> | undefined;
  /** The unfinished reads that were added after the last write. */
  readonly reads = new Set<Promise<unknown>>();

  add<T>(isRead: boolean, run: () => Promise<T>, overtakes = false): Promise<T> {
    const earlier = isRead || this.reads.size === 0 ? [] : [...this.reads];
    if (this.lastWrite && !overtakes) earlier.push(this.lastWrite);
    const call = earlier.length > 0 ? runAfter(earlier, run) : run();
    if (isRead) {
      this.reads.add(call);
    } else {
      this.reads.clear();
      this.lastWrite = call;
    }
    const forget = (): void => {
      this.reads.delete(call);
      if (this.lastWrite === call) this.lastWrite = undefined;
    };
    call.then(forget, forget);
    return call;
  }
}

async function runAfter<T>(earlier: Promise<unknown>[], run: () => Promise<T>): Promise<T> {
  const request = instance.requests;
  await Promise.allSettled(earlier);
  if (request !== instance.requests) throw d1Error('D1_ERROR', 'the request that made this query has ended; await it, or pass it to ctx.waitUntil');
  return run();
}

function sharedTransactionError(): Error {
  return d1Error('D1_ERROR', 'a transaction cannot stay open on a handle that concurrent requests share, because its rollback could undo their writes: '
    + 'call env.DB.withSession() in this request and run the transaction on its result, or use batch()');
}

export function d1Error(kind: string, message: string): Error {
  return new Error(`${kind}: ${message}`, { cause: new Error(message) });
}
