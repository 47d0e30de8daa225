// An outgoing request and its response. The host's side is runtime/abi/wasihttp/enginefetch.go and engineservice.go.
import { host, prepare, whenAnnounced, whenReady } from '../host.ts';
import { Content } from '../web/content.ts';
import { inheritNothing } from '../web/define.ts';
import { receivedLengths, type HeaderList } from '../web/headers.ts';
import { now } from '../web/performance.ts';
import { fromState } from '../web/response.ts';
import { free, ignore, toSource, type Bytes, type Payload, type Source } from '../web/source.ts';
import { withCaller, type Caller } from '../web/stack-trace.ts';
import { unfollowed } from './async-context.ts';
import { engineSetTimeout, instance, nodeSettings } from './engine.ts';
import { withBody, type Reply, type ServiceRequest } from './reply.ts';
import type { Incoming, Outgoing } from './transport.ts';

/** The most bytes in one host operation. It leaves room in the host call's window for the other arguments. */
export const chunkSize = 63 << 10;

/** The host's limit on open exchanges (runtime/abi/outbound). Further requests wait in a queue. */
let maxOpen = 16;

/** The places that a resident instance has beyond maxOpen, because quiet responses occupy as many. */
let extraPlaces = 0;

/**
 * While requests are queued, responses that the program has not begun to read are buffered up to this size, which frees
 * their places. Otherwise a program that awaits 17 responses before it reads any would wait forever.
 */
const maxBuffered = 4 << 20;
/** The limit for a partly read response, whose reader may only be slow, and for all once they exceed residentBufferBudget. */
const minBuffered = 64 << 10;
const residentBufferBudget = 16 << 20;
/** The bytes in the buffers of all open exchanges. */
let totalBuffered = 0;

/** A response is quiet after this many milliseconds without use. It is also the interval of reclaimPlaces. */
const quietAfter = 100;
/** A quiet response may be closed after the first of these times, or after the second if a read is waiting. */
const abandonedAfter = 5000;
const stalledAfter = 60_000;
/** These times are longer by this factor for a response that has been read since the last request was queued. */
const batchPatience = 10;
let lastQueuedAt = 0;
let reclaimScheduled = false;

const open: Exchange[] = [];
/** The RPC sessions that have places of their own, from the least recently used. The host allows this many for each of maxOpen. */
const sessions = new Set<Exchange>();
const sessionsPerPlace = 2;
const queue = new Map<Exchange, () => void>();

/** Returns the RPC sessions beyond that number, which keep the place of a request. */
const unplacedSessions = (): Exchange[] => open.filter((exchange) => exchange.isBusy !== undefined);

/** Matches the URLs of buckets, databases and the other services of the node, but not those of functions. */
const nodeServicePattern = /^http:\/\/[^/]+\.[a-z]+\.internal\//;

const startCall = prepare<number>('http.call');
/** The result has a length if its body is still to be read. */
const takeReply = prepare<string | (Reply & { length?: number })>('http.reply');
const takeHead = prepare<Head>('http.reply');
const takeAnswer = prepare<string | Head>('http.reply');
const takeText = prepare<string | null | false>('http.replyText');
const forward = prepare<boolean>('http.forward');

type Head = Incoming & { length: number };

/** The limit of a resident instance grows with its clients. */
function hasPlace(): boolean {
  if (open.length + sessions.size >= maxOpen && instance.resident) maxOpen = host<number>('mailbox.places');
  return open.length < maxOpen + extraPlaces;
}

function sparePlaces(): number {
  try {
    return host<number>('mailbox.sparePlaces');
  } catch {
    return 0; // A program that is starting has no mailbox.
  }
}

function admitQueued(): void {
  while (queue.size > 0 && hasPlace()) {
    const next = queue.keys().next().value!;
    const admit = queue.get(next)!;
    queue.delete(next);
    open.push(next);
    admit();
  }
}

export function fitsOneChunk(payload: Payload): payload is string | Bytes {
  // A UTF-16 code unit takes at most three bytes in UTF-8.
  return typeof payload === 'string' ? payload.length * 3 <= chunkSize : payload instanceof Uint8Array && payload.length <= chunkSize;
}

export function networkError(action: string, cause: unknown): TypeError {
  return new TypeError(`${action} failed: ${(cause as Error).message}`, { cause });
}

