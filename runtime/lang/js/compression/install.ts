// The Compression standard (https://compression.spec.whatwg.org/).
import '../web/streams.ts';
import { hasHost, isBytes, viewOf } from '../host.ts';
import { defineInterfaces } from '../web/define.ts';
import { HostCodec, Flush } from './codec.ts';

const formats = ['gzip', 'deflate', 'deflate-raw', 'brotli'];

/**
 * The output that may wait for a reader, in bytes. Programs often await a write before they start to read. A
 * TransformStream would not do, because it buffers all the output of one chunk.
 */
const highWaterMark = 4 << 20;

class CodecStream {
  readonly readable: ReadableStream<Uint8Array>;
  readonly writable: WritableStream<unknown>;
  readonly #codec: HostCodec;
  #output!: ReadableStreamDefaultController<Uint8Array>;
  #input!: WritableStreamDefaultController;
  #demand: PromiseWithResolvers<void> | undefined;

  constructor(format: string, compress: boolean) {
    if (!formats.includes(String(format))) throw new TypeError(`the compression format must be one of ${formats.join(', ')}; got ${format}`);
    this.#codec = new HostCodec({ compress, format: String(format), strict: true, level: format === 'brotli' ? 5 : undefined });
    this.readable = new ReadableStream<Uint8Array>(
      {
        start: (controller) => void (this.#output = controller),
        pull: () => this.#demand?.resolve(),
        cancel: (reason) => this.#fail(reason),
      },
      { highWaterMark, size: (chunk) => chunk.length },
    );
    this.writable = new WritableStream({
      start: (controller) => void (this.#input = controller),
      write: (chunk) => this.#process(chunk, Flush.None),
      close: () => this.#process(new Uint8Array(0), Flush.Finish),
      abort: (reason) => this.#fail(reason),
    });
  }

  async #process(chunk: unknown, flush: Flush): Promise<void> {
    try {
      if (!isBytes(chunk)) throw new TypeError('each chunk must be an ArrayBuffer or a view of one');
      for (const output of this.#codec.process(viewOf(chunk), flush)) {
        if ((this.#output.desiredSize ?? 0) <= 0) await (this.#demand = Promise.withResolvers()).promise;
        this.#output.enqueue(output);
      }
      if (flush === Flush.Finish) this.#output.close();
    } catch (cause) {
      const corrupt = cause instanceof Error && 'code' in cause && String(cause.code).startsWith('Z_');
      const error = corrupt ? new TypeError(`the compressed data is invalid: ${cause.message}`, { cause }) : cause;
      this.#fail(error);
      throw error;
    }
  }

  #fail(reason: unknown): void {
    this.#codec.close();
    this.#demand?.reject(reason);
    this.#output.error(reason);
    this.#input.error(reason);
  }
}

class CompressionStream extends CodecStream {
  constructor(format: string) {
    super(format, true);
  }
}

class DecompressionStream extends CodecStream {
  constructor(format: string) {
    super(format, false);
  }
}

// A portable component uses web/engine-compression.ts instead.
if (hasHost) defineInterfaces({ CompressionStream, DecompressionStream });
