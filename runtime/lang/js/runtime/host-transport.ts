// The transport on Perigee. The host's side is runtime/abi/wasihttp/enginehttp.go.
import { host, isBytes, prepare, viewOf, whenReady } from '../host.ts';
import { config } from '../platform/config.ts';
import { textType } from '../web/content.ts';
import { HeaderList, receivedLengths, type Entry } from '../web/headers.ts';
import { toSource, type Bytes, type Payload, type Source } from '../web/source.ts';
import { responseSent } from './background.ts';
import { logException } from './console.ts';
import { checkClient, forgetClient, newClient, noteDownload } from './disconnect.ts';
import { EngineResponse, instance, nodeSettings } from './engine.ts';
import { chunkSize, Exchange, fitsOneChunk, networkError, newExchange } from './exchange.ts';
import type { Transport } from './transport.ts';

/** The handle of the exchange with the client. */
const client = 0;

/** An engine that is not primed must be given a response too. The host ignores it. */
export const placeholder = new EngineResponse(null);

if (config.utf8Headers && nodeSettings) host('start.utf8Headers');

const requestHeaders = prepare<Bytes | Entry[]>('http.headerText');
const requestText = prepare<string | null>('http.text');
const requestMessage = prepare<string | null>('http.firstMessage');
const respondMessage = prepare('http.lastMessage', false);
const respondText = prepare('http.respondText', false);
const textHeaders = `content-type:${textType}\n`;

/** The body of the client's request. In a shared instance, the program may keep it beyond that request. */
class RequestBody implements Source {
  declare private readonly request: number;

  constructor() {
    this.request = instance.requests;
  }

  get length(): number | undefined {
    return this.request === instance.requests ? (host<number | null>('http.length') ?? undefined) : undefined;
  }

  get givesChunks(): boolean {
    return true;
  }

  get hostCanForward(): boolean {
    return this.request === instance.requests && nodeSettings?.forward === true;
  }

  async read(toEnd = false): Promise<Bytes | null> {
    try {
      while (this.request === instance.requests) {
        const chunk = host<Bytes | null | false>('http.read', client, false, toEnd);
        if (chunk !== false) return chunk;
        await new Promise<void>((resolve) => whenReady(resolve, 'http.readable', client));
      }
      throw new Error('its request has ended');
    } catch (cause) {
      throw networkError('reading the request body', cause);
    }
  }

  text(): string | null {
    return this.request === instance.requests ? requestText('') : null;
  }

  firstMessage(): string | null {
    return this.request === instance.requests && nodeSettings?.call ? requestMessage('') : null;
  }

  answerWith(text: string): Response | undefined {
    if (this.request !== instance.requests || !nodeSettings?.call) return undefined;
    respondMessage(text);
    return responded();
  }

  cancel(): void {}
}

function responded(): Response {
  forgetClient();
  responseSent();
  return placeholder;
}

export const hostTransport: Transport = {
  requestHeaders: () => requestHeaders(''),
  requestBody: () => new RequestBody(),
  newClient,

  respond(status, headers, payload) {
    if (typeof payload === 'string' && payload.length * 3 <= chunkSize) {
      respondText(status + '\n' + (headers ? headers.serialize() : textHeaders) + '\n' + payload);
    } else if (fitsOneChunk(payload)) {
      host('http.respond', status, headers ? headers.serialize() : textHeaders, payload);
    } else {
      return respondInChunks(status, headers, toSource(payload));
    }
    return responded();
  },

  send: (request) => newExchange(request.signal).send(request),

  callService(request) {
    if (!nodeSettings?.call || !instance.event) return undefined;
    let body = request.body ?? '';
    if (typeof body !== 'string' && isBytes(body)) body = viewOf(body) as Bytes;
    return body === '' || fitsOneChunk(body as Payload) ? newExchange(undefined).callService(request, body as string | Bytes) : undefined;
  },
};

async function respondInChunks(status: number, given: HeaderList | undefined, source: Source): Promise<Response> {
  const headers = new HeaderList(given?.values);
  if (!given) headers.values.set('content-type', textType);
  // A proxy that transforms a body usually copies the headers of the original, whose length no longer applies.
  if (receivedLengths.has(headers.values.get('content-length'))) headers.values.delete('content-length');
  if (source.length !== undefined) headers.values.set('content-length', `${source.length}`);
  host('http.respond', status, headers.serialize(), null);
  noteDownload(source);
  try {
    if (instance.method === 'HEAD') source.cancel();
    else await copyToClient(source);
  } catch (error) {
    if (!checkClient()) { // Otherwise the program may still be saving its work.
      logException(error);
      host('http.abort', error instanceof Error ? `${error.name}: ${error.message}` : 'see the log');
    }
  }
  checkClient();
  host('http.end', client);
  return responded();
}

async function copyToClient(source: Source): Promise<void> {
  for (;;) {
    const chunk = await (source instanceof Exchange ? source.read(false, true) : source.read());
    if (!chunk) return;
    for (let at = 0; at < chunk.length; at += chunkSize) {
      const more = host<boolean>('http.write', client, chunk.length > chunkSize ? chunk.subarray(at, at + chunkSize) : chunk);
      if (more) continue;

      checkClient();
      return source.cancel(new DOMException('The client has disconnected', 'AbortError'));
    }
  }
}
