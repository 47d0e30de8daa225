// Turns what a program writes to a ServerResponse into a Response, and ends the exchange.
import { watchRejections, whenReady } from '../../host.ts';
import { waitUntil } from '../../runtime/background.ts';
import type { Context } from '../../runtime/dispatch.ts';
import { instance, nodeSettings } from '../../runtime/engine.ts';
import { reportLostTimers, whenIdle } from '../../runtime/idle.ts';
import '../../runtime/linger.ts';
import { newResolvers } from '../../runtime/untraced.ts';
import { Content, extractContent } from '../../web/content.ts';
import { inheritNothing, state } from '../../web/define.ts';
import { fromState, isBodyless, Response as WebResponse } from '../../web/response.ts';
import type { Bytes } from '../../web/source.ts';
import { hasReferencedTimer, hasTimers, lastTimerId } from '../../web/timers.ts';
import { connectionReset, type IncomingMessage } from './incoming.ts';
import { close, drain, webHeaders, type MessageObserver } from './outgoing.ts';
import type { ServerResponse } from './response.ts';
import type { Server } from './server.ts';
import { observer, type Socket, type SocketObserver } from './socket.ts';

export class Reply implements MessageObserver, SocketObserver {
  declare private readonly req: IncomingMessage;
  declare private readonly res: ServerResponse;
  declare private readonly socket: Socket;
  declare private readonly server: Server | undefined;
  /** Releases the request. */
  declare private readonly release: () => void;
  declare private readonly earlierTimer: number;
  declare private response: Response | undefined;
  /** Set if the listeners have returned before there was a response. */
  declare private waiting: PromiseWithResolvers<Response> | undefined;
  declare private controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  /** Whether the stream is closed or canceled. */
  declare private ended: boolean | undefined;
  declare private clientGone: boolean | undefined;
  declare private stopWatching: (() => void) | undefined;
  declare private stopLogging: (() => void) | undefined;

  /** Takes over a response, and holds the request until the response has closed and the program is idle. */
  static begin(req: IncomingMessage, res: ServerResponse, socket: Socket, server: Server | undefined, ctx: Context): Reply {
    let release = instance.resident && ctx.waitUntil === waitUntil ? instance.resident.hold() : undefined;
    if (!release) {
      const { promise, resolve } = newResolvers<void>();
      ctx.waitUntil(promise);
      release = resolve;
    }
    // A literal costs a fraction of a constructor.
    const reply = { __proto__: Reply.prototype, req, res, socket, server, release, earlierTimer: lastTimerId(), response: undefined } as unknown as Reply;
    return (res[observer] = socket[observer] = reply);
  }

  /** Closes the socket when the client disconnects. A response that has already ended does not need that. */
  watchClient(ctx: Context): void {
    if (this.res.finished || !nodeSettings || !instance.event) return;
    const disconnect = (): void => {
      this.clientGone = true;
      this.socket.destroy();
    };
    this.stopWatching = instance.resident?.requestOf(ctx)?.onDisconnect(disconnect) ?? whenReady(disconnect, 'http.watch');
    if (!instance.resident) this.stopLogging = watchRejections(); // one may be the reason why the client keeps waiting
  }

  /** The response exists once res has been written to. */
  result(): Response | Promise<Response> {
    return this.response ?? (this.waiting = newResolvers()).promise;
  }

  transmit(chunk: Uint8Array, last: boolean): boolean {
    if (this.clientGone) return false;
    this.socket.touch();
    if (!this.res._headerSent) this.respond(last ? chunk : undefined);
    const { controller } = this;
    if (!controller) return true;
    if (chunk.length) controller.enqueue(chunk);
    this.ended = last;
    if (last) controller.close();
    return (controller.desiredSize ?? 0) > 0;
  }

  /** A body that is written in one piece does not need a stream. */
  private respond(whole: Uint8Array | undefined): void {
    const { res } = this;
    res._headerSent = true;
    const status = Math.trunc(res.statusCode);
    if (!(status >= 200 && status <= 599)) throw new RangeError(`invalid response status ${res.statusCode}: expected 200 to 599`);
    const headers = webHeaders(res);
    const hasBody = res._hasBody && !isBodyless(status);
    const content = !hasBody ? null : whole ? new Content(whole as Bytes) : extractContent(this.openStream(), headers[state].values);
    this.response = fromState({ status, statusText: '', headers, content }) as unknown as Response;
    this.waiting?.resolve(this.response);
  }

  private openStream(): ReadableStream<Uint8Array> {
    const cancel = (): void => {
      this.ended = this.clientGone = true;
      this.res.destroy();
    };
    return new ReadableStream<Uint8Array>(
      { start: (controller) => void (this.controller = controller), pull: () => drain(this.res), cancel },
      { highWaterMark: this.res.writableHighWaterMark, size: (chunk) => chunk.length },
    );
  }

  socketTimedOut(): void {
    const { req, res, server, socket } = this;
    if (![req, res, server].map((emitter) => emitter?.emit('timeout', socket)).includes(true)) socket.destroy();
  }

  socketClosed(): void {
    const { res } = this;
    if (this.clientGone) {
      this.waiting?.resolve(new WebResponse(null) as unknown as Response); // The host discards it.
      if (!this.ended) this.controller?.close();
    } else if (!res.finished) {
      const error = res.errored ?? connectionReset('the response was destroyed before it ended');
      this.waiting?.reject(error);
      this.controller?.error(error);
    }
    this.req.destroy(connectionReset('aborted'));
    close(res);
  }

  /** Loggers do their work in the last events. A handler whose client has left goes on until it ends the response. */
  closed(): void {
    this.stopWatching?.();
    this.stopLogging?.();
    if (!instance.event || instance.resident) return this.release();
    const end = (): void => {
      if (hasTimers()) reportLostTimers(this.earlierTimer);
      this.release();
    };
    whenIdle(end, () => this.clientGone === true && !this.res.finished && hasReferencedTimer(this.earlierTimer));
  }
}

inheritNothing(Reply);
