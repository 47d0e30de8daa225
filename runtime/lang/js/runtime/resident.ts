// A resident instance takes concurrent requests from its mailbox. The host starts one for each WebSocket, or one for all
// requests with isolation = "server" or "single" (runtime/resident.go).
import { host } from '../host.ts';
import { clientFields, clientHeaders } from '../platform/client-headers.ts';
import { Client } from '../web/client-signal.ts';
import { textType } from '../web/content.ts';
import { inheritNothing, state } from '../web/define.ts';
import { HeaderList, receivedLengths, type Headers } from '../web/headers.ts';
import type { Request as WebRequest } from '../web/request.ts';
import { decoder, encoder, toSource, type Bytes, type Payload, type Source } from '../web/source.ts';
import { asyncContext } from './async-context.ts';
import { logException } from './console.ts';
import { callHandler, dispatch, residency, type Handler, type Responder } from './dispatch.ts';
import { engineSetTimeout, instance, nodeSettings } from './engine.ts';
import { eventScopes, holdEvent, withNewEvent } from './event-scope.ts';
import { chunkSize, fitsOneChunk, networkError } from './exchange.ts';
import { binaryString, decodeHeader, encodeHeader } from './header-text.ts';
import { placeholder } from './host-transport.ts';
import { hasReferencedWork, keepAliveUntilIdle } from './idle.ts';
import './linger.ts';
import { abnormalClose, forget, Kind, listen, listenToRest, readNext, Written } from './mailbox.ts';

try {
  host('start.resident');
} catch {
  // Other hosts have no resident instances.
}

residency.serve = (event) => {
  if (!isResident()) return false;
  const stopped = Promise.withResolvers<void>();
  event.waitUntil(stopped.promise);
  instance.resident = { requestOf, hold };
  if (nodeSettings?.server && !instance.started) engineSetTimeout(exitIfStartupHasGivenUp, startupPollInterval);
  eventScopes.several = true;
  eventScopes.concurrent = true;
  asyncContext.frame = withNewEvent(asyncContext.frame); // for the constructor of an object
  listenToRest(residency.serveObject?.() ?? ((kind, data, handle) => {
    if (kind === Kind.Request && !instance.started) earlyRequests.add(handle);
    if (kind === Kind.Request) ResidentRequest.create(handle, data as Bytes).serve();
    if (kind === Kind.Idle) host('mailbox.idle', !hasReferencedWork());
    if (kind !== Kind.Stop) return;
    instance.resident = undefined;
    keepAliveUntilIdle(owesCloseEvent, warnOfLostTimeouts); // also for the work that close listeners have begun
    if (holds > 0) onLastRelease = stopped.resolve;
    else stopped.resolve();
  }));
  return true;
};

let holds = 0;
let onLastRelease: (() => void) | undefined;

/**
 * Keeps a stopping instance running until the result is called, at a fraction of the cost of waitUntil. Returns undefined if
 * waitUntil has more to do: in a Durable Object, and in a program that tracks events.
 */
function hold(): (() => void) | undefined {
  if (instance.keepRunning || eventScopes.startup) return undefined;
  holds++;
  return release;
}

function release(): void {
  if (--holds === 0) onLastRelease?.();
}

const startupPollInterval = 100;
/** The handles of the requests that have arrived before the program had a handler. */
const earlyRequests = new Set<number>();

/** Node.js exits if a server's startup ends without listening, as after a failed connection. Its requests would wait forever. */
function exitIfStartupHasGivenUp(): void {
  if (instance.started) return earlyRequests.clear();
  if (hasReferencedWork(earlyRequests)) return void engineSetTimeout(exitIfStartupHasGivenUp, startupPollInterval);
  console.error('the program has ended without starting its server');
  host('command.exit', 1);
}

function warnOfLostTimeouts(): void {
  console.warn('the instance is ending before its pending timeouts are due: use a queue for work that must happen, and clear the other timeouts');
}

function isResident(): boolean {
  try {
    return host<boolean>('mailbox.resident');
  } catch {
    return false;
  }
}

const compressions = ['gzip', 'deflate', 'br', 'zstd'];

function lacksCoding(coding: string, start: Bytes, length: number | undefined): boolean {
  if (coding === 'gzip') return start[0] !== 0x1f || (start.length > 1 && start[1] !== 0x8b);
  return host<boolean>('codec.lacksCoding', coding, start, start.length === length);
}

/** The handshakes whose clients have left while their handlers are still running. */
const abandonedHandshakes = new Set<number>();

/** The socket of such a handler gets its close event when the handler returns it. */
const owesCloseEvent = (): boolean => residency.hasSockets === true && abandonedHandshakes.size > 0;

/** A subclass adds its private fields to the given object. */
class Extension {
  constructor(target: object) {
    return target;
  }
}