/** A literal costs a fraction of a constructor. */
export function newExchange(signal: AbortSignal | undefined): Exchange {
  return { __proto__: Exchange.prototype, signal, phase: 'sending', handle: undefined, closed: false, buffered: [], bufferedBytes: 0, waits: [] } as unknown as Exchange;
}

/** Returns the part of the message of http.call before the first message of an RPC session. */
export const sessionHead = (url: string, headers: HeaderList): string => 'POST\n' + url + '\n:session\n' + headers.serialize() + '\n';

/** Returns the part of the message of http.call between the URL and the body. */
function headerLines({ headers, wanted = '', streams }: ServiceRequest): string {
  let lines = (streams ? '\ncontent-length,' : '\n') + wanted;
  for (let i = 0; headers && i < headers.length; i++) lines += '\n' + headers[i][0] + ':' + headers[i][1];
  return lines + '\n\n';
}

function withPayload(reply: Reply, payload: Payload, request: ServiceRequest): Reply | Promise<Reply> {
  if (request.streams) receivedLengths.add(reply.headers['content-length']);
  const response = fromState({ status: reply.status, statusText: '', headers: undefined, content: new Content(payload), caller: request.caller });
  return withBody(reply, response as unknown as Response, request);
}

/** Reports whether the list had the item. */
function remove<T>(list: T[], item: T): boolean {
  const at = list.indexOf(item);
  if (at >= 0) list.splice(at, 1);
  return at >= 0;
}

/** An exchange is also the source of its response body. */
export abstract class Exchange implements Source {
  declare length: number | undefined;
  declare private readonly signal: AbortSignal | undefined;
  declare private phase: 'sending' | 'unread' | 'reading' | 'paused';
  /** When the phase last changed, or a chunk was sent. Only a resident instance has it. */
  declare usedAt: number;
  /** Undefined for a short call to a service of the node. */
  declare url: string | undefined;
  declare private isDropped: boolean | undefined;
  declare private handle: number | undefined;
  declare private closed: boolean;
  declare private failure: { reason: unknown } | undefined;
  declare private upload: Source | undefined;
  declare private buffering: Promise<void> | undefined;
  declare private readonly buffered: Bytes[];
  /** The exchange's part of totalBuffered. */
  declare private bufferedBytes: number;
  /** Functions that end the pending waits. */
  declare private waits: (() => void)[];
  declare private abort: () => void;
  /** Only an RPC session has it. It reports whether a call is running. */
  declare isBusy: (() => boolean) | undefined;

  /** Reports whether the program is waiting for any server. */
  static anyActive(ignored?: Exchange[]): boolean {
    return open.length > 0 && open.some((exchange) => exchange.waits.length > 0 && !ignored?.includes(exchange));
  }

  /** Returns the calls to servers and functions, with the queued ones first. */
  static openCalls(): Exchange[] {
    return [...queue.keys(), ...open, ...sessions].filter((call) => call.url !== undefined && !nodeServicePattern.test(call.url));
  }

  /** Ends a call whose client has left. One without a response never settles, because libraries would send it again. */
  drop(reason: unknown): void {
    if (this.closed) return;
    this.isDropped = true;
    queue.delete(this);
    this.fail(reason);
  }

  /** Fails the exchanges of an earlier request, which the host has canceled. */
  static failAll(): void {
    if (open.length + sessions.size === 0) return;
    const reason = new TypeError('fetch failed: the request that started it has ended; await it, or pass it to ctx.waitUntil');
    for (const exchange of [...queue.keys(), ...open, ...sessions]) exchange.fail(reason);
  }

  send(request: Outgoing): Promise<Incoming> {
    const { signal } = this;
    this.url = request.url;
    if (signal?.aborted) return Promise.reject(signal.reason);

    signal?.addEventListener('abort', (this.abort = () => this.fail(signal.reason)));
    return this.run(() => this.startFetch(request), () => this.receiveHead());
  }

  private startFetch({ method, url, headers, payload, raw }: Outgoing): void {
    payload ??= '';
    if (!fitsOneChunk(payload)) {
      this.upload = toSource(payload);
      if (this.upload.length !== undefined) headers.values.set('content-length', `${this.upload.length}`);
    } else if (nodeSettings?.call && !raw) {
      return this.startCall(method + '\n' + url + '\n:fetch\n' + headers.serialize() + '\n', payload);
    }

    this.handle = this.call(host<number>, 'http.fetch', method, url, headers.serialize(), this.upload ? null : payload, raw);
    host('http.answered', this.handle);
  }

