// crypto.DigestStream, an extension of Workers that hashes a stream without keeping it.
import '../web/streams.ts';
import { define } from '../web/define.ts';
import { bytes, hashId } from './algorithms.ts';
import { HostDigest, webcrypto } from './primitives.ts';

class DigestStream extends WritableStream<unknown> {
  readonly digest: Promise<ArrayBufferLike>;
  bytesWritten = 0n;

  constructor(algorithm: unknown) {
    const hash = new HostDigest(hashId(algorithm));
    const { promise, resolve, reject } = Promise.withResolvers<ArrayBufferLike>();
    super({
      write: (chunk) => {
        const data = typeof chunk === 'string' ? new TextEncoder().encode(chunk) : bytes(chunk, 'each chunk');
        hash.update(data);
        this.bytesWritten += BigInt(data.length);
      },
      close: () => resolve(hash.sum().buffer),
      abort: reject,
    });
    this.digest = promise;
  }
}

define(webcrypto, { DigestStream });
