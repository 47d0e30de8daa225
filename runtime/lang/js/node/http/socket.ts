import EventEmitter from 'node:events';
import { unsupported } from '../internal/errors.ts';

/** The key of an object that learns of events before their listeners do. It costs a fraction of a listener. */
export const observer = Symbol('observer');
const idleTimer = Symbol('timer');

export interface SocketObserver {
  socketTimedOut(): void;
  socketClosed(): void;
}

/**
 * Stands in for the net.Socket of one HTTP exchange. The real connection belongs to the node, so this object carries no
 * data. Frameworks use it for addresses, for timeouts and to learn that the exchange was cut off.
 */
export class Socket extends EventEmitter {
  declare readable: boolean;
  declare writable: boolean;
  declare destroyed: boolean;
  declare connecting: boolean;
  declare timeout: number;
  declare [observer]?: SocketObserver;
  declare private [idleTimer]?: ReturnType<typeof setTimeout>;

  static {
    Object.assign(this.prototype, { readable: true, writable: true, destroyed: false, connecting: false, timeout: 0 });
  }

  constructor(readonly encrypted: boolean, public remoteAddress?: string) {
    super();
  }

  /** Costs a fraction of the constructor. An EventEmitter creates its state for the first listener. */
  static create(encrypted: boolean): Socket {
    return { __proto__: Socket.prototype, encrypted, remoteAddress: undefined } as unknown as Socket;
  }

  get remoteFamily(): string {
    return this.remoteAddress?.includes(':') ? 'IPv6' : 'IPv4';
  }

  address(): object {
    return { address: '0.0.0.0', family: 'IPv4', port: this.encrypted ? 443 : 80 };
  }

  setTimeout(milliseconds: number, callback?: () => void): this {
    this.timeout = milliseconds;
    if (callback && milliseconds) this.once('timeout', callback);
    this.touch();
    return this;
  }

  /** Records activity, which restarts the idle timeout. */
  touch(): void {
    if (this[idleTimer]) clearTimeout(this[idleTimer]);
    if (this.timeout && !this.destroyed) this[idleTimer] = setTimeout(() => (this[observer]?.socketTimedOut(), this.emit('timeout')), this.timeout);
  }

  destroy(error?: Error | null): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.readable = this.writable = false;
    this.touch();
    process.nextTick(() => (this[observer]?.socketClosed(), this.emit('close', Boolean(error))));
    return this;
  }
}

Object.assign(Socket.prototype, unsupported('socket', ['end', 'pipe', 'write'], 'the connection of an HTTP request belongs to the node'));

// The node tunes its own connections.
for (const name of ['cork', 'pause', 'ref', 'resume', 'setKeepAlive', 'setNoDelay', 'uncork', 'unref']) {
  Reflect.set(Socket.prototype, name, function (this: Socket) {
    return this;
  });
}
