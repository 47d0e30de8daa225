// Converts between a document's character encoding and JavaScript strings.

const utf8 = new TextEncoder();
/** For strings that have one character per byte. */
export const nonASCII = /[\x80-\xff]/;

/** Returns the bytes of a string that has one character per byte. */
export function bytesOf(binary: string): Uint8Array {
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

export class Charset {
  readonly #decoder: TextDecoder;
  #byteOf: Map<string, string> | undefined;

  constructor(contentType: string | null) {
    const label = /;\s*charset="?([^";\s]+)/i.exec(contentType ?? '')?.[1] ?? 'utf-8';
    try {
      this.#decoder = new TextDecoder(label, { ignoreBOM: true });
    } catch (cause) {
      throw new TypeError(`Parser error: unknown character encoding ${label}`, { cause });
    }
    if (/^(?:utf-16|iso-2022)/.test(this.#decoder.encoding)) throw new TypeError(`Parser error: the character encoding ${label} is not compatible with ASCII`);
  }

  /** Returns a decoder for text that arrives in chunks. */
  newDecoder(): TextDecoder {
    return new TextDecoder(this.#decoder.encoding, { ignoreBOM: true });
  }

  /** Decodes a string that has one character per byte. */
  decode(binary: string): string {
    return nonASCII.test(binary) ? this.#decoder.decode(bytesOf(binary)) : binary;
  }

  /** In other encodings than UTF-8, a character that has no single byte becomes a character reference. */
  encode(text: string): Uint8Array {
    if (this.#decoder.encoding === 'utf-8') return utf8.encode(text);
    if (!this.#byteOf) {
      const upperHalf = Array.from({ length: 128 }, (_, i) => String.fromCharCode(128 + i));
      this.#byteOf = new Map(upperHalf.map((byte) => [this.decode(byte), byte]));
      this.#byteOf.delete('\ufffd');
    }
    return bytesOf(text.replace(/[\u0080-\u{10ffff}]/gu, (c) => this.#byteOf?.get(c) ?? `&#${c.codePointAt(0)};`));
  }
}
