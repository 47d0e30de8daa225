// Symmetric ciphers. The host operations are stateless, so this module tracks the position within the message.
import { StringDecoder } from 'node:string_decoder';
import { codedError, concatBytes, host } from '../../host.ts';
import { toBuffer, toBytes, type Callback } from '../internal/bytes.ts';
import { secretBytes } from './keys.ts';
import { LazyTransform, type TransformOptions } from './lazy-transform.ts';

type Options = TransformOptions & { authTagLength?: number };

const blockSize = 16;
const chacha = 'chacha20-poly1305';
const empty: Uint8Array = new Uint8Array(0);

const ciphers = new Map([[chacha, { mode: chacha, keyLength: 32, ivLength: 12 }]]);
for (const bits of [128, 192, 256]) {
  for (const [mode, ivLength] of Object.entries({ cbc: 16, ctr: 16, ecb: 0, gcm: 12 })) {
    const cipher = { mode, keyLength: bits / 8, ivLength };
    ciphers.set(`aes-${bits}-${mode}`, cipher);
    if (mode === 'cbc') ciphers.set(`aes${bits}`, cipher);
    if (mode === 'gcm') ciphers.set(`id-aes${bits}-gcm`, cipher);
  }
}

export const getCiphers = (): string[] => [...ciphers.keys()].sort();

const invalidState = (operation: string) => codedError('ERR_CRYPTO_INVALID_STATE', `Invalid state for operation ${operation}`);

class Cipher extends LazyTransform {
  readonly #encrypt: boolean;
  readonly #mode: string;
  readonly #key: Uint8Array;
  #iv: Uint8Array;
  #finished = false;
  #decoder: StringDecoder | undefined;

  // CBC and ECB keep an incomplete block, or the block that may hold the padding.
  readonly #inBlocks: boolean;
  #padded = true;
  #remainder = empty;

  // The other modes return output at once. Authenticated modes also keep the input, to compute the tag at the end.
  readonly #authenticated: boolean;
  readonly #tagLength: number | undefined;
  readonly #input: Uint8Array[] = [];
  #offset = 0;
  #additional = empty;
  #tag: Uint8Array | undefined;

