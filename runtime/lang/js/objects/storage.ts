// ctx.storage of a Durable Object. Every operation is a synchronous host call, so awaiting one lets no other event in. The
// host commits the writes when the program next waits, and holds its outputs back until they are durable. The options
// allowConcurrency, allowUnconfirmed and noCache only permit weaker guarantees, and are ignored.
import { host, whenReady } from '../host.ts';
import { getMany, getOne, type ListOptions, putMany, SyncKvStorage } from './keys.ts';
import { SqlStorage } from './sql.ts';

export interface StorageOptions {
  /** Holds back all other events until the callback has finished. The callback never rejects. */
  blockConcurrencyWhile<T>(this: void, callback: () => Promise<T>): Promise<T>;
  /** Set for a compatibility_date before 2026-02-24. */
  deleteAllKeepsAlarm?: boolean;
  hasAlarmHandler?(this: void): boolean;
}

const kv = new SyncKvStorage();
const latestAlarm = Date.UTC(2190, 0, 1);

function milliseconds(time: Date | number, operation: string): number {
  const value = Math.trunc(typeof time === 'number' ? time : time instanceof Date ? time.getTime() : NaN);
  if (!Number.isSafeInteger(value)) throw new TypeError(`${operation}() needs a valid Date, or a number of milliseconds since 1970.`);
  return value;
}

/** The operations that the storage and its transactions share. */
class Operations {
  readonly #options: StorageOptions;
  readonly #check: ((operation: string) => void) | undefined;

  constructor(options: StorageOptions, check?: (operation: string) => void) {
    this.#options = options;
    this.#check = check;
  }

  async get(keys: string | string[]): Promise<unknown> {
    this.#check?.('get');
    if (typeof keys === 'string') return getOne(keys);
    if (keys === undefined) throw new TypeError('get() needs a key or an array of keys.');
    return Array.isArray(keys) ? getMany(keys) : kv.get(keys);
  }

  async put(key: string | Record<string, unknown>, value?: unknown): Promise<void> {
    this.#check?.('put');
    if (typeof key === 'object' && key !== null) putMany(key);
    else if (value === undefined) throw new TypeError('put() called with undefined value.');
    else kv.put(key, value);
  }

  async delete(keys: string | string[]): Promise<boolean | number> {
    this.#check?.('delete');
    return Array.isArray(keys) ? keys.filter((key) => kv.delete(key)).length : kv.delete(keys);
  }

  async list(options?: ListOptions): Promise<Map<string, unknown>> {
    this.#check?.('list');
    return new Map(kv.list(options));
  }

  async getAlarm(): Promise<number | null> {
    this.#check?.('getAlarm');
    return host<number>('storage.getAlarm') || null;
  }

  async setAlarm(time: Date | number): Promise<void> {
    this.#check?.('setAlarm');
    const at = milliseconds(time, 'setAlarm');
    if (at <= 0) throw new TypeError('setAlarm() cannot be called with an alarm time <= 0');
    if (at > latestAlarm) throw new TypeError("This API doesn't support dates after 2189.");
    if (this.#options.hasAlarmHandler?.() === false) throw new TypeError('Your Durable Object class must have an alarm() handler in order to call setAlarm()');
    host('storage.setAlarm', Math.max(at, Date.now()));
  }

  async deleteAlarm(): Promise<void> {
    this.#check?.('deleteAlarm');
    host('storage.setAlarm', 0);
  }
}

/** The top level, or an open asynchronous transaction. The transactions that start in it run one after the other. */
interface Level {
  last: Promise<unknown>;
}

/** The progress of an asynchronous transaction. */
interface Progress {
  rolledBack: boolean;
  ended: boolean;
  /** Ends it now, unless a nested one is open. */
  undo(): void;
}

class DurableObjectTransaction extends Operations {
  readonly #progress: Progress;

  constructor(options: StorageOptions, progress: Progress) {
    super(options, (operation) => {
      if (progress.rolledBack) throw new Error(`Cannot ${operation}() on rolled back transaction`);
      if (progress.ended) throw new Error(`Cannot call ${operation}() on transaction that has already committed: did you move \`txn\` outside of the closure?`);
    });
    this.#progress = progress;
  }

