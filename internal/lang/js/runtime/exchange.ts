// An outgoing request and its response. The host's side is runtime/abi/wasip2/enginefetch.go.
import { host, prepare, whenAnnounced, whenReady } from '../host.ts';
import { HeaderList } from '../web/headers.ts';
import { ignore, readText, toSource, type Bytes, type Payload, type Source } from '../web/source.ts';
import { instance } from './engine.ts';
import type { Incoming, Outgoing } from './transport.ts';

/** The most bytes in one host operation. It leaves room in the host call's window for the other arguments. */
export const chunkSize = 63 << 10;

/** The host's limit on open exchanges (runtime/abi/outbound). Further requests wait in a queue. */
let maxOpen = 16;

/**
 * While requests are queued, responses that the program has not begun to read are buffered up to this size, which frees
 * their places. Otherwise a program that awaits 17 responses before it reads any would wait forever.
 */
const maxBuffered = 4 << 20;

const open = new Set<Exchange>();
/** The RPC sessions that have places of their own, from the least recently used. The host allows this many for each of maxOpen. */
const sessions = new Set<Exchange>();
const sessionsPerPlace = 2;
const queue = new Map<Exchange, () => void>();

const postText = prepare<number>('http.postText');
const takeText = prepare<string | null>('http.takeText');

/** The limit of a resident instance grows with its clients. */
function hasPlace(): boolean {
  try {
    if (open.size + sessions.size >= maxOpen && instance.resident) maxOpen = host<number>('mailbox.places');
  } catch {
    // Earlier releases have a fixed limit.
  }
  return open.size < maxOpen;
}

export function fitsOneChunk(payload: Payload): payload is string | Bytes {
  // A UTF-16 code unit takes at most three bytes in UTF-8.
  return typeof payload === 'string' ? payload.length * 3 <= chunkSize : payload instanceof Uint8Array && payload.length <= chunkSize;
}

export function networkError(action: string, cause: unknown): TypeError {
  return new TypeError(`${action} failed: ${(cause as Error).message}`, { cause });
}

/** An exchange is also the source of its response body. */
export class Exchange implements Source {
  length: number | undefined;
  private phase: 'sending' | 'unread' | 'buffering' | 'full' | 'reading' = 'sending';
  private handle: number | undefined;
  private closed = false;
  private failure: { reason: unknown } | undefined;
  private upload: Source | undefined;
  private buffering: Promise<void> | undefined;
  private readonly buffered: Bytes[] = [];
  /** Functions that end the pending waits. */
  private readonly waits = new Set<() => void>();
  private readonly abort = (): void => this.fail(this.signal?.reason);

  constructor(private readonly signal: AbortSignal | undefined) {}

  /** Reports whether the program is waiting for any server. */
  static anyActive(): boolean {
    return open.size > 0 && [...open].some((exchange) => exchange.waits.size > 0);
  }

  /** Fails the exchanges of an earlier request, which the host has canceled. */
  static failAll(): void {
    if (open.size + sessions.size === 0) return;
    const reason = new TypeError('fetch failed: the request that started it has ended; await it, or pass it to ctx.waitUntil');
    for (const exchange of [...queue.keys(), ...open, ...sessions]) exchange.fail(reason);
  }

  async send({ method, url, headers, payload, raw }: Outgoing): Promise<Incoming> {
    if (this.signal?.aborted) throw this.signal.reason;
    this.signal?.addEventListener('abort', this.abort);
    if (hasPlace()) open.add(this);
    else await this.waitInQueue();

    payload ??= '';
    if (!fitsOneChunk(payload)) this.upload = toSource(payload);
    if (this.upload?.length !== undefined) headers.values.set('content-length', `${this.upload.length}`);
    this.handle = this.call(host<number>, 'http.fetch', method, url, headers.serialize(), this.upload ? null : payload, raw);
    if (this.upload) this.sendBody(this.upload).catch((error) => this.closed || this.fail(error));

    await this.wait('http.answered');
    return this.receiveHead();
  }

  /** Implements Transport.callService. Short messages take two prepared operations and one turn of the event loop. */
  async callService(url: string, body: string): Promise<string> {
    const message = url + '\n' + body;
    if (!fitsOneChunk(message)) {
      return readText((await this.send({ method: 'POST', url, headers: new HeaderList(), payload: body, signal: undefined, raw: true })).body);
    }
    if (hasPlace()) open.add(this);
    else await this.waitInQueue();

    this.handle = this.call(postText, message);
    await this.wait('http.answered', whenAnnounced);
    const text = this.call(takeText, `${this.handle}`);
    if (text === null) return readText(this.receiveHead().body);
    this.handle = undefined; // The host has closed it.
    this.cancel();
    return text;
  }