  constructor(encrypt: boolean, name: string, key: unknown, iv: unknown, options?: Options) {
    super(options);
    const cipher = ciphers.get(String(name).toLowerCase());
    if (!cipher) throw codedError('ERR_CRYPTO_UNKNOWN_CIPHER', `the cipher ${name} is not supported: use AES in GCM, CBC, CTR or ECB mode, or ${chacha}`);
    const { mode, keyLength, ivLength } = cipher;
    this.#encrypt = encrypt;
    this.#mode = mode;
    this.#inBlocks = mode === 'cbc' || mode === 'ecb';
    this.#authenticated = mode === 'gcm' || mode === chacha;
    this.#key = secretBytes(key, options?.encoding);
    this.#iv = iv === null ? empty : new Uint8Array(toBytes(iv, 'iv'));
    if (mode === 'gcm' ? this.#iv.length === 0 : this.#iv.length !== ivLength) throw codedError('ERR_CRYPTO_INVALID_IV', 'Invalid initialization vector');
    if (this.#key.length !== keyLength) throw codedError('ERR_CRYPTO_INVALID_KEYLEN', 'Invalid key length');
    this.#tagLength = options?.authTagLength ?? (mode === chacha ? blockSize : undefined);
    if (this.#authenticated && this.#tagLength !== undefined) this.#checkTagLength(this.#tagLength);
  }

  #checkTagLength(length: number): void {
    if ([4, 8, 12, 13, 14, 15, 16].includes(length) && length === (this.#tagLength ?? length)) return;
    throw codedError('ERR_CRYPTO_INVALID_AUTH_TAG', `Invalid authentication tag length: ${length}`);
  }

  setAutoPadding(padded?: boolean): this {
    if (this.#finished) throw invalidState('setAutoPadding');
    this.#padded = Boolean(padded);
    return this;
  }

  setAAD(data: unknown, options?: { encoding?: string }): this {
    if (!this.#authenticated || this.#finished || this.#offset > 0) throw invalidState('setAAD');
    this.#additional = concatBytes([this.#additional, toBytes(data, 'buffer', options?.encoding)]);
    return this;
  }

  setAuthTag(tag: unknown, encoding?: string): this {
    if (!this.#authenticated || this.#encrypt || this.#finished || this.#tag) throw invalidState('setAuthTag');
    const bytes = toBytes(tag, 'buffer', encoding);
    this.#checkTagLength(bytes.length);
    this.#tag = new Uint8Array(bytes);
    return this;
  }

  getAuthTag(): Buffer {
    if (!this.#encrypt || !this.#tag) throw invalidState('getAuthTag');
    return toBuffer(this.#tag.slice());
  }

  update(data: unknown, inputEncoding?: string, outputEncoding?: string) {
    if (this.#finished) throw invalidState('update');
    const input = toBytes(data, 'data', inputEncoding);
    return this.#encode(this.#inBlocks ? this.#updateBlocks(input) : this.#updateStream(input), outputEncoding);
  }

  #updateBlocks(input: Uint8Array): Uint8Array {
    const data = concatBytes([this.#remainder, input]);
    const kept = data.length % blockSize || (this.#padded && !this.#encrypt ? blockSize : 0);
    const blocks = data.subarray(0, Math.max(data.length - kept, 0));
    this.#remainder = data.slice(blocks.length);
    if (blocks.length === 0) return blocks;
    const output = this.#call('cipher.blocks', blocks, this.#encrypt, false);
    this.#iv = (this.#encrypt ? output : blocks).slice(-blockSize);
    return output;
  }

  #updateStream(input: Uint8Array): Uint8Array {
    const output = this.#call('cipher.xor', input, this.#offset, 8 * blockSize);
    this.#offset += input.length;
    if (this.#authenticated) this.#input.push(new Uint8Array(input));
    return output;
  }

  final(encoding?: string) {
    if (this.#finished) throw invalidState('final');
    this.#finished = true;
    if (this.#authenticated) this.#authenticate();
    return this.#encode(this.#inBlocks ? this.#call('cipher.blocks', this.#remainder, this.#encrypt, this.#padded) : empty, encoding);
  }

  #authenticate(): void {
    const input = this.#input.splice(0);
    if (this.#encrypt) this.#tag = this.#call('cipher.seal', concatBytes(input), this.#additional, this.#tagLength ?? blockSize).slice(this.#offset);
    else if (this.#tag) this.#call('cipher.open', concatBytes([...input, this.#tag]), this.#additional, this.#tag.length);
    else throw new Error('Unsupported state or unable to authenticate data');
  }

  #call(op: string, ...args: (Uint8Array | number | boolean)[]): Uint8Array {
    return host(op, this.#mode, this.#key, this.#iv, ...args);
  }

  /** A character, or a group of base64 digits, may span two results. */
  #encode(output: Uint8Array, encoding?: string): Buffer | string {
    if (!encoding || encoding === 'buffer') return toBuffer(output);
    const urlSafe = encoding === 'base64url';
    this.#decoder ??= new StringDecoder(urlSafe ? 'base64' : (encoding as BufferEncoding));
    const text = this.#decoder[this.#finished ? 'end' : 'write'](toBuffer(output));
    return urlSafe ? text.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '') : text;
  }

  override _transform(chunk: unknown, encoding: string, done: Callback<unknown>): void {
    settle(done, () => this.update(chunk, encoding));
  }

  override _flush(done: Callback<unknown>): void {
    settle(done, () => this.final());
  }
}

function settle(done: Callback<unknown>, step: () => unknown): void {
  let output;
  try {
    output = step();
  } catch (error) {
    return done(error as Error);
  }
  done(null, output);
}

type Arguments = [name: string, key: unknown, iv: unknown, options?: Options];

export class Cipheriv extends Cipher {
  constructor(...args: Arguments) {
    super(true, ...args);
  }
}

export class Decipheriv extends Cipher {
  constructor(...args: Arguments) {
    super(false, ...args);
  }
}

export const createCipheriv = (...args: Arguments) => new Cipheriv(...args);
export const createDecipheriv = (...args: Arguments) => new Decipheriv(...args);
