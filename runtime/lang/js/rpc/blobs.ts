// Blobs in the values that are copied.
import type { EncodeOptions } from '../platform/clone.ts';
import type { Link } from './link.ts';

/**
 * Reads a Blob at once, because a call copies its arguments before it returns. The engine resolves the promise of
 * arrayBuffer() synchronously, and resolving a promise looks up `then` on its value.
 */
export function contentsOfBlob(blob: Blob, options: EncodeOptions): string | object {
  let bytes: Uint8Array | undefined;
  // oxlint-disable-next-line no-thenable
  Object.defineProperty(ArrayBuffer.prototype, 'then', {
    get(this: ArrayBuffer) {
      bytes = new Uint8Array(this);
      return undefined;
    },
    configurable: true,
  });
  try {
    void blob.arrayBuffer();
  } finally {
    Reflect.deleteProperty(ArrayBuffer.prototype, 'then');
  }
  if (!bytes) throw new DOMException('Could not read the Blob: send the result of its arrayBuffer() instead', 'DataCloneError');
  return options.attach?.(bytes) ?? bytes.toBase64();
}

/** Only on V8 does a message have to wait for its Blobs (v8/blobs.ts). */
export const sendingBlobs = (link: Link): Link => link;
