// The file system behind node:fs. It is in the instance's memory, and holds the files that the manifest includes, which
// are read-only, and /tmp. Each exported function is the synchronous form of the node:fs function with the same name.
import { Buffer } from 'node:buffer';
import { basename, dirname, join, resolve } from 'node:path';
import included from 'perigee-files:';
import { abortError, codedError, invalidType, notSupported } from './errors.ts';

export type Path = string | URL | Buffer;
export interface Options {
  bigint?: boolean;
  encoding?: BufferEncoding | null;
  flag?: string;
  force?: boolean;
  recursive?: boolean;
  signal?: AbortSignal;
  throwIfNoEntry?: boolean;
  withFileTypes?: boolean;
}

/** A file has chunks, which are joined when it is read, so that appending is cheap. A directory has none. */
interface Entry {
  chunks?: Buffer[];
  modified: number;
}

const entries = new Map<string, Entry>([['/', { modified: 0 }], ['/tmp', { modified: 0 }]]);
for (const [path, { base64, modified }] of Object.entries(included)) {
  entries.set(path, { chunks: [Buffer.from(base64, 'base64')], modified });
  for (let dir = dirname(path); !entries.has(dir); dir = dirname(dir)) entries.set(dir, { modified: 0 });
}

const errors = {
  ENOENT: [-2, 'no such file or directory'],
  EEXIST: [-17, 'file already exists'],
  ENOTDIR: [-20, 'not a directory'],
  EISDIR: [-21, 'illegal operation on a directory'],
  EROFS: [-30, 'read-only file system'],
  ENOTEMPTY: [-39, 'directory not empty'],
} as const;

const isTemporary = (path: string) => `${path}/`.startsWith('/tmp/');

function fail(code: keyof typeof errors, syscall: string, path: string): never {
  const [errno, description] = errors[code];
  let message = `${code}: ${description}, ${syscall} '${path}'`;
  if (code === 'EROFS') message += ' (only /tmp is writable)';
  if (code === 'ENOENT' && !isTemporary(path)) message += ' (to deploy a file with the function, add it to "include" in perigee.toml)';
  throw Object.assign(codedError(code, message), { errno, syscall, path });
}

function absolute(path: Path): string {
  if (path instanceof URL) return resolve(decodeURIComponent(path.pathname));
  if (typeof path !== 'string' && !Buffer.isBuffer(path)) throw invalidType('path', 'a string, a Buffer or a URL');
  return resolve(String(path));
}

const parse = (options?: Options | BufferEncoding | null): Options => (typeof options === 'string' ? { encoding: options } : (options ?? {}));
const find = (path: string, syscall: string) => entries.get(path) ?? fail('ENOENT', syscall, path);

function encodeName(name: string, options?: Options | BufferEncoding): string | Buffer {
  const { encoding } = parse(options);
  if (!encoding) return name;
  return (encoding as string) === 'buffer' ? Buffer.from(name) : Buffer.from(name).toString(encoding);
}

function descendants(dir: string): string[] {
  const prefix = join(dir, '/');
  return [...entries.keys()].filter((path) => path !== dir && path.startsWith(prefix)).sort();
}

/** Checks that an entry may be created or removed at the path. */
function checkWritable(path: string, syscall: string): void {
  if (!isTemporary(dirname(path))) fail('EROFS', syscall, path);
  if ((entries.get(dirname(path)) ?? fail('ENOENT', syscall, path)).chunks) fail('ENOTDIR', syscall, path);
}

class FileType {
  readonly #isFile: boolean;

  constructor(entry: Entry) {
    this.#isFile = entry.chunks !== undefined;
  }

  isFile(): boolean {
    return this.#isFile;
  }

  isDirectory(): boolean {
    return !this.#isFile;
  }
}
for (const type of ['BlockDevice', 'CharacterDevice', 'FIFO', 'Socket', 'SymbolicLink']) Reflect.set(FileType.prototype, `is${type}`, () => false);

export class Dirent extends FileType {}

export class Stats extends FileType {
  constructor(entry: Entry, bigint = false) {
    super(entry);
    const size = entry.chunks?.reduce((sum, chunk) => sum + chunk.length, 0) ?? 0;
    Object.assign(this, { size, mode: entry.chunks ? 0o100644 : 0o40755, dev: 0, ino: 0, nlink: 1, uid: 0, gid: 0 });
    for (const time of ['atime', 'mtime', 'ctime', 'birthtime']) Object.assign(this, { [time]: new Date(entry.modified), [`${time}Ms`]: entry.modified });
    if (!bigint) return;
    for (const [key, value] of Object.entries(this)) {
      if (typeof value === 'number') Reflect.set(this, key, BigInt(Math.trunc(value)));
      if (key.endsWith('Ms')) Reflect.set(this, key.replace('Ms', 'Ns'), BigInt(Math.trunc(value)) * 1_000_000n);
    }
  }
}