  /** Is send without a Request and Headers. A short text takes two prepared operations, one promise and one turn of the event loop. */
  callService(request: ServiceRequest, body: string | Bytes): Promise<Reply> {
    const head = request.method + '\n' + request.url + (request.headers || request.wanted || request.streams ? headerLines(request) : '\n\n\n');
    if (typeof body !== 'string' && !hasPlace()) body = new Uint8Array(body); // the program may reuse its buffer
    return this.run(() => this.startCall(head, body), () => this.receiveReply(request), request.caller);
  }

  /**
   * Begins an RPC session with a short text, and keeps the request open for sendLater. If the callee's first message is a short
   * text and its last, the result is that text, and the exchange has ended. It returns undefined if the node cannot do this.
   */
  openSession(url: string, head: string, first: string): Promise<string | Incoming> | undefined {
    if (!nodeSettings?.call) return undefined;
    this.url = url;
    return this.run(() => this.startCall(head, first), () => {
      const answer = this.call(takeAnswer, '' + this.handle);
      return typeof answer === 'string' ? this.endWith(answer) : this.withBody(answer);
    });
  }

  /** Continues the request of openSession. */
  sendLater(rest: Source): void {
    this.upload = rest;
    if (this.closed) rest.cancel();
    else if (this.handle !== undefined) this.startUpload(rest);
  }

  /** Calls start once there is a place, and take once there is a response. start must set the handle and announce http.answered. */
  private run<T>(start: () => void, take: () => T | Promise<T>, caller?: Caller): Promise<T> {
    return new Promise((resolve, reject) => {
      let stop: () => void;
      const fail = (error: unknown): void => reject(withCaller(error, caller));
      const end = (): void => {
        stop();
        if (!this.isDropped) fail(this.failure?.reason);
      };
      const receive = (): void => {
        this.waits = this.waits.length === 1 ? [] : this.waits.filter((wait) => wait !== end);
        try {
          resolve(take());
        } catch (error) {
          fail(error);
        }
      };
      const begin = (): void => {
        try {
          start();
          stop = whenAnnounced(receive, 'http.answered', this.handle);
          this.waits = [end];
          if (this.upload) this.startUpload(this.upload);
        } catch (error) {
          fail(error);
        }
      };

      if (!hasPlace()) return void unfollowed(this.waitInQueue()).then(begin);
      open.push(this);
      begin();
    });
  }

  private startCall(head: string, body: string | Bytes): void {
    this.handle = typeof body === 'string' ? this.call(startCall, head + body) : this.call(host<number>, 'http.call', head, body);
  }

  private startUpload(source: Source): void {
    this.sendBody(source).catch((error) => this.closed || this.fail(error));
  }

  private receiveReply(request: ServiceRequest): Reply | Promise<Reply> {
    const reply = this.call(takeReply, '' + this.handle);
    if (typeof reply !== 'string' && reply.length !== undefined) return withPayload(reply, this.openBody(reply.length) ?? '', request);

    this.endWith(reply);
    if (typeof reply === 'string') return { status: 200, text: reply } as Reply;
    return request.streams && reply.status < 300 ? withPayload(reply, reply.text, request) : reply;
  }

  /** Follows an operation that has closed the handle, and returns its result. */
  private endWith<T>(result: T): T {
    this.handle = undefined;
    if (this.upload || this.signal) {
      this.cancel();
    } else {
      this.closed = true;
      this.leavePlace();
    }
    return result;
  }

  private receiveHead(): Incoming {
    return this.withBody(nodeSettings?.call ? this.call(takeHead, '' + this.handle) : this.call(host<Head>, 'http.response', this.handle));
  }

  private withBody(head: Head): Incoming {
    head.body = this.openBody(head.length);
    return head;
  }

  /** The length is negative if it is unknown. */
  private openBody(length: number): Source | null {
    if (length >= 0) this.length = length;
    if (length === 0) this.cancel();
    this.enter('unread');
    return length === 0 ? null : this;
  }

  private enter(phase: Exchange['phase']): void {
    this.phase = phase;
    if (instance.resident) this.usedAt = now();
    if (queue.size > 0) this.startBuffering();
  }

  get givesChunks(): boolean {
    return true;
  }

