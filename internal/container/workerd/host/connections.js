// Decides which outbound sockets stay open. Programs for Workers often open a client for each request and never close it,
// whereas a pool relies on its sockets. A socket on which a second request has written belongs to a pool, and is left alone.
import { AsyncLocalStorage } from 'node:async_hooks';
import { settings } from './bindings.js';
import { activity, current, running, unattributed } from './lifetime.js';

/**
 * The number of other idle sockets that stay open for each address. It is the default size of most pools. Three nodes with two
 * processes each, as during a deploy, leave 40 of PostgreSQL's 100 connections for running requests.
 */
const maxIdle = settings.keepsSockets ? 10 : 0;

const advice = settings.keepsSockets
  ? 'close each client, or share a pool between requests'
  : 'close each client, or set compatibility = "0.8" in perigee.toml to share it between requests';

/** The open sockets, least recently used first. @type {Set<Connection>} */
export const connections = new Set();

/** One TCP connection or outbound WebSocket. */
export class Connection {
  opener = current();
  lastWriter = this.opener;
  inOpenersContext = AsyncLocalStorage.snapshot();
  address = 'a server';
  isShared = false;
  awaitsReply = false;
  outlivesOpener = false;
  /** The ID of the latest request that had begun before the last write. */
  lastPossibleUser = activity.lastId;
  /** Set if the program must not learn of the close. With the earlier defaults, no code runs after its request. */
  isMuted = false;
  /** Resolves if a later request tries to use a muted socket, so that its driver fails instead of waiting. */
  reuse = Promise.withResolvers();

  /** @param {() => void} close */
  constructor(close) {
    this.close = close;
    this.opener.tolerate();
    this.opener.sockets++;
    connections.add(this);
  }

  noteWrite() {
    if (this.isMuted) {
      this.reuse.resolve(undefined);
      throw new Error(`the socket to ${this.address} was closed with the request that opened it: ${advice}`);
    }

    const writer = current();
    writer.tolerate();
    this.isShared ||= writer !== this.opener && writer !== unattributed;
    this.lastWriter = writer;
    this.lastPossibleUser = activity.lastId;
    this.noteTraffic(true);
  }

  noteRead() {
    this.opener.touch();
    this.noteTraffic(false);
  }

  /** @param {boolean} isWrite */
  noteTraffic(isWrite) {
    this.awaitsReply = isWrite;
    this.outlivesOpener = this.opener.hasEnded;
    if (connections.delete(this)) connections.add(this);
  }

  /** Records that the program or the server has closed the socket. The driver gets time to connect again. */
  noteClose() {
    if (!connections.delete(this)) return;
    this.opener.sockets--;
    this.opener.expiresAt = Math.max(this.opener.expiresAt, Date.now() + settings.limitMs);
  }

  /** A pool sends a queued query in the async context of the socket's opener, so any request of that time may be its author. */
  get mayBeInUse() {
    if (this.isShared || !this.opener.hasEnded) return true;

    const isBusy = this.awaitsReply || this.opener === unattributed;
    if (!isBusy && !this.outlivesOpener) return false;
    for (const lifetime of running.values()) {
      if (lifetime.id > this.lastPossibleUser) break;
      if (isBusy || lifetime.handler) return true;
    }
    return false;
  }

  evict() {
    connections.delete(this);
    this.opener.sockets--;
    if (this.opener !== unattributed) this.opener.expiresAt = 0; // a forgotten client must not connect again
    this.isMuted = !settings.keepsSockets;

    this.inOpenersContext(() => console.warn(`closed an idle socket to ${this.address} that its request had left open: ${advice}`));
    this.close();
  }
}

export function closeSurplusConnections() {
  const idle = [...connections].filter((connection) => !connection.mayBeInUse);
  for (const group of Map.groupBy(idle, ({ address }) => address).values()) {
    for (const connection of group.toReversed().slice(maxIdle)) connection.evict();
  }
}
