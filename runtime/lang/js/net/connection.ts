// A TCP connection in the host (runtime/host/hostcall/socket.go). node:net and cloudflare:sockets are built on it.
import type { HostKey } from '../crypto/primitives.ts';
import { codedError, host, whenReady } from '../host.ts';
import { inRequest } from '../runtime/deferred.ts';
import { busyChecks, openSockets, timerHorizon, unreferencedSockets } from '../runtime/idle.ts';
import '../runtime/linger.ts';
import { now } from '../web/performance.ts';
import { resolvedNames } from './ip.ts';

/** See tlsOptions in runtime/host/hostcall/tls.go. */
export interface TLSOptions {
  serverName: string;
  ca?: string;
  cert?: string;
  key?: HostKey;
  alpn?: string[];
  minVersion?: string;
  maxVersion?: string;
  insecure?: boolean;
  anyName?: boolean;
}

export interface CertificateInfo {
  raw: string;
  subject: Record<string, string>;
  issuer: Record<string, string>;
  altNames: string;
  notBefore: string;
  notAfter: string;
  serial: string;
  ca: boolean;
}

export interface ConnectionInfo {
  address: string;
  port: number;
  tls?: { version: string; cipher: string; alpn: string; unverified?: { code: string }; certificates: CertificateInfo[] };
}

/** The host accepts this many bytes at a time. */
const writeSize = 32 * 1024;

/** The connections that are opening, or whose last write has had no reply yet. They keep a Node.js app running. */
const busy = new Set<Connection>();
/** Those that have been silent since they opened, with the time until which their server may still greet them, as in SMTP. */
const ungreeted = new Map<Connection, number>();
busyChecks.push(() => busy.size > 0 || (ungreeted.size > 0 && [...ungreeted.values()].some((until) => until > now())));

export class Connection {
  #handle = 0;
  #closed = false;
  /** Ends each pending wait early. */
  readonly #interrupts = new Set<() => void>();
  /** Settles when the connection is ready, which includes the TLS handshake after startTLS. */
  opened: Promise<ConnectionInfo>;

  /** With tls, the handshake follows immediately. */
  constructor(readonly hostname: string, port: number, tls?: TLSOptions) {
    this.opened = inRequest(() => this.#open(port, tls));
  }

  async #open(port: number, tls?: TLSOptions): Promise<ConnectionInfo> {
    this.#checkOpen();
    this.#handle = host('socket.connect', resolvedNames.get(this.hostname) ?? this.hostname, port);
    openSockets.add(this.#handle);
    return this.#settle(tls);
  }

  async #settle(tls?: TLSOptions): Promise<ConnectionInfo> {
    busy.add(this);
    try {
      if (tls) host('socket.startTLS', this.#handle, tls);
      let info;
      while (!(info = host<ConnectionInfo | null>('socket.info', this.#handle))) await this.#wait('open');
      ungreeted.set(this, now() + timerHorizon);
      return info;
    } catch (error) {
      this.close();
      throw error;
    } finally {
      busy.delete(this);
    }
  }

  /** Switches to TLS once the plaintext has been written. */
  startTLS(options: TLSOptions, written?: Promise<unknown>): void {
    this.opened = Promise.all([this.opened, written]).then(() => this.#settle(options));
  }

  /** Returns the next bytes, or null at the end. It also returns null once the reader has given the connection away. */
  async read(owned: () => boolean): Promise<Uint8Array | null> {
    for (;;) {
      await this.#wait('read'); // Waiting first lets timers run while a fast peer sends.
      if (!owned()) return null;
      const data = host<Uint8Array | null>('socket.read', this.#handle);
      if (data?.length === 0) continue;
      busy.delete(this);
      ungreeted.delete(this);
      return data;
    }
  }

  async write(data: Uint8Array): Promise<void> {
    this.#checkOpen();
    for (let sent = 0; sent < data.length; ) {
      busy.add(this);
      sent += host<number>('socket.write', this.#handle, data.subarray(sent, sent + writeSize));
      if (sent < data.length) await this.#wait('write');
    }
  }

  /** Closes the sending half. */
  end(): void {
    if (!this.#closed) host('socket.end', this.#handle);
  }

  setReferenced(referenced: boolean): void {
    if (referenced) unreferencedSockets.delete(this.#handle);
    else if (!this.#closed) unreferencedSockets.add(this.#handle);
  }

  close(): void {
    if (this.#closed) return;
    this.setReferenced(true);
    this.#closed = true;
    openSockets.delete(this.#handle);
    busy.delete(this);
    ungreeted.delete(this);
    for (const interrupt of this.#interrupts) interrupt();
    if (this.#handle) host('close', this.#handle);
  }

  #checkOpen(): void {
    if (this.#closed) throw codedError('ERR_SOCKET_CLOSED', 'the socket is closed');
  }

  async #wait(condition: 'open' | 'read' | 'write'): Promise<void> {
    this.#checkOpen();
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancel = whenReady(resolve, 'socket.wait', this.#handle, condition);
    const interrupt = () => resolve(cancel());
    this.#interrupts.add(interrupt);
    await promise;
    this.#interrupts.delete(interrupt);
    this.#checkOpen();
  }
}
