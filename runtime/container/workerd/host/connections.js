// Records which requests use each outbound socket. One that a second request uses, instead of opening its own, belongs to a
// pool and is left alone. surplus.js decides about the others.
import { AsyncLocalStorage } from 'node:async_hooks';
import { settings } from './bindings.js';
import { activity, current, running, unattributed } from './lifetime.js';
import { leavesNoLock, Locks, takesSessionLock } from './locks.js';
import { noteCall } from './pollers.js';
import { isGoodbye } from './queries.js';

/** @import { Lifetime } from './lifetime.js' */

const advice = 'close each client, or share a pool between requests';

/** The open sockets, least recently used first. @type {Set<Connection>} */
export const connections = new Set();

/** The sockets that have closed with the request that opened them, until surplus.js has counted them. @type {Set<Connection>} */
export const closedByOpener = new Set();

/** A program may begin to close a socket without waiting for the end. */
const closingMs = 1000;

/** One TCP connection or outbound WebSocket. */
export class Connection {
  opener = current();
  openedAt = Date.now();
  /** Set if a driver has opened it by itself. */
  isLate = this.opener.hasEnded;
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
  isForgotten = false;
  /** Set if a late timer has opened it, so that it is closed at once. */
  isRefused = false;
  /** Set if a timer has opened it for one job, and has ended its session right afterwards. A pool would have kept it. */
  isSingleUse = false;
  mayHoldLock = true;
  hasSessionLock = false;
  /** Set in a Wrangler project, whose author expects a lock to end with its request. */
  locks = settings.limitsTimers ? new Locks() : undefined;
  /** The ID of the latest request that may have taken it without writing. */
  lastPossibleHolder = Infinity;
  /** Set if the program must not learn of the close, because its driver keeps reconnecting. */
  isMuted = false;
  /** Resolves if a later request tries to use a muted socket, so that its driver fails instead of waiting. */
  reuse = Promise.withResolvers();

  /** @param {() => void} close */
  constructor(close) {
    this.close = close;
    this.opener.noteOperation();
    this.opener.sockets++;
    connections.add(this);
  }

  /** @param {unknown} [data] */
  noteWrite(data) {
    if (this.isMuted) {
      this.reuse.resolve(undefined);
      throw new Error(`the socket to ${this.address} was closed with the request that opened it: ${advice}`);
    }

    const writer = current();
    writer.noteOperation();
    noteCall();
    if (!this.isShared && writer !== unattributed && !this.users.includes(writer)) this.addUser(writer);
    if (!this.isShared) this.hasSessionLock ||= takesSessionLock(data);
    if (!this.isShared) this.locks?.noteQuery(data);
    this.isSingleUse = this.isLate && !this.isShared && Date.now() - this.usedAt < closingMs && isGoodbye(data);
    this.mayHoldLock = true;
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
  }

  /** @param {Lifetime} lifetime */
  hasSiblingOf(lifetime) {
    return lifetime.sockets > 0 && [...connections].some(({ opener, address }) => opener === lifetime && address === this.address);
  }

  /** @param {unknown} [data] */
  noteRead(data) {
    if (!this.isShared) this.mayHoldLock = this.hasSessionLock || !leavesNoLock(data);
    if (!this.isShared) this.locks?.noteReply(data);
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

    const { opener } = this;
    const isWithOpener = !opener.hasEnded || Date.now() - opener.endedAt < closingMs;
    const mayBeOfPool = !this.isRefused && !this.isSingleUse && (!isWithOpener || this.isShared);
    if (mayBeOfPool) opener.noteDisconnect();
    if (isWithOpener && !this.isLate && !this.isShared) closedByOpener.add(this);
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

  forget() {
    this.isForgotten = true;
    this.lastPossibleHolder = activity.lastId;
  }

  evict() {
    connections.delete(this);
    this.opener.sockets--;

    // A pool must learn of the close. A forgotten client may connect again, but only once.
    this.isMuted = this.isLate && this.opener.hasLostSocket;
    this.opener.hasLostSocket = this.opener !== unattributed;
    this.opener.noteDisconnect();

    this.inOpenersContext(() => console.warn(`closed an idle socket to ${this.address} that its request had left open: ${advice}`));
    this.close();
  }
}
