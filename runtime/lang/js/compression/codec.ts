// A compression or decompression stream in the host (runtime/host/hostcall/codec.go).
import { host } from '../host.ts';

export const enum Flush { None, Sync, Full, Finish }

export interface CodecOptions {
  compress: boolean;
  format: string;
  level?: number;
  windowBits?: number;
  checksum?: boolean;
  strict?: boolean;
  buffered?: boolean;
  dictionary?: Uint8Array;
}

/** The input for one call. With the other arguments, it fits into the window of the host call. */
const partSize = 63 * 1024;

export class HostCodec {
  /** It is opened on first use, so that a stream that was created at startup works in a request. */
  #handle: number | undefined;

  constructor(readonly options: CodecOptions) {}

  /** Yields the output for a piece of input. Output is only produced on demand, however much the input expands. */
  *process(input: Uint8Array, flush: Flush): Generator<Uint8Array, void> {
    const { compress, format, dictionary, ...options } = this.options;
    const handle = (this.#handle ??= host<number>(compress ? 'codec.compress' : 'codec.decompress', format, options, dictionary));
    try {
      for (let at = 0; at === 0 || at < input.length; at += partSize) {
        host('codec.write', handle, input.subarray(at, at + partSize), at + partSize >= input.length ? flush : Flush.None);
        for (let output; (output = host<Uint8Array>('codec.read', handle)).length > 0; ) yield output;
      }
    } catch (error) {
      this.close();
      throw error;
    }
    if (flush === Flush.Finish) this.close();
  }

  close(): void {
    if (this.#handle !== undefined) host('close', this.#handle);
  }
}
