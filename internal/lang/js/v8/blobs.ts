// Stands for rpc/blobs.ts. workerd cannot read a Blob synchronously, so the message gets a placeholder and waits in its link.
import type { EncodeOptions } from '../platform/clone.ts';
import { copyOf, type Link } from '../rpc/link.ts';
import { logException } from './console.ts';

/** The Blobs of the message that is being encoded, by their placeholders. */
const unread: [string, Blob][] = [];

const cannotRead = (): Error => new DOMException('Could not read the Blob: send the result of its arrayBuffer() instead', 'DataCloneError');

export function contentsOfBlob(blob: Blob, { replace }: EncodeOptions): string {
  if (!replace) throw cannotRead();
  replace(blob); // throws unless a Session encodes the value, which makes the caller start one

  const placeholder = crypto.randomUUID();
  unread.push([placeholder, blob]);
  return placeholder;
}

async function withContents(text: string, blobs: [string, Blob][]): Promise<string> {
  for (const [placeholder, blob] of blobs) text = text.replace(placeholder, (await blob.bytes()).toBase64());
  return text;
}

export function sendingBlobs(link: Link): Link {
  // After the first Blob, everything waits for its turn.
  let queue: Promise<unknown> | undefined;
  const enqueue = (step: () => unknown): void => {
    queue = Promise.resolve(queue).then(step).catch((error) => {
      logException(error);
      link.close();
    });
  };

  return {
    send(message, last) {
      const blobs = unread.splice(0);
      if (!queue && blobs.length === 0) return link.send(message, last);
      if (typeof message === 'string') return enqueue(async () => link.send(await withContents(message, blobs), last));
      if (blobs.length > 0) throw cannotRead(); // the contents would move the message's attachments

      const copy = copyOf(message);
      return enqueue(() => link.send(copy, last));
    },
    close: () => (queue ? enqueue(() => link.close()) : link.close()),
  };
}
