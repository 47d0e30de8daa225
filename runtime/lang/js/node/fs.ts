// node:fs offers the operations of internal/filesystem.ts synchronously, with callbacks, with promises and as streams.
import { Buffer } from 'node:buffer';
import process from 'node:process';
import { Readable, Writable } from 'node:stream';
import { integer } from './internal/bytes.ts';
import { codedError, invalidType, notSupported, unsupported } from './internal/errors.ts';
import { checkAborted, toContent, toOptions, toPath, type Options, type Path } from './internal/file-arguments.ts';
import { close, fsync, ftruncate, open, read, write } from './internal/file-descriptors.ts';
import { OpenFile } from './internal/file-tree.ts';
import * as filesystem from './internal/filesystem.ts';

type Operation = (...args: unknown[]) => unknown;
type Callback = (error?: Error | null) => void;

interface StreamOptions {
  encoding?: BufferEncoding;
  fd?: unknown;
  flags?: string | number;
  start?: number;
  end?: number;
}

const { Dirent, Stats, constants, fstat, ...implemented } = filesystem;

const missing = [
  'chmod', 'chown', 'cp', 'fchmod', 'fchown', 'futimes', 'glob', 'lchown', 'link', 'lutimes', 'opendir', 'readlink', 'readv', 'statfs',
  'symlink', 'utimes', 'writev',
];

function withCallback(operation: Operation): Operation {
  return (...args) => {
    const callback = args.pop();
    if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
    // A timer, unlike a microtask, lets the caller's own pending ticks run first, as they do before real I/O completes.
    try {
      setTimeout(callback, 0, null, operation(...args));
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError) throw error; // an invalid argument
      setTimeout(callback, 0, error);
    }
  };
}

/** Returns the callback form of read or write, which passes on the buffer after the count. */
function withBufferCallback(operation: Operation, countName: string): Operation {
  const call = (...args: unknown[]): void => {
    const callback = args.pop();
    if (typeof callback !== 'function') throw invalidType('callback', 'of type function');
    if (operation === read && !ArrayBuffer.isView(args[1])) { // The buffer is optional, or one of the options.
      args.splice(1, 0, (args[1] as { buffer?: unknown } | undefined)?.buffer ?? Buffer.alloc(16384));
    }
    withCallback(operation)(...args, (error: Error | null, count = 0) => callback(error, count, args[1]));
  };
  const promised = (...args: unknown[]): Promise<unknown> => new Promise((resolve, reject) => {
    call(...args, (error: Error | null, count: number, buffer: unknown) => (error ? reject(error) : resolve({ [countName]: count, buffer })));
  });
  return Object.assign(call, { [Symbol.for('nodejs.util.promisify.custom')]: promised });
}

function existsSync(path: Path): boolean {
  try {
    return filesystem.stat(path, { throwIfNoEntry: false }) !== undefined;
  } catch {
    return false;
  }
}

function openStream(stream: ReadStream | WriteStream, options: StreamOptions, defaultFlags: string, done: Callback): OpenFile | undefined {
  try {
    const file = new OpenFile(String(stream.path), options.flags ?? defaultFlags);
    file.position = options.start ?? 0;
    setTimeout(() => {
      stream.pending = false;
      done();
      stream.emit('open');
      stream.emit('ready');
    });
    return file;
  } catch (error) {
    setTimeout(done, 0, error);
    return undefined;
  }
}

function checkStreamOptions(settings?: StreamOptions | BufferEncoding): StreamOptions {
  const options = toOptions(settings);
  const { fd, start, end = Infinity } = options;
  if (fd !== undefined && fd !== null) throw notSupported('a stream on a file descriptor', 'pass a path');
  if (start !== undefined) integer(start, 'start', 0, Number.MAX_SAFE_INTEGER);
  if (end !== Infinity) integer(end, 'end', 0, Number.MAX_SAFE_INTEGER);
  if (start !== undefined && start > end) throw codedError('ERR_OUT_OF_RANGE', `The value of "start" is out of range. It must be <= "end" (here: ${end})`, RangeError);
  return options;
}

class ReadStream extends Readable {
  readonly path: string;
  bytesRead = 0;
  pending = true;
  readonly #options: StreamOptions;
  #file: OpenFile | undefined;

