import EventEmitter from 'node:events';
import { unsupported } from '../internal/errors.ts';

/**
 * Stands in for the net.Socket of one HTTP exchange. The real connection belongs to the node, so this object carries no
 * data. Frameworks use it for addresses, for timeouts and to learn that the exchange was cut off.
 */
export class Socket extends EventEmitter {
  readable = true;
  writable = true;
  destroyed = false;
  connecting = false;
  timeout = 0;
  #timer?: ReturnType<typeof setTimeout>;

  constructor(readonly encrypted: boolean, readonly remoteAddress?: string) {
    super();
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
    if (this.#timer) clearTimeout(this.#timer);
    if (this.timeout && !this.destroyed) this.#timer = setTimeout(() => this.emit('timeout'), this.timeout);
  }

  destroy(error?: Error | null): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.readable = this.writable = false;
    this.touch();
    process.nextTick(() => this.emit('close', Boolean(error)));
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
