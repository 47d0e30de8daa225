// The heads and bodies of stub.fetch() in a channel (object-fetch.ts).
import type { Channel, Message } from '../runtime/channel.ts';
import { chunkSize } from '../runtime/exchange.ts';
import type { Entry } from '../web/headers.ts';
import { toSource, type Bytes, type Payload, type Source } from '../web/source.ts';

/** The text of a body, the length of one that follows, which is -1 if it is unknown, or null if there is none. */
export type BodyField = string | number | null;
export type RequestHead = [method: string, url: string, headers: Entry[], body: BodyField, cf: unknown];
export type ResponseHead = [status: number, statusText: string, headers: Entry[], body: BodyField] | [status: 0, name: string, message: string];

const endOfBody = new Uint8Array(0);
const maxBuffered = 256 << 10;

/** The response bodies of a resident instance whose buffers are full, each with the time of its last use, from the oldest. */
const fullBodies = new Map<IncomingBody, number>();

/** Each full body holds more than 1 MiB, so the milliseconds for which one may stay unused fall with their number. */
function abandonedAfter(): number {
  if (fullBodies.size <= 16) return Infinity;
  return fullBodies.size <= 48 ? 60_000 : 5000;
}

/** Frees the memory of bodies that the program has stopped reading. Their channels would keep them forever. */
function closeAbandonedBodies(): void {
  for (const [body, usedAt] of fullBodies) {
    if (Date.now() - usedAt < abandonedAfter()) return;
    const message = 'closed an unused response of a Durable Object to free its memory: read each body to its end, or cancel it';
    console.warn(message);
    body.fail(new TypeError(message));
    body.cancel();
  }
}

/** A body that arrives through a channel. */
export class IncomingBody implements Source {
  readonly length: number | undefined;
  private readonly chunks: Bytes[] = [];
  private buffered = 0;
  private paused = false;
  private complete = false;
  private hasBeenFull = false;
  private failure: { reason: unknown } | undefined;
  private wake: (() => void) | undefined;

  constructor(private readonly channel: Pick<Channel, 'pause' | 'reclaimable'>, length: number, private readonly canceled?: () => void) {
    this.length = length < 0 ? undefined : length;
  }

  push(data: Message): void {
    if (this.complete) return;
    if (typeof data === 'string') return this.fail(new Error(data));
    if (data.length === 0) this.complete = true;
    else this.chunks.push(data);
    this.resize(data.length);
    this.wake?.();
  }

  fail(reason: unknown): void {
    if (!this.complete) this.failure = { reason };
    this.complete = true;
    fullBodies.delete(this);
    this.wake?.();
  }

  isAwaited(): boolean {
    return this.wake !== undefined;
  }

  async read(): Promise<Bytes | null> {
    while (this.chunks.length === 0 && !this.complete) await new Promise<void>((resolve) => (this.wake = resolve));
    this.wake = undefined;
    const chunk = this.chunks.shift();
    if (!chunk && this.failure) throw this.failure.reason;
    if (chunk) this.resize(-chunk.length);
    return chunk ?? null;
  }

  cancel(): void {
    this.complete = true;
    this.chunks.length = 0;
    this.resize(-this.buffered);
    this.wake?.();
    this.canceled?.();
  }

  private resize(bytes: number): void {
    const full = (this.buffered += bytes) > maxBuffered;
    if (full !== this.paused) this.channel.pause((this.paused = full));
    if (!this.channel.reclaimable) return;

    fullBodies.delete(this);
    if (!full || this.complete) return;
    fullBodies.set(this, Date.now());

    // Only a further body needs more memory. A program that reads its bodies in turn must not lose the later ones.
    if (!this.hasBeenFull) closeAbandonedBodies();
    this.hasBeenFull = true;
  }
}

/** Returns the field for a head, and the source to send after it. */
export function splitBody(payload: Payload | null): [BodyField, Source?] {
  if (payload === null || (typeof payload === 'string' && payload.length <= chunkSize)) return [payload];
  const source = toSource(payload);
  return [source.length ?? -1, source];
}

export async function sendBody(channel: Pick<Channel, 'open' | 'send' | 'writable'>, source: Source, last: boolean): Promise<void> {
  try {
    for (let chunk = await source.read(); chunk && channel.open; chunk = await source.read()) {
      for (let at = 0; at < chunk.length; at += chunkSize) {
        if (!channel.send(chunk.subarray(at, at + chunkSize))) await channel.writable();
      }
    }
    channel.send(endOfBody, last);
  } catch (error) {
    channel.send(`the body could not be read: ${error}`, last);
  }
}