  rollback(): void {
    const progress = this.#progress;
    if (progress.rolledBack) return;
    if (progress.ended) throw new Error('Cannot call rollback() on transaction that has already committed: did you move `txn` outside of the closure?');
    progress.rolledBack = true;
    progress.undo();
  }

  deleteAll(): never {
    throw new Error('Cannot call deleteAll() within a transaction');
  }

  get [Symbol.toStringTag](): string {
    return 'DurableObjectTransaction';
  }
}

export class DurableObjectStorage extends Operations {
  readonly #options: StorageOptions;
  readonly #sql = new SqlStorage();
  #level: Level = { last: Promise.resolve() };
  #synchronousDepth = 0;

  constructor(options: StorageOptions) {
    super(options);
    this.#options = options;
  }

  get sql(): SqlStorage {
    return this.#sql;
  }

  get kv(): SyncKvStorage {
    return kv;
  }

  async deleteAll(): Promise<void> {
    host('storage.deleteAll', this.#options.deleteAllKeepsAlarm === true);
  }

  sync(): Promise<void> {
    return new Promise((resolve) => void whenReady(resolve, 'storage.sync'));
  }

  transactionSync<T>(callback: () => T): T {
    host('storage.begin', false);
    this.#synchronousDepth++;
    let succeeded = false;
    try {
      const result = callback();
      succeeded = true;
      return result;
    } finally {
      this.#synchronousDepth--;
      host('storage.end', succeeded);
    }
  }

  async transaction<T>(callback: (transaction: DurableObjectTransaction) => T | Promise<T>): Promise<T> {
    const parent = this.#level;
    const run = () => this.#options.blockConcurrencyWhile(async () => (await Promise.allSettled([this.#transact(parent, callback)]))[0]);
    const turn = parent.last.then(run);
    parent.last = turn;
    const outcome = await turn;
    if (outcome.status === 'rejected') throw outcome.reason;
    return outcome.value;
  }

  async #transact<T>(parent: Level, callback: (transaction: DurableObjectTransaction) => T | Promise<T>): Promise<T> {
    host('storage.begin', true);
    const none = Promise.resolve();
    const level: Level = (this.#level = { last: none });
    const end = (keep: boolean) => {
      if (progress.ended) return;
      progress.ended = true;
      this.#level = parent;
      host('storage.end', keep);
    };
    const progress: Progress = { rolledBack: false, ended: false, undo: () => void (level.last === none && this.#synchronousDepth === 0 && end(false)) };
    let succeeded = false;
    try {
      const result = await callback(new DurableObjectTransaction(this.#options, progress));
      succeeded = true;
      return result;
    } finally {
      for (let awaited: unknown = none; awaited !== level.last; ) await (awaited = level.last); // savepoints end in reverse order
      end(succeeded && !progress.rolledBack);
    }
  }

  async getCurrentBookmark(): Promise<string> {
    return host<string>('storage.bookmark');
  }

  async getBookmarkForTime(time: Date | number): Promise<string> {
    return host<string>('storage.bookmark', milliseconds(time, 'getBookmarkForTime'));
  }

  async onNextSessionRestoreBookmark(bookmark: string): Promise<string> {
    return host<string>('storage.restore', `${bookmark}`);
  }

  get [Symbol.toStringTag](): string {
    return 'DurableObjectStorage';
  }
}

/** Returns the storage of the object that this instance runs. */
export const createStorage = (options: StorageOptions): DurableObjectStorage => new DurableObjectStorage(options);

export interface AlarmEvent {
  scheduledTime: number;
  retryCount: number;
  token: number;
}

export interface AlarmInfo {
  scheduledTime: number;
  retryCount: number;
  isRetry: boolean;
}

/** Runs the handler of an alarm, unless the object has changed that alarm. It is deleted together with the last writes. */
export async function runAlarm({ scheduledTime, retryCount, token }: AlarmEvent, handler: (info: AlarmInfo) => unknown): Promise<void> {
  if (!host<boolean>('storage.beginAlarm', token)) return;
  let succeeded = false;
  try {
    await handler({ scheduledTime, retryCount, isRetry: retryCount > 0 });
    succeeded = true;
  } finally {
    host('storage.endAlarm', token, succeeded);
  }
}
