// The signal of an incoming request. Config.requestSignal says which calls it aborts.
import { config } from '../platform/config.ts';
import { asyncContext, runInFrame, type Frame } from '../runtime/async-context.ts';
import { inheritNothing, state } from './define.ts';
import type { Request as WebRequest } from './request.ts';

const message = 'The client has disconnected';

/** Reports whether an error is the reason of such a signal. A handler that ends with it has not failed. */
export const isDisconnect = (error: unknown): boolean => error instanceof DOMException && error.message === message;

/** The clients whose signals the program has got. */
export const clientsBySignal = new WeakMap<AbortSignal, Client>();

/** The sender of an incoming request. Few programs use its signal, so that is created on demand. */
export abstract class Client {
  /** Set once the client has left. */
  declare reason: DOMException | undefined;
  declare private controller: AbortController | undefined;
  declare private frame: Frame;
  declare private readonly watch: ((client: Client) => void) | undefined;

  /** Returns undefined if the signal is turned off. watch is called when the program first uses the signal. */
  static create(watch?: (client: Client) => void): Client | undefined {
    return config.requestSignal && ({ __proto__: Client.prototype, watch } as unknown as Client); // cheaper than a constructor
  }

  get signal(): AbortSignal {
    if (this.controller) return this.controller.signal;

    const controller = (this.controller = new AbortController());
    this.frame = asyncContext.frame;
    clientsBySignal.set(controller.signal, this);
    if (this.reason) controller.abort(this.reason);
    else this.watch?.(this);
    return controller.signal;
  }

  /** Aborts the signal. Its listeners run in the async context of the request. */
  leave(): void {
    this.reason ??= new DOMException(message, 'AbortError');
    if (this.controller) runInFrame(this.frame, this.controller.abort, this.controller, [this.reason]);
  }
}

inheritNothing(Client);

/** Returns the signal that aborts the sending of a request. */
export const callSignal = (request: Request): AbortSignal | undefined => (request as unknown as WebRequest)[state].signal;
