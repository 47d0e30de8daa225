// The functions of node:fs that work on file descriptors. Each is the synchronous form of the function with its name.
import { Buffer } from 'node:buffer';
import process from 'node:process';
import { integer } from './bytes.ts';
import { invalidType } from './errors.ts';
import { toContent, toPath, type Options, type Path } from './file-arguments.ts';
import { failure, OpenFile } from './file-tree.ts';

type Position = number | bigint | null | undefined;

/** The part of a buffer to transfer, and the place in the file. Callers pass an object or three arguments. */
interface Range {
  offset?: number | null | undefined;
  length?: number | null | undefined;
  position?: Position;
}

const firstFile = 3; // The standard streams come before it.
const files = new Map<number, OpenFile>();

export function openFileOf(fd: number, syscall: string): OpenFile {
  return files.get(integer(fd, 'fd')) ?? failure(syscall)('EBADF');
}

export function open(name: Path, flags?: string | number | null): number {
  const file = new OpenFile(toPath(name), flags ?? 'r');
  let fd = firstFile;
  while (files.has(fd)) fd++;
  files.set(fd, file);
  return fd;
}

export function close(fd: number): void {
  if (integer(fd, 'fd') < firstFile) return; // The standard streams stay open.
  openFileOf(fd, 'close');
  files.delete(fd);
}

/** Files are in memory, so there is nothing to flush. */
export function fsync(fd: number): void {
  if (integer(fd, 'fd') >= firstFile) openFileOf(fd, 'fsync');
}

export function ftruncate(fd: number, length = 0): void {
  const file = openFileOf(fd, 'ftruncate');
  if (!file.isWritable) failure('ftruncate')('EINVAL');
  file.entry.resize(Math.max(0, integer(length, 'len', Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)));
}

function select(buffer: unknown, first: Range | Range['offset'], length?: number | null, position?: Position): [Uint8Array, Position] {
  if (!ArrayBuffer.isView(buffer)) throw invalidType('buffer', 'an instance of Buffer, TypedArray, or DataView');
  const range = typeof first === 'object' && first !== null ? first : { offset: first, length, position };
  const offset = integer(range.offset ?? 0, 'offset', 0, buffer.byteLength);
  const room = buffer.byteLength - offset;
  return [new Uint8Array(buffer.buffer, buffer.byteOffset + offset, integer(range.length ?? room, 'length', 0, room)), range.position];
}

/** Runs a transfer at a position, which leaves the file's own position as it is. */
function atPosition<T>(file: OpenFile, position: Position, transfer: () => T): T {
  if (position === undefined || position === null || Number(position) === -1) return transfer();
  const saved = file.position;
  file.position = integer(typeof position === 'bigint' ? Number(position) : position, 'position', 0, Number.MAX_SAFE_INTEGER);
  try {
    return transfer();
  } finally {
    file.position = saved;
  }
}

export function read(fd: number, buffer: ArrayBufferView, offset?: Range | number | null, length?: number | null, position?: Position): number {
  const [target, place] = select(buffer, offset, length, position);
  if (target.length === 0 || fd === 0) return 0; // Standard input is empty.
  const file = openFileOf(fd, 'read');
  const bytes = atPosition(file, place, () => file.read(target.length));
  target.set(bytes);
  return bytes.length;
}

export function write(fd: number, data: string | ArrayBufferView, first?: Range | number | null, second?: number | BufferEncoding | null, position?: Position): number {
  const [bytes, place] = typeof data === 'string'
    ? [toContent(data, { encoding: second } as Options), first as Position]
    : select(data, first, second as number | undefined, position);
  if (fd === 1 || fd === 2) { // Loggers such as pino write to these.
    (fd === 1 ? process.stdout : process.stderr).write(Buffer.from(bytes));
  } else {
    const file = openFileOf(fd, 'write');
    atPosition(file, place, () => file.write(bytes));
  }
  return bytes.length;
}
