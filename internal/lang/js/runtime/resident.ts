// A resident instance takes concurrent requests from its mailbox. The host starts one for each WebSocket, or one for all
// requests with isolation = "server" or "single" (runtime/resident.go).
import { host } from '../host.ts';
import { clientHeaders } from '../platform/client-headers.ts';
import { Client } from '../web/client-signal.ts';
import { textType } from '../web/content.ts';
import { HeaderList, receivedLengths } from '../web/headers.ts';
import { decoder, toSource, type Bytes, type Payload, type Source } from '../web/source.ts';
import { asyncContext } from './async-context.ts';
import { logException } from './console.ts';
import { callHandler, dispatch, residency, type Handler, type Responder } from './dispatch.ts';
import { engineSetTimeout, instance, nodeSettings } from './engine.ts';
import { eventScopes, holdEvent, withNewEvent } from './event-scope.ts';
import { chunkSize, fitsOneChunk, networkError } from './exchange.ts';
import { binaryString, decodeHeader, encodeHeader, isASCII } from './header-text.ts';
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
  instance.resident = { onDisconnect: (ctx, callback) => requestOf(ctx)?.onDisconnect(callback) };
  if (nodeSettings?.server && !instance.started) engineSetTimeout(exitIfStartupHasGivenUp, startupPollInterval);
  eventScopes.several = true;
  eventScopes.concurrent = true;
  asyncContext.frame = withNewEvent(asyncContext.frame); // for the constructor of an object
  listenToRest(residency.serveObject?.() ?? ((kind, data, handle) => {
    if (kind === Kind.Request && !instance.started) earlyRequests.add(handle);
    if (kind === Kind.Request) new ResidentRequest(handle).serve(data as Bytes);
    if (kind === Kind.Idle) host('mailbox.idle', !hasReferencedWork());
    if (kind !== Kind.Stop) return;
    instance.resident = undefined;
    keepAliveUntilIdle(owesCloseEvent, warnOfLostTimeouts); // also for the work that close listeners have begun
    stopped.resolve();
  }));
  return true;
};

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

const requests = new WeakMap<object, ResidentRequest>();

/** Returns the request that a handler was called for. */
export const requestOf = (ctx: object): ResidentRequest | undefined => requests.get(ctx);

/** The set of received lengths is otherwise cleared for each request. */
const maxReceivedLengths = 1000;

export class ResidentRequest implements Responder, Source {
  length: number | undefined;
  isUpgrade = false;
  private method = '';
  private gone = false;
  private answered = false;
  private client: Client | undefined;
  private chunk: PromiseWithResolvers<Bytes | null> | undefined;
  private resume: (() => void) | undefined;
  private readonly watchers = new Set<() => void>();
  /** Called after the response, and not when the client leaves, because the handler runs on. */
  private readonly releaseEvent = holdEvent();

  constructor(readonly handle: number) {}

  serve(head: Bytes): void {
    const lines = headLines(head);
    const [method, scheme, authority, target, , , length] = lines;
    const fields = new Map([['host', authority]]);
    for (let i = 7; i < lines.length; i += 2) {
      const name = lines[i];
      const earlier = fields.get(name);
      fields.set(name, earlier === undefined ? lines[i + 1] : earlier + (name === 'set-cookie' ? '\n' : name === 'cookie' ? '; ' : ', ') + lines[i + 1]);
    }
    this.method = method;
    this.isUpgrade = fields.has('sec-websocket-key') && fields.get('upgrade') === 'websocket';
    if (length !== '-1') this.length = Number(length);
    if (receivedLengths.size > maxReceivedLengths) receivedLengths.clear();
    listen(this.handle, (kind, data) => this.receive(kind, data));
    const serve: Handler = (request, env, ctx) => {
      requests.set(ctx, this);
      return callHandler(request, env, ctx);
    };
    void dispatch(serve, `${scheme}://${authority}${target}`, method, () => clientHeaders(fields), this);
  }

  private receive(kind: number, data: string | Bytes): void {
    if (kind === Kind.Bytes) this.chunk?.resolve(data.length > 0 ? (data as Bytes) : null);
    else if (kind === Kind.Error) this.chunk?.reject(networkError('reading the request body', new Error(data as string)));
    else if (kind === Kind.Writable) this.resume?.();
    else if (kind === Kind.Close) {
      if (this.isUpgrade && !this.answered) abandonedHandshakes.add(this.handle);
      this.end();
      this.client?.leave();
      this.watchers.forEach((watcher) => watcher());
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
    this.watchers.add(callback);
    return () => void this.watchers.delete(callback);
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
    const headers = new HeaderList(given?.values);
    const { values } = headers;
    if (!given) values.set('content-type', textType);
    const source = toSource(payload);
    if (receivedLengths.has(values.get('content-length'))) values.delete('content-length');
    if (source.length !== undefined && (source.length > 0 || this.method !== 'HEAD')) values.set('content-length', `${source.length}`);
    if (fitsOneChunk(payload) && !values.has('content-encoding')) {
      host<number>('request.respond', this.handle, status, headerBytes(headers), payload, true);
      this.end();
      this.releaseEvent?.();
    } else {
      void this.stream(status, headers, source);
    }
    return placeholder;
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
      const isHead = this.method === 'HEAD';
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

const bodyGone = (): TypeError => networkError('reading the request body', new Error('its request has ended'));

function headLines(bytes: Bytes): string[] {
  const text = decoder.decode(bytes);
  return isASCII(text) ? text.split('\n') : binaryString(bytes).split('\n').map(decodeHeader);
}

function headerBytes(headers: HeaderList): string | Bytes {
  const lines = headers.serialize();
  return isASCII(lines) ? lines : Uint8Array.from(lines.split('\n').map(encodeHeader).join('\n'), (c) => c.charCodeAt(0));
}
