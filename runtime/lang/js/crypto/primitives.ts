// Building blocks that Web Crypto and node:crypto share. All state is plain data in the guest, so keys and unfinished
// hashes that a program creates at startup survive the snapshot.
import { concatBytes, hasHost, host } from '../host.ts';

/** An asymmetric key as the host encodes it (keyInfo in runtime/host/hostcall/key.go). */
export interface HostKey {
  der: string;
  private: boolean;
  /** RSA, P-256, P-384, P-521, Ed25519 or X25519. */
  kind: string;
  bits?: number;
  exponent?: number;
}

export type KeyMaterial = Uint8Array | HostKey;

export function keyType(material: KeyMaterial): KeyType {
  if (material instanceof Uint8Array) return 'secret';
  return material.private ? 'private' : 'public';
}

export const publicKeyOf = (key: HostKey): HostKey => (key.private ? host('key.public', key) : key);

/** See signOptions in runtime/host/hostcall/publickey.go. */
export interface SignOptions {
  hash?: string;
  pss?: boolean;
  saltLength?: number;
  p1363?: boolean;
}

/** Large inputs are hashed in parts of this size, so that the host never holds a full copy. */
const partSize = 1536 * 1024;
/** Smaller updates are collected, so that a typical hash needs one host call. */
const batchSize = 16 * 1024;

/** An incremental hash, or an HMAC if it has a key. */
export class HostDigest {
  #state: Uint8Array | null = null;
  #pending: Uint8Array[] = [];
  #pendingSize = 0;
  readonly #key: Uint8Array | null;

  constructor(readonly hash: string, key: Uint8Array | null = null) {
    this.#key = key;
  }

  update(data: Uint8Array): this {
    if (this.#pendingSize > 0 && this.#pendingSize + data.length > batchSize) {
      this.#absorb(concatBytes(this.#pending.splice(0)));
      this.#pendingSize = 0;
    }
    if (data.length > batchSize) {
      for (let at = 0; at < data.length; at += partSize) this.#absorb(data.subarray(at, at + partSize));
    } else {
      this.#pending.push(new Uint8Array(data));
      this.#pendingSize += data.length;
    }
    return this;
  }

  #absorb(data: Uint8Array): void {
    this.#state = host('hash.update', this.hash, data, this.#key, this.#state);
  }

  sum(): Uint8Array {
    const rest = this.#pending.length > 1 ? concatBytes(this.#pending) : (this.#pending[0] ?? '');
    return host('hash.digest', this.hash, rest, this.#key, this.#state);
  }

  copy(): HostDigest {
    const copy = new HostDigest(this.hash, this.#key);
    copy.#state = this.#state;
    return copy.update(concatBytes(this.#pending));
  }
}

export function digest(hash: string, data: Uint8Array, key: Uint8Array | null = null): Uint8Array {
  return data.length <= partSize ? host('hash.digest', hash, data, key) : new HostDigest(hash, key).update(data).sum();
}

/** Compares in a time that depends only on the lengths. */
export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (hasHost) return host('bytes.equal', a, b);
  return a.length === b.length && a.reduce((difference, byte, i) => difference | (byte ^ b[i]), 0) === 0;
}

/** The engine's object. Programs often assign their own to the global. */
export const webcrypto = globalThis.crypto;

export function fillRandom<T extends Uint8Array>(bytes: T): T {
  const quota = 65536; // of getRandomValues
  for (let at = 0; at < bytes.length; at += quota) {
    webcrypto.getRandomValues(new Uint8Array(bytes.buffer as ArrayBuffer, bytes.byteOffset + at, Math.min(quota, bytes.length - at)));
  }
  return bytes;
}
