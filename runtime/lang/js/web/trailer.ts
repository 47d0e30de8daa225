// The engine's DecompressionStream takes any end of its input for the end of the data. Whole gzip data end with their original size,
// and deflate data with their Adler-32 checksum. The format deflate-raw has no trailer.
import { viewOf } from '../host.ts';
import type { Source } from './source.ts';

const wordBytes = 4;
const adlerModulus = 65521;

/** minBytes counts a header, an empty block and a trailer. update computes the last word from the decompressed data. */
const formats = {
  gzip: { minBytes: 20, isLittleEndian: true, initial: 0, update: (size: number, chunk: Uint8Array): number => (size + chunk.length) | 0 },
  deflate: { minBytes: 8, isLittleEndian: false, initial: 1, update: adler32 },
};

export class Trailer {
  #inputBytes = 0;
  /** The last bytes of the input, as a number. */
  #lastWord = 0;

  constructor(private readonly format: keyof typeof formats) {}

  noteInput(chunk: ArrayBufferView | ArrayBuffer): void {
    const { isLittleEndian } = formats[this.format];
    const bytes = viewOf(chunk);
    this.#inputBytes += bytes.length;
    for (const byte of bytes.subarray(-wordBytes)) this.#lastWord = isLittleEndian ? (this.#lastWord >>> 8) | (byte << 24) : (this.#lastWord << 8) | byte;
  }

  /** Returns the decompressed data as a source that fails if they are truncated. */
  check(output: Source, allowsEmptyInput: boolean): Source {
    const { minBytes, initial, update } = formats[this.format];
    let word = initial;
    const read: Source['read'] = async () => {
      const chunk = await output.read();
      if (chunk) word = update(word, chunk);
      const isWhole = this.#inputBytes === 0 ? allowsEmptyInput : this.#inputBytes >= minBytes && word === this.#lastWord;
      if (!chunk && !isWhole) throw new TypeError(`the ${this.format} data are truncated`);
      return chunk;
    };
    return { ...output, read };
  }
}

function adler32(checksum: number, chunk: Uint8Array): number {
  let low = checksum & 0xffff;
  let high = checksum >>> 16;
  for (let i = 0, { length } = chunk; i < length; i++) {
    low = (low + chunk[i]) % adlerModulus;
    high = (high + low) % adlerModulus;
  }
  return (high << 16) | low;
}
