// ctx.storage.sql. The host runs a statement to its end, and returns all rows at once as JSON.
import { host, isBytes, prepare, viewOf } from '../host.ts';
import { bufferOf } from '../platform/clone.ts';

type Value = string | number | null | ArrayBuffer;
type Row = Record<string, Value>;
/** A blob is in base64. */
type Cell = Value | { blob: string };

type Outcome = [columns: string[], rows: Cell[][], read: number, written: number];
const enum Part { Columns, Rows, Read, Written }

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
    let list = '';
    for (let i = 0; i < bindings.length; i++) list += i === 0 ? parameter(bindings[i]) : `,${parameter(bindings[i])}`;
    return new Cursor(JSON.parse(hostExec(`[${list}]\n${query}`)) as Outcome);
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
  readonly #outcome: Outcome; // Each private field costs as much as a call.
  #position = 0;

  constructor(outcome: Outcome) {
    this.#outcome = outcome;
  }

  get columnNames(): string[] {
    return this.#outcome[Part.Columns].slice();
  }

  get rowsRead(): number {
    return this.#outcome[Part.Read];
  }

  get rowsWritten(): number {
    return this.#outcome[Part.Written];
  }

  #values(): Value[] {
    const row = this.#outcome[Part.Rows][this.#position++];
    for (let i = 0; i < row.length; i++) {
      const cell = row[i];
      if (typeof cell === 'object' && cell !== null) row[i] = bufferOf((cell as { blob: string }).blob);
    }
    return row as Value[];
  }

  #object(): Row {
    const values = this.#values();
    const columns = this.#outcome[Part.Columns];
    const row: Row = {};
    for (let i = 0; i < columns.length; i++) row[columns[i]] = values[i];
    return row;
  }

  next(): IteratorResult<Row, undefined> {
    return this.#position < this.#outcome[Part.Rows].length ? { done: false, value: this.#object() } : { done: true, value: undefined };
  }

  toArray(): Row[] {
    const rows: Row[] = [];
    while (this.#position < this.#outcome[Part.Rows].length) rows.push(this.#object());
    return rows;
  }

  one(): Row {
    const left = this.#outcome[Part.Rows].length - this.#position;
    if (left === 1) return this.#object();
    this.#position = this.#outcome[Part.Rows].length;
    throw new Error(`Expected exactly one result from SQL query, but got ${left === 0 ? 'no' : 'multiple'} results.`);
  }

  close(): void {
    this.#position = this.#outcome[Part.Rows].length;
  }

  /** Shares its position with the cursor. */
  raw(): IterableIterator<Value[]> {
    return Iterator.from<Value[]>({ next: () => (this.#position < this.#outcome[Part.Rows].length ? { done: false, value: this.#values() } : { done: true, value: undefined }) });
  }

  [Symbol.iterator](): IterableIterator<Row> {
    return Iterator.from<Row>({ next: () => this.next() });
  }

  get [Symbol.toStringTag](): string {
    return 'Cursor';
  }
}
