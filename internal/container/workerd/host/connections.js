// Records which requests use each outbound socket. One that a second request uses, instead of opening its own, belongs to a
// pool and is left alone. surplus.js decides about the others.
import { AsyncLocalStorage } from 'node:async_hooks';
import { settings } from './bindings.js';
import { activity, current, running, unattributed } from './lifetime.js';

/** @import { Lifetime } from './lifetime.js' */

const advice = settings.keepsSockets
  ? 'close each client, or share a pool between requests'
  : 'close each client, or set compatibility = "0.8" in perigee.toml to share it between requests';

/** During an outage, drivers wait up to half of this between their attempts, whatever limits.timeout is. */
const reconnectMs = 60_000;

/** The open sockets, least recently used first. @type {Set<Connection>} */
export const connections = new Set();

/** One TCP connection or outbound WebSocket. */
export class Connection {
  opener = current();
  openedAt = Date.now();
  usedAt = this.openedAt;
  lastWriter = this.opener;
  /** The requests that have used it, until it is shared. */
  users = [this.opener];
  inOpenersContext = AsyncLocalStorage.snapshot();
  address = 'a server';
  isShared = false;
  awaitsReply = false;
  outlivesOpener = false;
  /** The ID of the latest request that had begun before the last write. */
  lastPossibleUser = activity.lastId;
  /** Set once the program is known to open new sockets to this address although it has idle ones. */
  isPassedOver = false;
  /** The ID of the latest request that may have taken it without writing. */
  lastPossibleHolder = Infinity;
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
    if (!this.isShared && writer !== unattributed && !this.users.includes(writer)) this.addUser(writer);
    this.lastWriter = writer;
    this.lastPossibleUser = activity.lastId;
    this.noteTraffic(true);
  }

  /**
   * Requests that each assign a new client to one global variable write on each other's sockets, but have no pool.
   * @param {Lifetime} user
   */
  addUser(user) {
    this.users = [...this.users.filter(({ hasEnded }) => !hasEnded), user];
    this.isShared = !this.hasSiblingOf(user);
    this.opener.hasSharedClient ||= this.isShared && settings.keepsSockets;
  }

  /** @param {Lifetime} lifetime */
  hasSiblingOf(lifetime) {
    return lifetime.sockets > 0 && [...connections].some(({ opener, address }) => opener === lifetime && address === this.address);
  }

  noteRead() {
    this.opener.touch();
    this.noteTraffic(false);
  }

  /** @param {boolean} isWrite */
  noteTraffic(isWrite) {
    this.usedAt = Date.now();
    this.awaitsReply = isWrite;
    this.outlivesOpener = this.opener.hasEnded;
    if (connections.delete(this)) connections.add(this);
  }

  /** Records that the program or the server has closed the socket. The driver gets time to connect again. */
  noteClose() {
    if (!connections.delete(this)) return;
    this.opener.sockets--;

    if (this.opener.hasSharedClient) this.opener.reconnectsUntil = Date.now() + reconnectMs;
    this.opener.expiresAt = Math.max(this.opener.expiresAt, Date.now() + settings.limitMs);
  }

  /** A pool sends a queued query in the async context of the socket's opener, so any request of that time may be its author. */
  get mayBeInUse() {
    if (this.isShared || this.users.some((user) => !user.hasEnded)) return true;

    const isUnowned = this.opener === unattributed;
    if (!isUnowned && !this.awaitsReply && !this.outlivesOpener) return false;

    // Some writes never get a reply, and a stream may run for days.
    const isBusy = isUnowned || (this.awaitsReply && Date.now() - this.usedAt < settings.limitMs);
    for (const lifetime of running.values()) {
      if (lifetime.id > this.lastPossibleUser) break;
      if (isBusy || lifetime.isHandling) return true;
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
