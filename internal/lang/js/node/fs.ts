// node:fs offers the operations of internal/filesystem.ts synchronously, with callbacks, with promises and as streams.
import { Buffer } from 'node:buffer';
import process from 'node:process';
import { Readable, Writable } from 'node:stream';
import { invalidType, notSupported, unsupported } from './internal/errors.ts';
import * as filesystem from './internal/filesystem.ts';

type Operation = (...args: unknown[]) => unknown;
type Callback = (error?: Error | null) => void;

interface StreamOptions {
  encoding?: BufferEncoding;
  flags?: string;
  start?: number;
  end?: number;
}

const { Dirent, Stats, constants, ...implemented } = filesystem;

const missing = [
  'chmod', 'chown', 'close', 'cp', 'fchmod', 'fchown', 'fdatasync', 'fstat', 'fsync', 'ftruncate', 'futimes', 'glob', 'lchown', 'link',
  'lutimes', 'open', 'opendir', 'read', 'readlink', 'readv', 'statfs', 'symlink', 'truncate', 'utimes', 'writev',
];

/** Loggers such as pino write to the file descriptors 1 and 2. There are no others. */
function write(fd: number, data: string | Uint8Array, offset?: number, length?: number): number {
  if (fd !== 1 && fd !== 2) throw notSupported(`fs.write to file descriptor ${fd}`, 'use writeFile or createWriteStream');
  const chunk = typeof data === 'string' ? data : data.subarray(offset).subarray(0, length);
  (fd === 1 ? process.stdout : process.stderr).write(chunk);
  return Buffer.byteLength(chunk);
}

function withCallback(operation: Operation): Operation {
  return (...args) => {
    const callback = args.pop();
    if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
    // A timer, unlike a microtask, lets the caller's own pending ticks run first, as they do before real I/O completes.
    try {
      setTimeout(callback, 0, null, operation(...args));
    } catch (error) {
      setTimeout(callback, 0, error);
    }
  };
}

function existsSync(path: filesystem.Path): boolean {
  try {
    return filesystem.stat(path, { throwIfNoEntry: false }) !== undefined;
  } catch {
    return false;
  }
}

function openStream(stream: Readable | Writable, open: Operation, done: Callback): void {
  withCallback(open)((error: Error | null) => {
    done(error);
    if (error) return;
    stream.emit('open');
    stream.emit('ready');
  });
}

class ReadStream extends Readable {
  bytesRead = 0;
  #content: Uint8Array = new Uint8Array();

  constructor(readonly path: filesystem.Path, private readonly options: StreamOptions = {}) {
    super(options);
  }

  override _construct(done: Callback): void {
    const { start, end = Infinity } = this.options;
    openStream(this, () => (this.#content = (filesystem.readFile(this.path) as Buffer).subarray(start, end + 1)), done);
  }

  override _read(size: number): void {
    const chunk = this.#content.subarray(this.bytesRead, this.bytesRead + size);
    this.bytesRead += chunk.length;
    this.push(chunk.length ? chunk : null);
  }

  close(callback?: () => void): void {
    this.destroy();
    if (callback) process.nextTick(callback);
  }
}

class WriteStream extends Writable {
  bytesWritten = 0;

  constructor(readonly path: filesystem.Path, private readonly options: StreamOptions = {}) {
    super({ ...options, defaultEncoding: options.encoding });
    if (options.start) throw notSupported('the option start of fs.createWriteStream');
  }

  override _construct(done: Callback): void {
    openStream(this, () => filesystem.writeFile(this.path, '', { flag: this.options.flags }), done);
  }

  override _write(chunk: Buffer, _encoding: string, done: Callback): void {
    filesystem.appendFile(this.path, chunk);
    this.bytesWritten += chunk.length;
    done();
  }

  close(callback?: () => void): void {
    this.end(() => callback?.());
  }
}

const streamOptions = (options?: StreamOptions | BufferEncoding) => (typeof options === 'string' ? { encoding: options } : options);
const promises: Record<string, unknown> = { constants };
const fs: Record<string, unknown> = {
  ...unsupported('fs', ['openAsBlob', 'unwatchFile', 'watch', 'watchFile']),
  Dirent,
  ReadStream,
  Stats,
  WriteStream,
  constants,
  promises,
  existsSync,
  exists: (path: filesystem.Path, callback: (exists: boolean) => void) => void setTimeout(callback, 0, existsSync(path)),
  createReadStream: (path: filesystem.Path, options?: StreamOptions) => new ReadStream(path, streamOptions(options)),
  createWriteStream: (path: filesystem.Path, options?: StreamOptions) => new WriteStream(path, streamOptions(options)),
};

for (const [name, operation] of Object.entries({ ...unsupported('fs', missing), ...implemented, write }) as [string, Operation][]) {
  fs[`${name}Sync`] = operation;
  fs[name] = withCallback(operation);
  promises[name] = async (...args: unknown[]) => operation(...args);
}
for (const realpath of [fs.realpath, fs.realpathSync]) Object.assign(realpath as Operation, { native: realpath });

export = fs;
