// Both ends of the link that carries an RPC session to another function. It is an ordinary request, so it has the routing, the
// access rules and the metering of any other call.
import { hasHost, type ByteParts } from '../host.ts';
import { frame, FrameReader, maxShortText, Outbox, sessionType } from '../rpc/frames.ts';
import { copyOf, type Link } from '../rpc/link.ts';
import type { Main } from '../rpc/session.ts';
import { waitUntil } from '../runtime/background.ts';
import type { Message, Receiver } from '../runtime/channel.ts';
import { instance } from '../runtime/engine.ts';
import { newExchange, sessionHead, type Exchange } from '../runtime/exchange.ts';
import type { Incoming } from '../runtime/transport.ts';
import { Content } from '../web/content.ts';
import { inheritNothing, state } from '../web/define.ts';
import { Headers, receivedHeaders, type HeaderList } from '../web/headers.ts';
import type { Request as WebRequest } from '../web/request.ts';
import { Response as WebResponse } from '../web/response.ts';
import { readText, toSource, type Payload, type Source } from '../web/source.ts';
import { withContent } from '../web/with-content.ts';
import type { Binding } from './config.ts';
import { openLocal, serveEntrypoint } from './entrypoints.ts';
import { describeCall, serviceHeader } from './service-call.ts';
import { dataCallee } from './service-data.ts';

/** The parts of a binding's requests that are the same for each call. */
export interface SessionTarget {
  binding: Binding;
  url: string;
  headers: HeaderList;
  /** The same URL and headers, as Exchange.openSession takes them. */
  head: string;
}

export function sessionTarget(binding: Binding): SessionTarget {
  const url = `http://${binding.resource}.internal/`;
  const headers = new Headers({ 'content-type': sessionType, [serviceHeader]: describeCall(binding, { session: true }) })[state];
  return { binding, url, headers, head: sessionHead(url, headers) };
}

export function openSession(target: SessionTarget, first: Message | ByteParts, receiver: Receiver): Link {
  if (!hasHost || !instance.event) return openLocal(dataCallee(target.binding), first, receiver); // fetch knows what is possible then
  const link = { __proto__: CallerLink.prototype, target, receiver, exchange: newExchange(undefined), outbox: undefined, closed: false } as unknown as CallerLink; // cheaper than a constructor
  link.start(first);
  return link;
}

abstract class CallerLink implements Link {
  declare receiver: Receiver;
  declare private readonly target: SessionTarget;
  declare private readonly exchange: Exchange;
  /** Most calls send no second message, and need none. */
  declare private outbox: Outbox | undefined;
  declare private closed: boolean;

  start(first: Message | ByteParts): void {
    const { url, headers, head } = this.target;
    const sent = typeof first === 'string' && first.length <= maxShortText && this.exchange.openSession(url, head, first);
    if (sent) return void this.run(sent);

    const payload = (this.outbox = new Outbox());
    this.send(first, false);
    void this.run(this.exchange.send({ method: 'POST', url, headers, payload, signal: undefined, raw: true }));
  }

  send(message: Message | ByteParts, last: boolean): void {
    this.openOutbox().write(frame(copyOf(message), last));
  }

  close(): void {
    this.closed = true;
    this.openOutbox().end();
  }

  private openOutbox(): Outbox {
    if (!this.outbox) this.exchange.sendLater((this.outbox = new Outbox()));
    return this.outbox;
  }

  private async run(sent: Promise<string | Incoming>): Promise<void> {
    const { exchange, target: { binding } } = this;
    try {
      const response = await sent;
      if (typeof response === 'string') return this.closed ? undefined : this.receiver.message(response, true);

      const outcome = receivedHeaders(response.headers).get(serviceHeader);
      if (outcome === 'declined') throw new Error(`${binding.resource} accepts no RPC calls: export a WorkerEntrypoint from it, and deploy it again`);
      if (outcome !== 'session') throw new Error(`${response.status} ${(await readText(response.body)).trim().slice(0, 300)}`);
      await this.receive(exchange);
    } catch (cause) {
      if (!this.closed) this.receiver.close(new Error(`RPC call to ${binding.name} failed: ${(cause as Error).message}`, { cause }));
    } finally {
      exchange.cancel();
    }
  }

  private async receive(exchange: Exchange): Promise<void> {
    const reader = new FrameReader(exchange);
    const isBusy = (): boolean => this.receiver.hasCalls?.() ?? false;
    for (let message = await reader.next(); message; message = await reader.next()) {
      if (this.closed) continue;
      if (message[1]) {
        await exchange.read(); // the end of the body: otherwise the callee could see a disconnect
        return this.receiver.message(...message);
      }
      exchange.keepAsSession(isBusy);
      this.receiver.message(...message);
    }
    if (!this.closed) this.receiver.close(undefined);
  }
}

/** Resolves with the response once the first message is ready. */
export async function answerSession(main: Main, request: Request): Promise<Response> {
  const source = toSource((request as unknown as WebRequest)[state].content!.take());
  const link = { __proto__: CalleeLink.prototype, source } as unknown as CalleeLink;

  // The method runs in a microtask either way, which decides the order of process.nextTick and promises.
  const first = (await source.firstMessage?.()) ?? (await link.frames.next())?.[0];
  if (first === undefined) throw new TypeError('the RPC request has no message');

  const answer = await new Promise<Payload>((respond) => {
    link.respond = respond;
    serveEntrypoint(main, first, link);
  });
  if (typeof answer !== 'string') return sessionResponse(answer);
  return source.answerWith?.(answer) ?? sessionResponse(frame(answer, true)[0]);
}

function sessionResponse(payload: Payload): Response {
  const response = new WebResponse(null, { headers: { 'content-type': sessionType, [serviceHeader]: 'session' } });
  return withContent(response, new Content(payload)) as unknown as Response;
}

/** Most calls end with their first answer. No further message of the caller can be served before it, so none is read until then. */
abstract class CalleeLink implements Link {
  declare receiver: Receiver | undefined;
  /** Takes the body of the response. A string is the only message, which still needs its frame. */
  declare respond: (payload: Payload) => void;
  declare private readonly source: Source;
  declare private reader: FrameReader | undefined;
  declare private outbox: Outbox | undefined;
  declare private ended: PromiseWithResolvers<void> | undefined;

  get frames(): FrameReader {
    return (this.reader ??= new FrameReader(this.source));
  }

  send(message: Message | ByteParts, last: boolean): void {
    if (last && !this.outbox && typeof message === 'string' && message.length <= maxShortText) return this.respond(message);

    const chunks = frame(copyOf(message), last);
    if (!this.outbox) {
      if (last && chunks.length === 1) return this.respond(chunks[0]);
      this.respond((this.outbox = new Outbox()));
      if (!last) void this.receive();
    }
    this.outbox.write(chunks);
    if (last) this.close();
  }

  close(): void {
    this.outbox?.end();
    this.ended?.resolve();
  }

  private async receive(): Promise<void> {
    waitUntil((this.ended = Promise.withResolvers()).promise); // lets disposers run if the caller ends first
    try {
      for (let message = await this.frames.next(); message; message = await this.frames.next()) this.receiver!.message(...message);
      this.receiver!.close(undefined);
    } catch (cause) {
      this.receiver!.close(new Error('the request at the other end of the call has ended', { cause }));
    } finally {
      this.close();
    }
  }
}

inheritNothing(CalleeLink);
