// The engine's DecompressionStream takes any end of its input for the end of the data. Whole gzip data end with their original size.
import { viewOf } from '../host.ts';
import type { Source } from './source.ts';

const sizeBytes = 4;
/** A header, an empty block and a trailer. */
const minGzipBytes = 20;

export class GzipTrailer {
  #inputBytes = 0;
  /** The last bytes of the input, as a little-endian number. */
  #lastWord = 0;

  noteInput(chunk: ArrayBufferView | ArrayBuffer): void {
    const bytes = viewOf(chunk);
    this.#inputBytes += bytes.length;
    for (const byte of bytes.subarray(-sizeBytes)) this.#lastWord = (this.#lastWord >>> 8) | (byte << 24);
  }

  /** Returns the decompressed data as a source that fails if they are truncated. */
  check(output: Source, allowsEmptyInput: boolean): Source {
    let size = 0;
    const read: Source['read'] = async () => {
      const chunk = await output.read();
      size = (size + (chunk?.length ?? 0)) | 0;
      const isWhole = this.#inputBytes === 0 ? allowsEmptyInput : this.#inputBytes >= minGzipBytes && size === this.#lastWord;
      if (!chunk && !isWhole) throw new TypeError('the gzip data are truncated');
      return chunk;
    };
    return { ...output, read };
  }
}