/** Links a context to its request, unseen by the program. An entry in a WeakMap would outlast the collections of the nursery. */
class RequestLink extends Extension {
  readonly #request: ResidentRequest;

  constructor(ctx: object, request: ResidentRequest) {
    super(ctx);
    this.#request = request;
  }

  static requestOf(this: void, ctx: object): ResidentRequest | undefined {
    return #request in ctx ? ctx.#request : undefined;
  }
}

/** Returns the request that a handler was called for. */
export const { requestOf } = RequestLink;

/** The set of received lengths is otherwise cleared for each request. */
const maxReceivedLengths = 1000;

/** The lines of a request's head (encodeHead in runtime/host/mailbox). Each header has one for its name and one for its value. */
const enum Line { Method, Scheme, Host, Target, Length = 6, Headers }

export class ResidentRequest implements Responder, Source {
  declare readonly handle: number;
  declare length: number | undefined;
  declare isUpgrade: boolean;
  declare private readonly lines: string[];
  declare private loadHeaders: () => Headers;
  declare private gone: boolean;
  declare private answered: boolean | undefined;
  declare private client: Client | undefined;
  declare private chunk: PromiseWithResolvers<Bytes | null> | undefined;
  declare private resume: (() => void) | undefined;
  declare private watchers: Set<() => void> | undefined;
  /** Called after the response, and not when the client leaves, because the handler runs on. */
  declare private readonly releaseEvent: (() => void) | undefined;

  /** A literal costs a fraction of a constructor. */
  static create(handle: number, head: Bytes): ResidentRequest {
    const lines = headLines(head);
    const length = lines[Line.Length] === '-1' ? undefined : +lines[Line.Length];
    return { __proto__: ResidentRequest.prototype, handle, lines, length, isUpgrade: false, gone: false, releaseEvent: holdEvent() } as unknown as ResidentRequest;
  }

  serve(): void {
    const { lines } = this;
    if (lines.includes('sec-websocket-key')) {
      const fields = headerMap(lines);
      this.isUpgrade = fields.has('sec-websocket-key') && fields.get('upgrade') === 'websocket';
    }
    if (receivedLengths.size > maxReceivedLengths) receivedLengths.clear();
    listen(this.handle, (kind, data) => this.receive(kind, data));
    const serve: Handler = (request, env, ctx) => {
      new RequestLink(ctx, this);
      return callHandler(request, env, ctx);
    };
    this.loadHeaders = () => clientHeaders(headerMap(lines));
    void dispatch(serve, `${lines[Line.Scheme]}://${lines[Line.Host]}${lines[Line.Target]}`, lines[Line.Method], this.loadHeaders, this);
  }

  /** Is headerObject for this request. Returns undefined for any other, and once the program may have changed the headers. */
  headerObject(request: Request): Record<string, string> | undefined {
    if ((request as unknown as WebRequest)[state]?.headers !== this.loadHeaders) return undefined;
    const { lines } = this;
    const fields: Record<string, string> = { host: lines[Line.Host] };
    for (let i: number = Line.Headers, previous = '', end = lines.length; i < end; i += 2) {
      const name = lines[i];
      if (name > 'x-v' && name.startsWith('x-vercel-ip-')) return undefined; // only clientHeaders removes these
      fields[name] = name === previous ? fields[name] + separatorOf(name) + lines[i + 1] : lines[i + 1];
      previous = name;
    }
    return clientFields(fields);
  }

  private receive(kind: number, data: string | Bytes): void {
    if (kind === Kind.Bytes) this.chunk?.resolve(data.length > 0 ? (data as Bytes) : null);
    else if (kind === Kind.Error) this.chunk?.reject(networkError('reading the request body', new Error(data as string)));
    else if (kind === Kind.Writable) this.resume?.();
    else if (kind === Kind.Close) {
      if (this.isUpgrade && !this.answered) abandonedHandshakes.add(this.handle);
      this.end();
      this.client?.leave();
      this.watchers?.forEach((watcher) => watcher());
    }
  }

  private end(): void {
    this.gone = true;
    forget(this.handle);
    this.chunk?.reject(bodyGone());
    this.resume?.();
  }

  /** Calls back if the client leaves before it has the response. The result cancels that. */
  onDisconnect(callback: () => void): () => void {
    const watchers = (this.watchers ??= new Set()).add(callback);
    return () => void watchers.delete(callback);
  }

  newClient(): Client | undefined {
    return (this.client = Client.create());
  }

  requestBody(): Source {
    return this;
  }

  async read(): Promise<Bytes | null> {
    if (this.length === 0) return null;
    if (this.gone) throw bodyGone();
    readNext(this.handle);
    try {
      return await (this.chunk = Promise.withResolvers()).promise;
    } finally {
      this.chunk = undefined;
    }
  }