  /** The host may block for a moment, which would hold up the other clients of a resident instance. */
  text(): string | null | Promise<string | null> {
    const isUntouched = this.phase === 'unread' && !this.closed && !this.buffering && this.buffered.length === 0;
    if (!isUntouched || this.length === undefined || this.length > chunkSize || instance.resident || !nodeSettings?.call) return null;

    this.enter('reading');

    // The program may abort right after it has begun to read. The event has occurred already, so this waits for one turn.
    return this.signal ? this.wait('http.answered').then(() => this.takeText()) : this.takeText();
  }

  private takeText(): string | null | Promise<string | null> {
    const text = this.closed ? null : takeText('' + this.handle);
    if (text === false) return this.wait('http.readable').then(() => this.takeText());
    return text === null ? null : this.endWith(text);
  }

  /** With relay, the host sends the chunks that are not yet buffered straight to the client. */
  async read(toEnd = false, relay = false): Promise<Bytes | null> {
    this.enter('reading');
    if (this.buffering && this.buffered.length === 0) await this.buffering;
    if (this.signal?.aborted) throw this.signal.reason;

    let chunk: Bytes | null | false | undefined = this.buffered.shift();
    if (chunk) this.countBuffered(-chunk.length);
    else while ((chunk = this.poll(relay, toEnd)) === false) await this.wait('http.readable'); // cheaper than receive
    this.enter('paused');
    return chunk;
  }

  /** Ends the exchange and gives its place to the first queued request. */
  cancel(reason?: unknown): void {
    if (this.closed) return;
    this.countBuffered(-this.bufferedBytes);
    this.closed = true;
    this.signal?.removeEventListener('abort', this.abort);
    for (let i = 0; i < this.waits.length; i++) this.waits[i]();
    this.upload?.cancel(reason);
    if (this.handle !== undefined) host('http.close', this.handle);
    queue.get(this)?.();
    queue.delete(this);
    if (sessions.delete(this)) unplacedSessions()[0]?.takeSessionPlace();
    this.leavePlace();
  }

  /** Notes the use of an RPC session. Programs rarely dispose their stubs, so no other request may have to wait for its end. */
  keepAsSession(isBusy: () => boolean): void {
    if (this.closed) return;
    this.isBusy = isBusy;
    if (sessions.delete(this) || sessions.size < sessionsPerPlace * maxOpen) this.takeSessionPlace();

    // The event has occurred already, so this waits for one turn, in which the program can make its next call on the session.
    if (unplacedSessions().length > 0) void this.wait('http.answered').then(Exchange.closeIdleSessions);
  }

  /** Makes room for the unplaced sessions. It never cuts a call off, which may have had its effect. */
  private static closeIdleSessions(): void {
    for (const session of [...sessions, ...unplacedSessions()]) {
      if (unplacedSessions().length === 0) return;
      if (session.isBusy!()) continue;
      session.fail(new Error(`more than ${sessionsPerPlace * maxOpen} calls had open stubs or streams, so this one was closed: dispose the stubs that you no longer need`));
    }
  }

  private takeSessionPlace(): void {
    sessions.add(this);
    this.leavePlace();
  }

  private leavePlace(): void {
    if (!remove(open, this)) return;
    if (extraPlaces > open.length) extraPlaces = open.length;
    if (queue.size > 0) admitQueued();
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
    const ended = new Promise<void>((resolve) => {
      if (this.closed) return resolve();
      const end = (): void => {
        stop();
        resolve();
      };
      const stop = when(() => {
        remove(this.waits, end);
        resolve();
      }, event, this.handle);
      this.waits.push(end);
    });
    return unfollowed(ended);
  }

  private async sendBody(source: Source): Promise<void> {
    // The host passes the client's chunks on, and leaves the end of the body or its error to the next read.
    while (source.hostCanForward && !this.closed && this.call(forward, '' + this.handle)) await this.wait('http.forward', whenAnnounced);

    for (let chunk = await source.read(); chunk; chunk = await source.read()) {
      for (let at = 0; at < chunk.length; at += chunkSize) {
        await this.wait('http.writable');
        if (instance.resident) this.usedAt = now();
        if (this.closed || !this.call(host<boolean>, 'http.write', this.handle, chunk.subarray(at, at + chunkSize))) return;
      }
    }
    this.upload = undefined;
    if (!this.closed) this.call(host, 'http.end', this.handle);
  }

  private async receive(): Promise<Bytes | null> {
    let chunk: Bytes | null | false;
    while ((chunk = this.poll(false, false)) === false) await this.wait('http.readable');
    return chunk;
  }

