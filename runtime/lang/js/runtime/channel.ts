// A channel carries ordered messages between a caller and one instance of a Durable Object. The host's side is
// runtime/host/mailbox/channel.go.
import { host, prepare, type ByteParts } from '../host.ts';
import type { Callers } from '../rpc/call.ts';
import { inheritNothing } from '../web/define.ts';
import type { Bytes } from '../web/source.ts';
import { asyncContext, type Frame } from './async-context.ts';
import { closeError, normalClose } from './close-error.ts';
import { instance } from './engine.ts';
import { forget, Kind, postponed, subscribe, Written, type Subscriber } from './mailbox.ts';

export interface Target {
  /** The class's key in the caller's manifest. */
  className: string;
  id: string;
  name?: string;
  /** Where the object should start if it is new. */
  hint?: string;
  /** openChannel keeps the result of linesOf here. */
  lines?: string;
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
const sendText = prepare<Written>('channel.sendText');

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

export class Channel implements Subscriber {
  declare readonly handle: number;
  declare receiver: Receiver | undefined;
  declare readonly frame: Frame;
  declare readonly request: number;
  declare open: boolean;
  /** Whether a resident instance has opened it, so that no end of a request closes it. */
  declare reclaimable?: boolean;
  declare private room: PromiseWithResolvers<void> | undefined;

  /** Begins to listen on a handle. A literal costs a fraction of a constructor. */
  static of(this: void, handle: number, frame: Frame, receiver?: Receiver): Channel {
    const channel = { __proto__: Channel.prototype, handle, receiver, frame, request: instance.requests, open: true } as unknown as Channel;
    subscribe(handle, channel);
    return channel;
  }

  /** Returns false if the channel has ended, or if the sender should await writable(). */
  send(data: Message | ByteParts, last?: boolean): boolean {
    if (!this.open) return false;
    const written = typeof data === 'string' ? sendText(this.handle + (last ? '.' : ' ') + data) : host<Written>('channel.send', this.handle, data, isText(data), last === true);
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

  receive(kind: Kind, data: Message): void {
    if (kind === Kind.Last) {
      this.release();
      this.receiver?.message(data, true);
    } else if (kind === Kind.Writable) {
      this.room?.resolve();
      this.room = undefined;
    } else if (kind === Kind.Close) {
      this.release();
      this.receiver?.close(closeError(data as string));
    } else {
      if (this.reclaimable) this.markUsed();
      this.receiver?.message(data, false);
    }
  }

  private markUsed(): void {
    kept.delete(this);
    kept.add(this);
  }
}

inheritNothing(Channel);

/** The callers of an object, by their handle. A call that is answered with data before the next event needs no Channel. */
export const objectCallers: Callers<number> = {
  answer(handle, text) {
    sendText(handle + '.' + text);
    postponed.subscribe = undefined;
  },
  open: Channel.of,
};

/** Returns a target as channel.openText takes it, or "" if that operation cannot express it. */
function linesOf({ className, id, name = '', hint }: Target): string {
  return hint || name.includes('\n') ? '' : `\n${className}\n${id}\n${name}\n`;
}

/** Begins an RPC call, or with isFetch a request. */
export function openChannel(target: Target, first: Message | ByteParts, receiver: Receiver, isFetch?: boolean): Channel {
  const { resident } = instance;
  if (resident && kept.size > maxKept) closeIdleChannels();

  const lines = typeof first === 'string' && (target.lines ??= linesOf(target));
  const handle = lines
    ? openWithText((isFetch ? 'fetch' + lines : lines) + (first as string))
    : host<number>('channel.open', target.className, target.id, target.name ?? '', first, isText(first), isFetch === true, target.hint ?? '');
  const channel = Channel.of(handle, asyncContext.frame, receiver);
  if (resident) channel.reclaimable = true;
  return channel;
}
