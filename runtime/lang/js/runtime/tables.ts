// The engine keeps property names and object shapes in hash tables, which it rebuilds when they are three quarters full.
// If one were just below that in the snapshot, every request that adds a few entries would pay for rebuilding it.
import { memory } from '../host.ts';

// The engine has no API for the size of its tables, so this module reads its memory, as untraced.ts does. If an update changes
// the layout, the tests in runtime/javascript_fuel_test.go fail.
declare const PERIGEE_ENGINE_CONTEXT: number;
const enum Context { Zone = 84, Runtime = 108 }
const enum Runtime { HeapBytes = 3252, Atoms = 6836 }
const enum Zone { BaseShapes = 1904, InitialPropMaps = 1952, InitialShapes = 2000, PropMapShapes = 2048 }
const enum Table { HashShift = 0, Entries = 12, Removed = 16 }

/** A request may fill an eighth of a table, up to this number of entries, before the table grows. */
const maxRoom = 2048;

const view = new DataView(memory);
const load = (at: number): number => (at + 4 <= view.byteLength ? view.getUint32(at, true) : 0);

/** Adds entries to a table that has little room, until it grows. */
function makeRoom(table: number, addEntry: (index: number) => unknown): void {
  const capacity = (): number => 2 ** (32 - (load(table + Table.HashShift) & 0xff));
  const room = (): number => capacity() * 0.75 - load(table + Table.Entries) - load(table + Table.Removed);

  const wanted = Math.min(capacity() / 8, maxRoom);
  for (let i = 0; i <= 2 * wanted && room() < wanted; i++) addEntry(i); // Some entries only replace removed ones.
}

/** Grows the tables that are nearly full. */
export function growFullTables(): void {
  const context = load(PERIGEE_ENGINE_CONTEXT);
  const zone = load(context + Context.Zone);
  const prototype = {};
  const addPrototype = (): unknown => Object.create({});
  const addProperty = (): unknown => (Object.create(prototype)[Symbol()] = 0);

  // An entry goes into two tables, so growing one can fill the other.
  for (let pass = 0; pass < 3; pass++) {
    makeRoom(zone + Zone.InitialShapes, addPrototype);
    makeRoom(zone + Zone.BaseShapes, addPrototype);
    makeRoom(zone + Zone.InitialPropMaps, addProperty);
    makeRoom(zone + Zone.PropMapShapes, addProperty);
  }
  makeRoom(load(load(context + Context.Runtime) + Runtime.Atoms), (i) => Symbol(`perigee${i}`));
}

/** The engine adds chunks of 1 MiB to its heap, and clears each. This much of a chunk holds objects. */
const chunkBytes = 252 * 4096;
/** A request that fills this much of the heap costs far more than a new chunk. */
const heapRoom = 32 << 10;

/** Fills the last chunk of the heap if it is nearly full. Symbols take 16 bytes, and bypass the nursery. */
export function growFullHeap(): void {
  const heapBytes = load(load(PERIGEE_ENGINE_CONTEXT) + Context.Runtime) + Runtime.HeapBytes;
  const room = (): number => Math.ceil(load(heapBytes) / chunkBytes) * chunkBytes - load(heapBytes);
  for (let i = 0; i < heapRoom / 4 && room() < heapRoom; i++) Symbol(); // Some symbols only replace collected ones.
}
