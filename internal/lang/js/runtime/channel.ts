// A channel carries ordered messages between a caller and one instance of a Durable Object. The host's side is
// internal/host/mailbox/channel.go.
import { host, prepare, type ByteParts } from '../host.ts';
import type { Bytes } from '../web/source.ts';
import { closeError, normalClose } from './close-error.ts';
import { instance } from './engine.ts';
import { forget, Kind, listen, Written } from './mailbox.ts';

export interface Target {
  /** The class's key in the caller's manifest. */
  className: string;
  id: string;
  name?: string;
  /** Where the object should start if it is new. */
  hint?: string;
}

export type Message = string | Bytes;

export interface Receiver {
  /** After the last message, close is not called. */
  message(data: Message, last: boolean): void;
  /** The error is undefined if the other side has called close(). */
  close(error: Error | undefined): void;
  /** Reports whether a call in either direction is unfinished. */
  hasCalls?(): boolean;
  /** Reports whether the other side holds a callback or a stream of this side. */
  hasExports?(): boolean;
}

// A prepared operation costs a sixth of one with several arguments, so those of a short call have theirs in one text.
const openWithText = prepare<number>('channel.openText');
const sendText = prepare<number>('channel.sendText');

const isText = (data: Message | ByteParts): boolean => typeof data === 'string' || (data as ByteParts).isText === true;

/**
 * The program's calls that have stayed open after an answer, from the least recently used. Programs rarely dispose their stubs,
 * and a resident instance would reach the host's limit of 10,000 open calls.
 */
const kept = new Set<Channel>();
const maxKept = 8000;
const closedAtOnce = 500;

/** It never cuts a call off, which may have had its effect. */
function closeIdleChannels(): void {
  const unused: Channel[] = [];
  const subscriptions: Channel[] = []; // They go last, because a subscriber would not notice that its callback is gone.
  for (const channel of kept) {
    if (channel.receiver?.hasCalls?.()) continue;
    (channel.receiver?.hasExports?.() ? subscriptions : unused).push(channel);
    if (unused.length === closedAtOnce) break;
  }

  const closed = unused.concat(subscriptions).slice(0, closedAtOnce);
  for (const channel of closed) {
    channel.close();
    channel.receiver?.close(new Error(`more than ${maxKept} calls had open stubs or streams, so this one was closed: dispose the stubs that you no longer need`));
  }
  if (closed.length > 0) console.warn(`closed the unused stubs and streams of ${closed.length} calls to Durable Objects: dispose the stubs that you no longer need`);
}

export class Channel {
  declare readonly handle: number;
  declare receiver: Receiver | undefined;
  declare open: boolean;
  /** Whether a resident instance has opened it, so that no end of a request closes it. */
  declare readonly reclaimable?: boolean;
  declare private room: PromiseWithResolvers<void> | undefined;

  /** Begins to listen on a handle. A literal costs a fraction of a constructor. */
  static of(handle: number, receiver?: Receiver, reclaimable = false): Channel {
    const channel = { __proto__: Channel.prototype, handle, receiver, reclaimable, open: true, room: undefined } as unknown as Channel;
    listen(handle, (kind, data) => channel.receive(kind, data));
    return channel;
  }

  /** Returns false if the channel has ended, or if the sender should await writable(). */
  send(data: Message | ByteParts, last = false): boolean {
    if (!this.open) return false;
    const written = typeof data === 'string' ? sendText(`${this.handle}${last ? '.' : ' '}${data}`) : host<number>('channel.send', this.handle, data, isText(data), last);
    if (last && written !== Written.Closed) this.release();
    else if (written !== Written.Sent) this.room ??= Promise.withResolvers(); // after Closed, an event follows
    return written === Written.Sent;
  }

  async writable(): Promise<void> {
    await this.room?.promise;
  }

  /** Messages that are on their way still arrive, but then the sender has to wait. */
  pause(paused: boolean): void {
    if (this.open) host('channel.pause', this.handle, paused);
  }

  close(): void {
    if (!this.open) return;
    host('stream.close', this.handle, normalClose, '');
    this.release();
  }

  /** Stops listening, without telling the other side. */
  release(): void {
    this.open = false;
    if (this.reclaimable) kept.delete(this);
    forget(this.handle);
    this.room?.resolve();
  }

  receive(kind: number, data: Message): void {
    if (kind === Kind.Writable) {
      this.room?.resolve();
      this.room = undefined;
    } else if (kind === Kind.Close) {
      this.release();
      this.receiver?.close(closeError(data as string));
    } else {
      if (kind === Kind.Last) this.release();
      else if (this.reclaimable) this.markUsed();
      this.receiver?.message(data, kind === Kind.Last);
    }
  }

  private markUsed(): void {
    kept.delete(this);
    kept.add(this);
  }
}

/** Begins an RPC call, or with isFetch a request. */
export function openChannel({ className, id, name = '', hint = '' }: Target, first: Message | ByteParts, receiver: Receiver, isFetch = false): Channel {
  if (instance.resident && kept.size > maxKept) closeIdleChannels();

  const isSimple = typeof first === 'string' && !hint && !name.includes('\n');
  const handle = isSimple ? openWithText(`${isFetch ? 'fetch' : ''}\n${className}\n${id}\n${name}\n${first}`) : host<number>('channel.open', className, id, name, first, isText(first), isFetch, hint);
  return Channel.of(handle, receiver, instance.resident !== undefined);
}