  cancel(): void {}

  upgrade(headers: HeaderList | undefined, connect: (handle: number, open: boolean) => void): void {
    if (!this.isUpgrade) throw new TypeError('the response has a WebSocket, but the request did not ask for one: check its Upgrade header first');
    this.markAnswered();
    connect(this.handle, host<number>('request.respond', this.handle, 101, headerBytes(headers ?? new HeaderList()), '', false) !== Written.Closed);
    this.releaseEvent?.();
  }

  respond(status: number, given: HeaderList | undefined, payload: Payload): Response | Promise<Response> {
    if (this.isUpgrade) this.markAnswered();
    if (!fitsOneChunk(payload) || given?.values.has('content-encoding')) {
      const source = toSource(payload);
      void this.stream(status, this.copyWithLength(given, source.length), source);
      return placeholder;
    }

    const body = typeof payload === 'string' ? encoder.encode(payload) : payload;
    const { length } = body;
    const headers = length > 0 && given?.values.get('content-length') === `${length}` ? given : this.copyWithLength(given, length);
    host<number>('request.respond', this.handle, status, headerBytes(headers), body, true);
    this.end();
    this.releaseEvent?.();
    return placeholder;
  }

  private copyWithLength(given: HeaderList | undefined, length: number | undefined): HeaderList {
    const headers = new HeaderList(given?.values);
    const { values } = headers;
    if (!given) values.set('content-type', textType);
    if (receivedLengths.has(values.get('content-length'))) values.delete('content-length');
    if (length !== undefined && (length > 0 || this.lines[Line.Method] !== 'HEAD')) values.set('content-length', `${length}`);
    return headers;
  }

  private markAnswered(): void {
    this.answered = true;
    abandonedHandshakes.delete(this.handle);
  }

  private async stream(status: number, headers: HeaderList, source: Source): Promise<void> {
    const cancel = (): void => source.cancel(new DOMException('The client has disconnected', 'AbortError'));
    try {
      // As on Cloudflare Workers, the header on an uncompressed body asks for compression, which the gateway does itself.
      const coding = headers.values.get('content-encoding') ?? '';
      let chunk = compressions.includes(coding) && status !== 206 ? await source.read() : undefined;
      if (chunk?.length && lacksCoding(coding, chunk.subarray(0, chunkSize), source.length)) headers.values.delete('content-encoding');
      const isHead = this.lines[Line.Method] === 'HEAD';
      const hasLeft = host<number>('request.respond', this.handle, status, headerBytes(headers), '', isHead) === Written.Closed;
      if (hasLeft) this.client?.leave();
      if (hasLeft || isHead) return cancel();
      this.onDisconnect(cancel);
      for (chunk ??= await source.read(); chunk && !this.gone; chunk = await source.read()) {
        for (let at = 0; at < chunk.length && !this.gone; at += chunkSize) {
          const written = host<number>('stream.write', this.handle, chunk.subarray(at, at + chunkSize), false);
          if (written !== Written.Sent) await new Promise<void>((resolve) => (this.resume = resolve)); // writable or close
        }
      }
      host('stream.write', this.handle, '', true);
    } catch (error) {
      if (!this.gone) logException(error);
      host('stream.close', this.handle, abnormalClose, error instanceof Error ? `${error.name}: ${error.message}` : 'see the log');
    } finally {
      this.end();
      this.releaseEvent?.();
    }
  }
}

inheritNothing(ResidentRequest);

const bodyGone = (): TypeError => networkError('reading the request body', new Error('its request has ended'));

function headLines(bytes: Bytes): string[] {
  const text = decoder.decode(bytes);
  const isPlain = text.length === bytes.length && !text.includes('\ufffd'); // a regular expression costs far more
  return isPlain ? text.split('\n') : binaryString(bytes).split('\n').map(decodeHeader);
}

const separatorOf = (name: string): string => (name === 'set-cookie' ? '\n' : name === 'cookie' ? '; ' : ', ');

function headerMap(lines: string[]): Map<string, string> {
  const fields = new Map([['host', lines[Line.Host]]]);
  for (let i: number = Line.Headers; i < lines.length; i += 2) {
    const name = lines[i];
    const earlier = fields.get(name);
    fields.set(name, earlier === undefined ? lines[i + 1] : earlier + separatorOf(name) + lines[i + 1]);
  }
  return fields;
}

function headerBytes(headers: HeaderList): Bytes {
  const lines = headers.serialize();
  const bytes = encoder.encode(lines);
  return bytes.length === lines.length ? bytes : Uint8Array.from(lines.split('\n').map(encodeHeader).join('\n'), (c) => c.charCodeAt(0));
}
