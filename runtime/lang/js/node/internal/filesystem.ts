// The operations on file-tree.ts. Each exported function is the synchronous form of the node:fs function with its name.
import type { Buffer } from 'node:buffer';
import { dirname, join, resolve } from 'node:path';
import { integer } from './bytes.ts';
import { codedError } from './errors.ts';
import { checkAborted, encodeName, toBoolean, toContent, toOptions, toPath, type Options, type Path } from './file-arguments.ts';
import { openFileOf } from './file-descriptors.ts';
import { Entry, failure, find, link, locate, OpenFile, openFlags, type Fail } from './file-tree.ts';

class FileType {
  readonly #isFile: boolean;

  constructor(entry: Entry) {
    this.#isFile = !entry.children;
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

/** Programs compare inode numbers to learn whether two paths are one file. */
const inodes = new WeakMap<Entry, number>();
let lastInode = 0;

export class Stats extends FileType {
  constructor(entry: Entry, bigint = false) {
    super(entry);
    if (!inodes.has(entry)) inodes.set(entry, ++lastInode);
    const { size } = entry;
    Object.assign(this, { size, mode: entry.children ? 0o40755 : 0o100644, dev: 1, ino: inodes.get(entry), nlink: 1, uid: 0, gid: 0 });
    Object.assign(this, { rdev: 0, blksize: 4096, blocks: Math.ceil(size / 512) });
    for (const time of ['atime', 'mtime', 'ctime', 'birthtime']) Object.assign(this, { [time]: new Date(entry.modified), [`${time}Ms`]: entry.modified });
    if (!bigint) return;
    for (const [key, value] of Object.entries(this)) {
      if (typeof value === 'number') Reflect.set(this, key, BigInt(Math.trunc(value)));
      if (key.endsWith('Ms')) Reflect.set(this, key.replace('Ms', 'Ns'), BigInt(Math.trunc(value)) * 1_000_000n);
    }
  }
}

export const constants = { F_OK: 0, X_OK: 1, W_OK: 2, R_OK: 4, COPYFILE_EXCL: 1, COPYFILE_FICLONE: 2, S_IFMT: 0o170000, S_IFREG: 0o100000, S_IFDIR: 0o40000, ...openFlags };

const codeOf = (error: unknown): unknown => (error as { code?: string }).code;

export function access(name: Path, mode?: number): void {
  const path = toPath(name);
  const wanted = integer(mode ?? 0, 'mode', 0, 7);
  const fail = failure('access', path);
  const entry = find(path, fail);
  if (wanted & constants.W_OK && !entry.writable) fail('EROFS');
  if (wanted & constants.X_OK && !entry.children) fail('EACCES');
}

function describe(syscall: string, name: Path, options?: Options): Stats | undefined {
  const path = toPath(name);
  try {
    return new Stats(find(path, failure(syscall, path)), options?.bigint);
  } catch (error) {
    if (options?.throwIfNoEntry === false && (codeOf(error) === 'ENOENT' || codeOf(error) === 'ENOTDIR')) return undefined;
    throw error;
  }
}

export const stat = (name: Path, options?: Options): Stats | undefined => describe('stat', name, options);
export const lstat = (name: Path, options?: Options): Stats | undefined => describe('lstat', name, options);
export const fstat = (fd: number, options?: Options): Stats => new Stats(openFileOf(fd, 'fstat').entry, options?.bigint);

export function realpath(name: Path, options?: Options): string | Buffer {
  const path = resolve(toPath(name));
  find(path, failure('lstat', path));
  return encodeName(path, toOptions(options));
}

/** Opens a path, or returns the file that a descriptor has open. */
function fileOf(name: Path | number, flags: string | number, syscall: string): OpenFile {
  return typeof name === 'number' ? openFileOf(name, syscall) : new OpenFile(toPath(name), flags);
}

export function readFile(name: Path | number, settings?: Options | BufferEncoding): Buffer | string {
  const options = toOptions(settings);
  checkAborted(options);
  const content = fileOf(name, options.flag ?? 'r', 'fstat').read();
  return options.encoding ? content.toString(options.encoding as BufferEncoding) : content;
}

export function readdir(name: Path, settings?: Options): (string | Buffer | Dirent)[] {
  const options = toOptions(settings);
  const path = toPath(name);
  const fail = failure('scandir', path);
  const result: (string | Buffer | Dirent)[] = [];
  const pending: [dir: Entry, prefix: string][] = [[find(path, fail), '']];
  for (const [dir, prefix] of pending) {
    const children = dir.children ?? fail('ENOTDIR');
    for (const child of [...children.keys()].sort()) {
      const entry = children.get(child)!;
      const parentPath = prefix ? join(path, prefix.slice(0, -1)) : path;
      result.push(options.withFileTypes ? Object.assign(new Dirent(entry), { name: encodeName(child, options), parentPath }) : encodeName(prefix + child, options));
      if (options.recursive && entry.children) pending.push([entry, `${prefix}${child}/`]);
    }
  }
  return result;
}

function write(name: Path | number, data: unknown, options: Options, defaultFlag: string): void {
  const content = toContent(data, options);
  checkAborted(options);
  fileOf(name, options.flag || defaultFlag, 'write').write(content);
}

export const writeFile = (name: Path, data: unknown, options?: Options | BufferEncoding): void => write(name, data, toOptions(options), 'w');
export const appendFile = (name: Path, data: unknown, options?: Options | BufferEncoding): void => write(name, data, toOptions(options), 'a');

export function truncate(name: Path, length = 0): void {
  const { entry } = new OpenFile(toPath(name), 'r+');
  entry.resize(Math.max(0, integer(length, 'len', Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)));
}

export function copyFile(from: Path, to: Path, mode?: number): void {
  const [source, target] = [toPath(from, 'src'), toPath(to, 'dest')];
  const exclusive = integer(mode ?? 0, 'mode', 0, 7) & constants.COPYFILE_EXCL;
  const fail = failure('copyfile', source, target);
  const original = find(source, fail);
  const { entry } = new OpenFile(target, constants.O_WRONLY | constants.O_CREAT | (exclusive ? constants.O_EXCL : 0), fail);
  if (entry === original) return;
  if (original.children) {
    link(locate(target, fail), undefined, fail); // Node.js removes the target of a failed copy.
    fail('EISDIR');
  }
  entry.resize(0);
  entry.write(original.read(), 0);
}

function createDirectory(path: string, fail: Fail): void {
  const place = locate(path, fail);
  if (place.entry) fail('EEXIST');
  link(place, new Entry(true, true), fail);
}

/** Creates a directory and its parents, and returns the first one that it created. */
function createDirectories(path: string, fail: Fail): string | undefined {
  try {
    createDirectory(path, fail);
    return path;
  } catch (error) {
    if (codeOf(error) === 'EEXIST' && find(path, fail).children) return undefined;
    if (codeOf(error) !== 'ENOENT' || path === '') throw error;
  }
  const first = createDirectories(dirname(path), fail);
  const last = createDirectories(path, fail);
  return first ?? last;
}

export function mkdir(name: Path, options?: Options): string | undefined {
  const path = toPath(name);
  const fail = failure('mkdir', path);
  return toBoolean(options?.recursive, 'recursive') ? createDirectories(path, fail) : void createDirectory(path, fail);
}

export function mkdtemp(prefix: Path, settings?: Options): string | Buffer {
  const options = toOptions(settings);
  const start = toPath(prefix, 'prefix');
  const fail = failure('mkdtemp', `${start}XXXXXX`);
  let path: string;
  do path = start + Math.random().toString(36).slice(2, 8).padEnd(6, '0');
  while (locate(path, fail).entry);
  createDirectory(path, fail);
  return encodeName(path, options);
}

export function unlink(name: Path): void {
  const path = toPath(name);
  const fail = failure('unlink', path);
  if (find(path, fail).children) fail('EISDIR');
  link(locate(path, fail), undefined, fail);
}

export function rmdir(name: Path, options?: Options): void {
  const path = toPath(name);
  const fail = failure('rmdir', path);
  const place = locate(path, fail);
  if (place.isSpecial) fail(place.name === '.' ? 'EINVAL' : 'ENOTEMPTY');
  const children = find(path, fail).children ?? fail('ENOTDIR');
  if (children.size > 0 && !toBoolean(options?.recursive, 'recursive')) fail('ENOTEMPTY');
  link(place, undefined, fail);
}

export function rm(name: Path, options?: Options): void {
  const path = toPath(name);
  const [force, recursive] = [toBoolean(options?.force, 'force'), toBoolean(options?.recursive, 'recursive')];
  let entry: Entry;
  try {
    entry = find(path, failure('lstat', path));
  } catch (error) {
    if (force && codeOf(error) === 'ENOENT') return;
    throw error;
  }
  if (!entry.children) return unlink(path);
  if (!recursive) throw Object.assign(codedError('ERR_FS_EISDIR', `Path is a directory: rm returned EISDIR (is a directory) ${path}`), { errno: 21, syscall: 'rm', path });
  rmdir(path, { recursive });
}

export function rename(oldName: Path, newName: Path): void {
  const [source, target] = [toPath(oldName, 'oldPath'), toPath(newName, 'newPath')];
  const fail = failure('rename', source, target);
  const [from, to] = [locate(source, fail), locate(target, fail)];
  if (from.isSpecial || to.isSpecial) fail('EBUSY');
  if (!from.parent.writable || !to.parent.writable) fail('EROFS');
  const entry = from.entry ?? fail('ENOENT');
  if (!entry.children && (from.needsDirectory || to.needsDirectory)) fail('ENOTDIR');
  if (to.ancestors.includes(entry)) fail('EINVAL');
  if (to.entry === entry) return;
  if (to.entry) {
    if (from.ancestors.includes(to.entry)) fail('ENOTEMPTY');
    if (!entry.children !== !to.entry.children) fail(entry.children ? 'ENOTDIR' : 'EISDIR');
    if (to.entry.children?.size) fail('ENOTEMPTY');
  }
  link(from, undefined, fail);
  link(to, entry, fail);
}