  private receiveHead(): Incoming {
    const head = this.call(host<Incoming & { length: number }>, 'http.response', this.handle);
    if (head.length >= 0) this.length = head.length;
    head.body = head.length === 0 ? null : this;
    this.phase = 'unread';
    if (head.length === 0) this.cancel();
    Exchange.makeRoom();
    return head;
  }

  /** With relay, the host sends the chunks that are not yet buffered straight to the client. */
  async read(relay = false): Promise<Bytes | null> {
    this.phase = 'reading';
    if (this.buffering && this.buffered.length === 0) await this.buffering;
    if (this.signal?.aborted) throw this.signal.reason;
    return this.buffered.shift() ?? (await this.receive(relay));
  }

  /** Ends the exchange and gives its place to the first queued request. */
  cancel(reason?: unknown): void {
    if (this.closed) return;
    this.closed = true;
    this.signal?.removeEventListener('abort', this.abort);
    this.waits.forEach((end) => end());
    this.upload?.cancel(reason);
    if (this.handle !== undefined) host('http.close', this.handle);
    queue.get(this)?.();
    queue.delete(this);
    sessions.delete(this);
    this.leavePlace();
  }

  /** Notes the use of an RPC session. Programs rarely dispose their stubs, so no other request may have to wait for its end. */
  keepAsSession(): void {
    if (this.closed) return;
    sessions.delete(this);
    sessions.add(this);
    for (const oldest of sessions) {
      if (sessions.size <= sessionsPerPlace * maxOpen) break;
      oldest.fail(new Error(`more than ${sessionsPerPlace * maxOpen} calls had open stubs or streams, so this one was closed: dispose the stubs that you no longer need`));
    }
    this.leavePlace();
  }

  private leavePlace(): void {
    if (open.delete(this) && queue.size > 0) {
      const [[next, admit]] = queue;
      queue.delete(next);
      open.add(next);
      admit();
    }
  }

  private fail(reason: unknown): void {
    this.failure ??= { reason };
    this.cancel(reason);
  }

  /** Runs a host operation. It throws if the exchange has failed, and an error of the operation fails the exchange. */
  private call<Args extends unknown[], T>(operation: (...args: Args) => T, ...args: Args): T {
    try {
      if (!this.failure) return operation(...args);
    } catch (cause) {
      this.fail(networkError('fetch', cause));
    }
    throw this.failure?.reason;
  }

  /** Waits for an event of the host, or until the exchange is closed. */
  private wait(event: string, when = whenReady): Promise<void> {
    return new Promise((resolve) => {
      if (this.closed) return resolve();
      const end = (): void => {
        stop();
        resolve();
      };
      const stop = when(() => {
        this.waits.delete(end);
        resolve();
      }, event, this.handle);
      this.waits.add(end);
    });
  }

  private async sendBody(source: Source): Promise<void> {
    for (let chunk = await source.read(); chunk; chunk = await source.read()) {
      for (let at = 0; at < chunk.length; at += chunkSize) {
        await this.wait('http.writable');
        if (this.closed || !this.call(host<boolean>, 'http.write', this.handle, chunk.subarray(at, at + chunkSize))) return;
      }
    }
    this.upload = undefined;
    if (!this.closed) this.call(host, 'http.end', this.handle);
  }

  private async receive(relay: boolean): Promise<Bytes | null> {
    while (!this.closed) {
      const chunk = this.call(host<Bytes | null | false>, 'http.read', this.handle, relay);
      if (chunk) return chunk;
      if (chunk === null) this.cancel();
      else await this.wait('http.readable');
    }
    if (this.failure) throw this.failure.reason;
    return null;
  }

  private waitInQueue(): Promise<void> {
    return new Promise((admit) => {
      queue.set(this, admit);
      Exchange.makeRoom();
    });
  }

  private static makeRoom(): void {
    if (queue.size === 0) return;
    let full = 0;
    for (const exchange of open) {
      if (exchange.phase === 'unread') exchange.buffering = exchange.buffer().catch(ignore); // read reports the failure
      if (exchange.phase === 'full') full++;
    }
    if (full < maxOpen) return;
    for (const exchange of queue.keys()) {
      exchange.fail(new TypeError(`fetch failed: ${maxOpen} large responses are open and unread: read or cancel their bodies first`));
    }
  }

  async buffer(): Promise<void> {
    this.phase = 'buffering';
    for (let size = 0; size <= maxBuffered && (this.length ?? 0) <= maxBuffered; ) {
      const chunk = await this.receive(false);
      if (!chunk) return;
      this.buffered.push(chunk);
      size += chunk.length;
      if (this.phase !== 'buffering') return;
    }
    this.phase = 'full';
    Exchange.makeRoom();
  }
}
