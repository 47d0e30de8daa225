// A channel carries ordered messages between a caller and one instance of a Durable Object. The host's side is
// internal/host/mailbox/channel.go.
import { host, prepare, type ByteParts } from '../host.ts';
import type { Bytes } from '../web/source.ts';
import { closeError, normalClose } from './close-error.ts';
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
}

// A prepared operation costs a sixth of one with several arguments, so those of a short call have theirs in one text.
const openWithText = prepare<number>('channel.openText');
const sendText = prepare<number>('channel.sendText');

const isText = (data: Message | ByteParts): boolean => typeof data === 'string' || (data as ByteParts).isText === true;

export class Channel {
  declare readonly handle: number;
  declare receiver: Receiver | undefined;
  declare open: boolean;
  declare private room: PromiseWithResolvers<void> | undefined;

  /** Begins to listen on a handle. A literal costs a fraction of a constructor. */
  static of(handle: number, receiver?: Receiver): Channel {
    const channel = { __proto__: Channel.prototype, handle, receiver, open: true, room: undefined } as unknown as Channel;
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
      this.receiver?.message(data, kind === Kind.Last);
    }
  }
}

/** Begins an RPC call, or with isFetch a request. */
export function openChannel({ className, id, name = '', hint = '' }: Target, first: Message | ByteParts, receiver: Receiver, isFetch = false): Channel {
  const isSimple = typeof first === 'string' && !hint && !name.includes('\n');
  const handle = isSimple ? openWithText(`${isFetch ? 'fetch' : ''}\n${className}\n${id}\n${name}\n${first}`) : host<number>('channel.open', className, id, name, first, isText(first), isFetch, hint);
  return Channel.of(handle, receiver);
}