  constructor(path: Path, settings?: StreamOptions | BufferEncoding) {
    const options = checkStreamOptions(settings);
    super({ highWaterMark: 65536, ...options });
    this.path = toPath(path);
    this.#options = options;
  }

  override _construct(done: Callback): void {
    this.#file = openStream(this, this.#options, 'r', done);
  }

  override _read(size: number): void {
    const { start = 0, end = Infinity } = this.#options;
    const chunk = this.#file!.read(Math.min(size, end + 1 - start - this.bytesRead)); // Readable reports an exception as an error.
    this.bytesRead += chunk.length;
    this.push(chunk.length ? chunk : null);
  }

  close(callback?: () => void): void {
    this.destroy();
    if (callback) process.nextTick(callback);
  }
}

class WriteStream extends Writable {
  readonly path: string;
  bytesWritten = 0;
  pending = true;
  readonly #options: StreamOptions;
  #file: OpenFile | undefined;

  constructor(path: Path, settings?: StreamOptions | BufferEncoding) {
    const options = checkStreamOptions(settings);
    super({ ...options, defaultEncoding: options.encoding });
    this.path = toPath(path);
    this.#options = options;
  }

  override _construct(done: Callback): void {
    this.#file = openStream(this, this.#options, 'w', done);
  }

  override _write(chunk: Buffer, _encoding: string, done: Callback): void {
    try {
      this.#file!.write(chunk);
    } catch (error) {
      return done(error as Error);
    }
    this.bytesWritten += chunk.length;
    done();
  }

  close(callback?: () => void): void {
    this.end(() => callback?.());
  }
}

/** Unlike its other forms, the promise form of writeFile and appendFile also takes a stream or another iterable. */
function acceptingIterables(operation: Operation, defaultFlag: string): Operation {
  return async (path, data, settings) => {
    const isIterable = typeof data === 'object' && data !== null && !ArrayBuffer.isView(data) && (Symbol.iterator in data || Symbol.asyncIterator in data);
    if (!isIterable) return operation(path, data, settings);
    const options = toOptions(settings as Options);
    checkAborted(options);
    const file = new OpenFile(toPath(path as Path), options.flag || defaultFlag);
    for await (const chunk of data as AsyncIterable<unknown>) {
      checkAborted(options);
      file.write(toContent(chunk, options));
    }
  };
}

const promises: Record<string, unknown> = { constants, ...unsupported('fs.promises', ['open']) };
const fs: Record<string, unknown> = {
  ...unsupported('fs', ['openAsBlob', 'unwatchFile', 'watch', 'watchFile']),
  Dirent,
  ReadStream,
  Stats,
  WriteStream,
  constants,
  promises,
  existsSync,
  exists: (path: Path, callback: (exists: boolean) => void) => void setTimeout(callback, 0, existsSync(path)),
  createReadStream: (path: Path, options?: StreamOptions) => new ReadStream(path, options),
  createWriteStream: (path: Path, options?: StreamOptions) => new WriteStream(path, options),
};

for (const [name, operation] of Object.entries({ ...unsupported('fs', missing), ...implemented }) as [string, Operation][]) {
  fs[`${name}Sync`] = operation;
  fs[name] = withCallback(operation);
  promises[name] = async (...args: unknown[]) => operation(...args);
}
for (const [name, operation] of Object.entries({ close, fdatasync: fsync, fstat, fsync, ftruncate, open, read, write }) as [string, Operation][]) {
  fs[`${name}Sync`] = operation;
  fs[name] = withCallback(operation);
}
fs.close = (fd: number, callback: Callback = () => {}) => withCallback(close as Operation)(fd, callback);
fs.read = withBufferCallback(read as Operation, 'bytesRead');
fs.write = withBufferCallback(write as Operation, 'bytesWritten');
promises.writeFile = acceptingIterables(filesystem.writeFile as Operation, 'w');
promises.appendFile = acceptingIterables(filesystem.appendFile as Operation, 'a');
for (const realpath of [fs.realpath, fs.realpathSync]) Object.assign(realpath as Operation, { native: realpath });

export = fs;
