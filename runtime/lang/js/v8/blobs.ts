// Stands for rpc/blobs.ts. workerd cannot read a Blob synchronously, so the message gets a placeholder and waits in its link.
import type { EncodeOptions } from '../platform/clone.ts';
import { copyOf, type Link } from '../rpc/link.ts';
import { ignore } from '../web/source.ts';
import { logException } from './console.ts';
import { currentRun, type Run } from './run.ts';

/** The Blobs of the message that is being encoded, by their placeholders. */
const unread: [string, Blob][] = [];

const cannotRead = (): Error => new DOMException('Could not read the Blob: send the result of its arrayBuffer() instead', 'DataCloneError');

export function contentsOfBlob(blob: Blob, { replace }: EncodeOptions): string {
  if (!replace || !currentRun()) throw cannotRead();
  replace(blob); // throws unless a Session encodes the value, which makes the caller start one

  const placeholder = crypto.randomUUID();
  unread.push([placeholder, blob]);
  return placeholder;
}

async function withContents(text: string, blobs: [string, Blob][]): Promise<string> {
  for (const [placeholder, blob] of blobs) text = text.replace(placeholder, (await blob.bytes()).toBase64());
  return text;
}

/** The last message of each request that has sent a Blob. */
const queues = new WeakMap<Run, Promise<unknown>>();
let isTurn = false;

/** Calls send after the request's earlier messages that wait for their Blobs, so that its calls keep their order. */
export async function inTurn<T>(send: () => T | Promise<T>, ready?: Promise<unknown>): Promise<T> {
  const run = currentRun();
  const previous = run && queues.get(run);
  if (!run || isTurn || (!previous && !ready)) return send();

  const turn = Promise.all([previous, ready]).then(() => {
    isTurn = true;
    try {
      return { result: send() }; // the next message need not wait for a promise here
    } finally {
      isTurn = false;
    }
  });
  queues.set(run, turn.catch(ignore));
  return (await turn).result;
}

export function sendingBlobs(link: Link): Link {
  let hasWaited = false;
  const fail = (error: unknown): void => {
    logException(error);
    link.close();
  };

  return {
    send(message, last) {
      const blobs = unread.splice(0);
      hasWaited ||= blobs.length > 0;
      if (!hasWaited) return link.send(message, last);
      if (blobs.length > 0 && typeof message !== 'string') throw cannotRead(); // the contents would move its attachments

      let copy = copyOf(message);
      const ready = typeof copy === 'string' ? withContents(copy, blobs).then((text) => (copy = text)) : undefined;
      return inTurn(() => link.send(copy, last), ready).catch(fail);
    },
    close: () => void inTurn(() => link.close()),
  };
}
