// The file system behind node:fs. It is in the instance's memory, and holds the files that the manifest includes, which
// are read-only, and /tmp. Paths are resolved as Linux resolves them.
import { Buffer } from 'node:buffer';
import included from 'perigee-files:';
import { nodeSettings } from '../../runtime/engine.ts';
import { codedError } from './errors.ts';

export class Entry {
  /** The entries of a directory. A file has none. */
  children: Map<string, Entry> | undefined;
  size = 0;
  /** Holds the content and spare room, so that appending is cheap. */
  #bytes: Buffer = Buffer.alloc(0);

  constructor(isDirectory: boolean, readonly writable: boolean, content?: Buffer, public modified = Date.now()) {
    this.children = isDirectory ? new Map() : undefined;
    if (content) [this.#bytes, this.size] = [content, content.length];
  }

  /** Returns a copy of the content. */
  read(start = 0, end = this.size): Buffer {
    return Buffer.from(this.#bytes.subarray(start, Math.min(end, this.size)));
  }

  write(bytes: Uint8Array, at: number): void {
    if (bytes.length === 0) return;
    this.resize(Math.max(this.size, at + bytes.length));
    this.#bytes.set(bytes, at);
  }

  resize(size: number): void {
    if (size > this.#bytes.length) {
      const larger = Buffer.alloc(Math.max(size, Math.floor(this.size * 1.5)));
      larger.set(this.#bytes);
      this.#bytes = larger;
    }
    if (size < this.size) this.#bytes.fill(0, size, this.size);
    this.size = size;
    this.modified = Date.now();
  }
}

const directory = (writable: boolean): Entry => new Entry(true, writable, undefined, 0);
const root = directory(false);
root.children!.set('tmp', directory(true));

// A file without a time has that of the revision. Nodes before release 0.10 do not report it, and Entry then takes the current time.
for (const [path, base64] of Object.entries(included)) {
  const names = path.split('/').slice(1);
  const name = names.pop()!;
  let dir = root;
  for (const parent of names) {
    if (!dir.children!.has(parent)) dir.children!.set(parent, directory(dir.writable));
    dir = dir.children!.get(parent)!;
  }
  dir.children!.set(name, new Entry(false, dir.writable, Buffer.from(base64, 'base64'), nodeSettings?.modified));
}

const errors = {
  ENOENT: [-2, 'no such file or directory'],
  EBADF: [-9, 'bad file descriptor'],
  EACCES: [-13, 'permission denied'],
  EBUSY: [-16, 'resource busy or locked'],
  EEXIST: [-17, 'file already exists'],
  ENOTDIR: [-20, 'not a directory'],
  EISDIR: [-21, 'illegal operation on a directory'],
  EINVAL: [-22, 'invalid argument'],
  EROFS: [-30, 'read-only file system'],
  ENAMETOOLONG: [-36, 'name too long'],
  ENOTEMPTY: [-39, 'directory not empty'],
} as const;

/** Throws the error of a system call. */
export type Fail = (code: keyof typeof errors) => never;

export function failure(syscall: string, path?: string, dest?: string): Fail {
  return (code) => {
    const [errno, description] = errors[code];
    let message = `${code}: ${description}, ${syscall}${path === undefined ? '' : ` '${path}'`}${dest === undefined ? '' : ` -> '${dest}'`}`;
    if (code === 'EROFS') message += ' (only /tmp is writable)';
    if (code === 'ENOENT' && path && !/^\/?tmp\//.test(path)) message += ' (to deploy a file with the function, add it to "include" in perigee.toml)';
    throw Object.assign(codedError(code, message), { errno, syscall }, path !== undefined && { path }, dest !== undefined && { dest });
  };
}

/** The result of resolving a path whose last part need not exist. */
export interface Place {
  /** The directories from the root down to the one that holds the last part. */
  ancestors: Entry[];
  parent: Entry;
  name: string;
  entry: Entry | undefined;
  /** The path ends in a slash, so only a directory may be there. */
  needsDirectory: boolean;
  /** The last part is "." or "..", or the path is the root. Such a name cannot be created or removed. */
  isSpecial: boolean;
}

const maxNameBytes = 255;

export function locate(path: string, fail: Fail): Place {
  if (path === '') fail('ENOENT');
  const names = path.split('/').filter(Boolean);
  const ancestors: Entry[] = [];
  let entry: Entry | undefined = root;
  for (const name of names) {
    const dir: Entry = entry ?? fail('ENOENT');
    const children = dir.children ?? fail('ENOTDIR');
    if (name.length > maxNameBytes / 3 && Buffer.byteLength(name) > maxNameBytes) fail('ENAMETOOLONG');
    if (name === '..') entry = ancestors.pop() ?? root;
    else if (name !== '.') {
      ancestors.push(dir);
      entry = children.get(name);
    }
  }
  const name = names.at(-1) ?? '.';
  return { ancestors, parent: ancestors.at(-1) ?? root, name, entry, needsDirectory: path.endsWith('/'), isSpecial: name === '.' || name === '..' };
}

/** Returns the entry at a path, which must exist. */
export function find(path: string, fail: Fail): Entry {
  const { entry = fail('ENOENT'), needsDirectory } = locate(path, fail);
  return needsDirectory && !entry.children ? fail('ENOTDIR') : entry;
}

/** Puts an entry at a place, or removes the one that is there. */
export function link({ parent, name }: Place, entry: Entry | undefined, fail: Fail): void {
  if (!parent.writable) fail('EROFS');
  if (entry) parent.children!.set(name, entry);
  else parent.children!.delete(name);
  parent.modified = Date.now();
}

export const openFlags = { O_RDONLY: 0, O_WRONLY: 1, O_RDWR: 2, O_CREAT: 64, O_EXCL: 128, O_TRUNC: 512, O_APPEND: 1024, O_SYNC: 1052672 };
const { O_WRONLY, O_RDWR, O_CREAT, O_EXCL, O_TRUNC, O_APPEND } = openFlags;

function parseFlags(flags: unknown): number {
  if (typeof flags === 'number') return flags;
  const [, letters, plus] = (typeof flags === 'string' && /^(r|rs|sr|w|wx|xw|a|ax|xa|as|sa)(\+?)$/.exec(flags)) || [];
  if (!letters) throw codedError('ERR_INVALID_ARG_VALUE', `The argument 'flags' is invalid. Received ${JSON.stringify(flags)}`, TypeError);
  if (letters.includes('r')) return plus ? O_RDWR : 0;
  return (plus ? O_RDWR : O_WRONLY) | O_CREAT | (letters.includes('a') ? O_APPEND : O_TRUNC) | (letters.includes('x') ? O_EXCL : 0);
}

/** An open file. It stays usable if the file is renamed or removed. */
export class OpenFile {
  readonly entry: Entry;
  position = 0;
  readonly #flags: number;

  constructor(path: string, flags: unknown, fail = failure('open', path)) {
    const mode = (this.#flags = parseFlags(flags));
    const place = locate(path, fail);
    if (mode & O_CREAT && place.needsDirectory && !place.isSpecial) fail('EISDIR');
    if (mode & O_CREAT && mode & O_EXCL && place.entry) fail('EEXIST');
    if (mode & O_CREAT && !place.entry) link(place, new Entry(false, true), fail);
    this.entry = find(path, fail);
    const writes = mode & (O_WRONLY | O_RDWR | O_TRUNC);
    if (this.entry.children && (writes || mode & O_CREAT)) fail('EISDIR');
    if (writes && !this.entry.writable) fail('EROFS');
    if (mode & O_TRUNC) this.entry.resize(0);
  }

  get isWritable(): boolean {
    return (this.#flags & (O_WRONLY | O_RDWR)) !== 0;
  }

  read(length = Infinity): Buffer {
    if (this.#flags & O_WRONLY) failure('read')('EBADF');
    if (this.entry.children) failure('read')('EISDIR');
    const bytes = this.entry.read(this.position, this.position + length);
    this.position += bytes.length;
    return bytes;
  }

  write(bytes: Uint8Array): void {
    if (bytes.length > 0 && !this.isWritable) failure('write')('EBADF');
    if (this.#flags & O_APPEND) this.position = this.entry.size;
    this.entry.write(bytes, this.position);
    this.position += bytes.length;
  }
}