  /** Returns the next chunk, null at the end, or false if none has arrived. */
  private poll(relay: boolean, toEnd: boolean): Bytes | null | false {
    const chunk = this.closed ? null : this.call(host<Bytes | null | false>, 'http.read', this.handle, relay, toEnd);
    if (chunk !== null) return chunk;
    this.cancel();
    if (this.failure) throw this.failure.reason;
    return null;
  }

  private waitInQueue(): Promise<void> {
    return new Promise((admit) => {
      queue.set(this, admit);
      if (instance.resident) lastQueuedAt = now();

      // While there is a queue, enter starts the buffering. It has to be resumed only if the budget may have stopped it.
      if (queue.size === 1 || (instance.resident && totalBuffered > 0)) {
        for (const exchange of open.slice()) exchange.startBuffering(); // one may close meanwhile
      }
      if (instance.resident) Exchange.scheduleReclaim();
    });
  }

  /** Reads ahead of the program, in the hope that the response ends. */
  private startBuffering(): void {
    const isIdle = this.phase === 'unread' || this.phase === 'paused';
    if (!isIdle || this.closed || this.buffering || this.isBusy) return;
    if (this.isFull()) Exchange.failQueueIfBlocked();
    else this.buffering = this.buffer();
  }

  private async buffer(): Promise<void> {
    do {
      const chunk = await this.receive().catch(ignore); // read reports the failure
      if (!chunk) break;
      this.buffered.push(chunk);
      this.countBuffered(chunk.length);
    } while (this.phase !== 'reading' && !this.isFull());

    this.buffering = undefined;
    Exchange.failQueueIfBlocked();
  }

  private countBuffered(bytes: number): void {
    if (this.closed) return;
    this.bufferedBytes += bytes;
    totalBuffered += bytes;
  }

  private isFull(): boolean {
    const overBudget = instance.resident && totalBuffered > residentBufferBudget;
    if (this.phase !== 'unread' || overBudget) return this.bufferedBytes > minBuffered;
    return (this.length ?? this.bufferedBytes) > maxBuffered;
  }

  /** In an ordinary request, the code that has left the responses unread is also the code that waits. */
  private static failQueueIfBlocked(): void {
    if (instance.resident || !open.every((exchange) => exchange.phase === 'unread' && exchange.isFull())) return;
    for (const exchange of queue.keys()) {
      exchange.fail(new TypeError(`fetch failed: ${maxOpen} large responses are open and unread: read or cancel their bodies first`));
    }
  }

  private static scheduleReclaim(): void {
    if (reclaimScheduled || queue.size === 0) return;
    reclaimScheduled = true;
    engineSetTimeout(Exchange.reclaimPlaces, quietAfter);
  }

  /**
   * No end of a request closes the responses that a resident instance has abandoned, and the engine has no finalizers. An
   * abandoned response looks like one with a slow reader, so it is closed only once the spare places are taken too.
   */
  private static reclaimPlaces(): void {
    reclaimScheduled = false;
    if (queue.size === 0) return;

    const time = now();
    const quiet = open.filter((exchange) => exchange.phase !== 'sending' && time - exchange.usedAt >= quietAfter);
    extraPlaces = Math.min(quiet.length, sparePlaces());
    admitQueued();
    if (queue.size === 0) return;

    // A subscription may be silent for hours, so it stays while there is any response that nobody waits for.
    const unused = quiet.filter((exchange) => exchange.phase !== 'reading' && !exchange.upload);
    const [candidates, minAge] = unused.length > 0 ? [unused, abandonedAfter] : [quiet, stalledAfter];
    const oldest = candidates.filter((exchange) => time - exchange.usedAt >= minAge * exchange.patience()).sort((a, b) => a.usedAt - b.usedAt);
    const excess = oldest.slice(0, quiet.length - extraPlaces);
    for (const exchange of excess) exchange.discard();
    if (excess.length > 0) console.warn(`closed ${excess.length} unused responses to make room for new requests: read each body to its end, or cancel it`);
    Exchange.scheduleReclaim();
  }

  /** A program that starts many requests at once and reads them slowly has not moved on, so the rest can wait their turn. */
  patience(): number {
    return this.phase !== 'unread' && this.usedAt > lastQueuedAt ? batchPatience : 1;
  }

  discard(): void {
    this.fail(new TypeError('the response was closed, because it was unused while too many others were open: read each body to its end, or cancel it'));
    this.buffered.splice(0).forEach(free);
  }
}

inheritNothing(Exchange);
