// The streams and one-shot functions of node:zlib.
import { Buffer } from 'node:buffer';
import { Transform, type TransformOptions } from 'node:stream';
import { HostCodec, Flush, type CodecOptions } from '../../compression/codec.ts';
import { codedError, concatBytes, type HostError } from '../../host.ts';
import { integer, toBuffer, toBytes, type Callback } from '../internal/bytes.ts';
import { notSupported } from '../internal/errors.ts';
import { codes, constants } from './constants.ts';

/** The options memLevel, strategy and chunkSize only tune zlib's encoder and buffers. They have no counterpart here. */
export interface Options extends Omit<TransformOptions, 'flush'> {
  level?: number;
  windowBits?: number;
  dictionary?: unknown;
  params?: Record<number, number>;
  flush?: number;
  finishFlush?: number;
  maxOutputLength?: number;
  info?: boolean;
}

export type Kind = Pick<CodecOptions, 'compress' | 'format'>;

function codecOptions(kind: Kind, { level, windowBits, params = {}, dictionary }: Options): CodecOptions {
  const common = { ...kind, dictionary: dictionary === undefined ? undefined : toBytes(dictionary, 'options.dictionary') };
  if (kind.format === 'brotli') return { ...common, level: params[constants.BROTLI_PARAM_QUALITY], windowBits: params[constants.BROTLI_PARAM_LGWIN] };
  if (kind.format === 'zstd') {
    const checksum = Boolean(params[constants.ZSTD_c_checksumFlag]);
    return { ...common, level: params[constants.ZSTD_c_compressionLevel], windowBits: params[constants.ZSTD_c_windowLog], checksum };
  }
  return { ...common, level: integer(level ?? -1, 'options.level', -1, 9), windowBits: integer(windowBits || 15, 'options.windowBits', 8, 15) };
}

/** Translates a flush constant. Brotli and Zstandard number theirs differently from zlib. */
function flushMode({ format }: Kind, value: number | undefined, standard: Flush): Flush {
  if (value === undefined) return standard;
  const modes = format === 'brotli' || format === 'zstd'
    ? [Flush.None, Flush.Sync, Flush.Finish]
    : [Flush.None, Flush.Sync, Flush.Sync, Flush.Full, Flush.Finish, Flush.Sync];
  return modes[integer(value, 'flush', 0, modes.length - 1)];
}

/** Processes the last input. A decompressor accepts truncated data if the caller chose another mode than Finish. */
function* finish(codec: HostCodec, input: Uint8Array, mode: Flush): Generator<Uint8Array, void> {
  try {
    yield* codec.process(input, codec.options.compress ? mode : Flush.Finish);
  } catch (error) {
    if (mode === Flush.Finish || (error as HostError).code !== 'Z_BUF_ERROR') throw withErrno(error);
  } finally {
    codec.close();
  }
}

function withErrno(error: unknown): Error {
  const errno = codes[(error as HostError).code];
  return errno === undefined ? (error as Error) : Object.assign(error as Error, { errno });
}

export function processAll(kind: Kind, data: unknown, options: Options): Buffer {
  if (options.info) throw notSupported('the zlib option info');
  const codec = new HostCodec({ ...codecOptions(kind, options), buffered: true });
  const { maxOutputLength = Infinity } = options;
  const parts = [];
  let size = 0;
  for (const part of finish(codec, toBytes(data, 'buffer'), flushMode(kind, options.finishFlush, Flush.Finish))) {
    if ((size += part.length) > maxOutputLength) throw codedError('ERR_BUFFER_TOO_LARGE', `Cannot create a Buffer larger than ${maxOutputLength} bytes`);
    parts.push(part);
  }
  return toBuffer(concatBytes(parts));
}

/** flush() queues an empty chunk behind the pending writes. This map gives such a chunk its mode. */
const flushRequests = new WeakMap<Uint8Array, Flush>();

export class ZlibStream extends Transform {
  bytesWritten = 0;
  #codec: HostCodec;
  #finished = false;
  readonly #writeMode: Flush;
  readonly #endMode: Flush;
  /** Continues the output that backpressure has paused. */
  #resume: (() => void) | undefined;

  constructor(kind: Kind, options: Options) {
    super({ ...options, flush: undefined, encoding: undefined, objectMode: false, decodeStrings: true });
    this.#codec = new HostCodec(codecOptions(kind, options));
    this.#writeMode = flushMode(kind, options.flush, Flush.None);
    this.#endMode = flushMode(kind, options.finishFlush, Flush.Finish);
  }

  override _transform(chunk: Buffer, _encoding: string, done: Callback<never>): void {
    if (this.#finished && chunk.length === 0) return done(null);
    const mode = flushRequests.get(chunk) ?? this.#writeMode;
    this.#finished ||= mode === Flush.Finish;
    this.bytesWritten += chunk.length;
    this.#emit(this.#codec.process(chunk, mode), done);
  }

  override _flush(done: Callback<never>): void {
    // As in Node.js, a decompression stream without any input ends without an error.
    if (this.#finished || (this.bytesWritten === 0 && !this.#codec.options.compress)) done(null);
    else this.#emit(finish(this.#codec, new Uint8Array(0), this.#endMode), done);
  }

  #emit(output: Iterator<Uint8Array, void>, done: Callback<never>): void {
    while (!this.destroyed) {
      let next;
      try {
        next = output.next();
      } catch (error) {
        return done(withErrno(error));
      }
      if (next.done) break;
      if (!this.push(toBuffer(next.value)) && !this.#codec.options.compress) {
        this.#resume = () => this.#emit(output, done);
        return;
      }
    }
    done(null);
  }

  override _read(size: number): void {
    const resume = this.#resume;
    this.#resume = undefined;
    resume?.();
    super._read(size);
  }

  override _destroy(error: Error | null, done: Callback<never>): void {
    this.#codec.close();
    done(error);
  }

  flush(kind?: number | (() => void), callback?: () => void): void {
    if (typeof kind === 'function') return this.flush(undefined, kind);
    if (this.writableEnded) return callback && queueMicrotask(callback);
    const marker = Buffer.alloc(0);
    flushRequests.set(marker, flushMode(this.#codec.options, kind, Flush.Full));
    this.write(marker, callback);
  }

  reset(): void {
    this.#codec.close();
    this.#codec = new HostCodec(this.#codec.options);
    this.#finished = false;
  }

  close(callback?: () => void): void {
    if (callback && this.closed) queueMicrotask(callback);
    else if (callback) this.once('close', callback);
    this.destroy();
  }

  params(): never {
    throw notSupported('changing the parameters of a zlib stream', 'pass the level when you create the stream');
  }
}
