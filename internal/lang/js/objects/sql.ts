// ctx.storage.sql. The host runs a statement to its end, and returns all rows at once as JSON.
import { host, isBytes, prepare, viewOf } from '../host.ts';
import { bufferOf } from '../platform/clone.ts';

type Value = string | number | null | ArrayBuffer;
type Row = Record<string, Value>;
/** A blob is in base64. */
type Cell = Value | { blob: string };

const hostExec = prepare<string>('storage.exec');

function parameter(value: unknown): string {
  if (value === null || value === undefined) return 'null';
  if (typeof value === 'number') return Number.isFinite(value) ? String(value) : Number.isNaN(value) ? 'null' : value > 0 ? '9e999' : '-9e999';
  if (isBytes(value)) return `{"blob":"${viewOf(value).toBase64()}"}`;
  if (typeof value === 'bigint') throw new TypeError('Cannot convert a BigInt value to a number');
  return JSON.stringify(`${value as string}`); // as in workerd, also for booleans and dates
}

export class SqlStorage {
  exec(query: string, ...bindings: unknown[]): Cursor {
    const [columns, rows, read, written] = JSON.parse(hostExec(`[${bindings.map(parameter).join(',')}]\n${query}`));
    return new Cursor(columns, rows, read, written);
  }

  get databaseSize(): number {
    return host<number>('storage.size');
  }

  get Cursor(): typeof Cursor {
    return Cursor;
  }

  get [Symbol.toStringTag](): string {
    return 'SqlStorage';
  }
}

class Cursor {
  readonly #columns: string[];
  readonly #rows: Cell[][];
  readonly #read: number;
  readonly #written: number;
  #position = 0;

  constructor(columns: string[], rows: Cell[][], read: number, written: number) {
    this.#columns = columns;
    this.#rows = rows;
    this.#read = read;
    this.#written = written;
  }

  get columnNames(): string[] {
    return this.#columns.slice();
  }

  get rowsRead(): number {
    return this.#read;
  }

  get rowsWritten(): number {
    return this.#written;
  }

  #values(): Value[] {
    const row = this.#rows[this.#position++];
    for (let i = 0; i < row.length; i++) {
      const cell = row[i];
      if (typeof cell === 'object' && cell !== null) row[i] = bufferOf((cell as { blob: string }).blob);
    }
    return row as Value[];
  }

  #object(): Row {
    const values = this.#values();
    const columns = this.#columns;
    const row: Row = {};
    for (let i = 0; i < columns.length; i++) row[columns[i]] = values[i];
    return row;
  }

  next(): IteratorResult<Row, undefined> {
    return this.#position < this.#rows.length ? { done: false, value: this.#object() } : { done: true, value: undefined };
  }

  toArray(): Row[] {
    const rows: Row[] = [];
    while (this.#position < this.#rows.length) rows.push(this.#object());
    return rows;
  }

  one(): Row {
    const left = this.#rows.length - this.#position;
    if (left === 1) return this.#object();
    this.#position = this.#rows.length;
    throw new Error(`Expected exactly one result from SQL query, but got ${left === 0 ? 'no' : 'multiple'} results.`);
  }

  close(): void {
    this.#position = this.#rows.length;
  }

  /** Shares its position with the cursor. */
  raw(): IterableIterator<Value[]> {
    return Iterator.from<Value[]>({ next: () => (this.#position < this.#rows.length ? { done: false, value: this.#values() } : { done: true, value: undefined }) });
  }

  [Symbol.iterator](): IterableIterator<Row> {
    return Iterator.from<Row>({ next: () => this.next() });
  }

  get [Symbol.toStringTag](): string {
    return 'Cursor';
  }
}