export const constants = { F_OK: 0, X_OK: 1, W_OK: 2, R_OK: 4, COPYFILE_EXCL: 1 };

export function access(name: Path, mode = 0): void {
  const path = absolute(name);
  find(path, 'access');
  if (mode & constants.W_OK && !isTemporary(path)) fail('EROFS', 'access', path);
}

export function stat(name: Path, options?: Options): Stats | undefined {
  const path = absolute(name);
  return options?.throwIfNoEntry === false && !entries.has(path) ? undefined : new Stats(find(path, 'stat'), options?.bigint);
}

export { stat as lstat };

export function realpath(name: Path, options?: Options): string | Buffer {
  access(name);
  return encodeName(absolute(name), options);
}

export function readFile(name: Path, options?: Options | BufferEncoding): Buffer | string {
  const path = absolute(name);
  const { encoding, flag = 'r', signal } = parse(options);
  if (signal?.aborted) throw abortError(signal);
  if (/^[wa]/.test(flag)) writeFile(path, '', { flag });
  const content = Buffer.concat(find(path, 'open').chunks ?? fail('EISDIR', 'read', path));
  return encoding ? content.toString(encoding) : content;
}

export function readdir(name: Path, options?: Options): (string | Buffer | Dirent)[] {
  const dir = absolute(name);
  if (find(dir, 'scandir').chunks) fail('ENOTDIR', 'scandir', dir);
  const describe = (path: string) => Object.assign(new Dirent(find(path, 'scandir')), { name: encodeName(basename(path), options), parentPath: dirname(path) });
  return descendants(dir)
    .filter((path) => options?.recursive || dirname(path) === dir)
    .map((path) => (options?.withFileTypes ? describe(path) : encodeName(path.slice(join(dir, '/').length), options)));
}

export function writeFile(name: Path, data: string | ArrayBufferView, options?: Options | BufferEncoding): void {
  const path = absolute(name);
  const { encoding, flag = 'w', signal } = parse(options);
  if (signal?.aborted) throw abortError(signal);
  if (!/^[wa]/.test(flag)) throw notSupported(`the file flag ${flag}`, 'use "w" or "a"');
  if (typeof data !== 'string' && !ArrayBuffer.isView(data)) throw invalidType('data', 'a string or a view of bytes');
  checkWritable(path, 'open');
  const existing = entries.get(path);
  if (existing && flag.includes('x')) fail('EEXIST', 'open', path);
  if (existing && !existing.chunks) fail('EISDIR', 'open', path);
  const chunks = (flag.startsWith('a') && existing?.chunks) || [];
  chunks.push(typeof data === 'string' ? Buffer.from(data, encoding ?? 'utf8') : Buffer.from(new Uint8Array(data.buffer, data.byteOffset, data.byteLength)));
  entries.set(path, { chunks, modified: Date.now() });
}

export function appendFile(name: Path, data: string | ArrayBufferView, options?: Options | BufferEncoding): void {
  writeFile(name, data, { flag: 'a', ...parse(options) });
}

export function copyFile(from: Path, to: Path, mode = 0): void {
  writeFile(to, readFile(from), { flag: mode & constants.COPYFILE_EXCL ? 'wx' : 'w' });
}

/** With the option recursive, mkdir returns the first directory that it created. */
export function mkdir(name: Path, options?: Options): string | undefined {
  const path = absolute(name);
  const existing = entries.get(path);
  if (existing) return options?.recursive && !existing.chunks ? undefined : fail('EEXIST', 'mkdir', path);
  const first = options?.recursive ? (mkdir(dirname(path), options) ?? path) : undefined;
  checkWritable(path, 'mkdir');
  entries.set(path, { modified: Date.now() });
  return first;
}

export function mkdtemp(prefix: string, options?: Options): string | Buffer {
  const path = prefix + crypto.randomUUID().slice(0, 6);
  mkdir(path);
  return encodeName(path, options);
}

export function rm(name: Path, options?: Options): void {
  const path = absolute(name);
  if (options?.force && !entries.has(path)) return;
  if (!find(path, 'unlink').chunks && !options?.recursive) fail('EISDIR', 'unlink', path);
  checkWritable(path, 'unlink');
  for (const removed of [path, ...descendants(path)]) entries.delete(removed);
}

export function unlink(name: Path): void {
  rm(name);
}

export function rmdir(name: Path, options?: Options): void {
  if (readdir(name).length && !options?.recursive) fail('ENOTEMPTY', 'rmdir', absolute(name));
  rm(name, { recursive: true });
}

export function rename(oldName: Path, newName: Path): void {
  const [from, to] = [absolute(oldName), absolute(newName)];
  const remove = find(from, 'rename').chunks ? unlink : rmdir;
  checkWritable(from, 'rename');
  checkWritable(to, 'rename');
  if (from === to) return;
  if (entries.has(to)) remove(to);
  for (const path of [from, ...descendants(from)]) {
    entries.set(to + path.slice(from.length), find(path, 'rename'));
    entries.delete(path);
  }
}
