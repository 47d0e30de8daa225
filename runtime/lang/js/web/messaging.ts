// MessageChannel, which schedulers such as React's use to queue a task, and the event classes that the engine lacks.
import { defineInterfaces } from './define.ts';
import { createTimer } from './timers.ts';

/** Returns a subclass of Event whose constructor accepts the given properties. */
function eventClass(defaults: Record<string, unknown>) {
  return class extends Event {
    constructor(type: string, init: EventInit & Record<string, unknown> = {}) {
      super(type, init);
      for (const [name, value] of Object.entries(defaults)) {
        Object.defineProperty(this, name, { value: init[name] === undefined ? value : init[name], enumerable: true, configurable: true });
      }
    }
  };
}

const MessageEvent = eventClass({ data: null, origin: '', lastEventId: '', source: null, ports: Object.freeze([]) });
const ErrorEvent = eventClass({ message: '', filename: '', lineno: 0, colno: 0, error: undefined });
const CloseEvent = eventClass({ wasClean: false, code: 0, reason: '' });
const PromiseRejectionEvent = eventClass({ promise: undefined, reason: undefined });

const peers = new WeakMap<MessagePort, MessagePort>();

class MessagePort extends EventTarget {
  /** The messages that arrived before the port was started. */
  #waiting: Event[] | undefined = [];
  #onmessage: EventListener | null = null;

  get onmessage(): EventListener | null {
    return this.#onmessage;
  }

  set onmessage(listener: EventListener | null) {
    if (this.#onmessage) this.removeEventListener('message', this.#onmessage);
    this.#onmessage = listener;
    if (listener) this.addEventListener('message', listener);
  }

  /** As in Node.js, a listener starts the port. */
  addEventListener(type: string, listener: EventListener, options?: AddEventListenerOptions): void {
    super.addEventListener(type, listener, options);
    if (type === 'message') this.start();
  }

  postMessage(message: unknown, options?: unknown[] | { transfer?: unknown[] }): void {
    const items = (Array.isArray(options) ? options : options?.transfer) ?? [];
    const ports = items.filter((item) => item instanceof MessagePort);
    const data = structuredClone(message, { transfer: items.filter((item) => !(item instanceof MessagePort)) as Transferable[] });
    const peer = peers.get(this);
    if (peer) peer.#receive(new MessageEvent('message', { data, ports }));
  }

  start(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    waiting?.forEach((event) => this.#receive(event));
  }

  close(): void {
    const peer = peers.get(this);
    for (const port of peer ? [this, peer] : []) {
      peers.delete(port);
      createTimer(() => port.dispatchEvent(new Event('close')), 0, [], false);
    }
  }

  #receive(event: Event): void {
    if (this.#waiting) this.#waiting.push(event);
    else createTimer(() => this.dispatchEvent(event), 0, [], false);
  }
}

class MessageChannel {
  readonly port1 = new MessagePort();
  readonly port2 = new MessagePort();

  constructor() {
    peers.set(this.port1, this.port2).set(this.port2, this.port1);
  }
}

defineInterfaces({ MessageChannel, MessagePort, MessageEvent, ErrorEvent, CloseEvent, PromiseRejectionEvent });
