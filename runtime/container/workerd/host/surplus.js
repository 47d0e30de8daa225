// Closes forgotten sockets, which may hold locks. Programs for Workers often open a client for each request and never close it.
//
// Nothing shows that a request has taken a socket from a pool until it writes, so a socket stays open while any request may hold
// it. But a pool opens a socket only when all of its others are taken, so a program that passes over more sockets than its requests
// can hold has forgotten them.
import { settings } from './bindings.js';
import { closedByOpener, connections } from './connections.js';
import { running } from './lifetime.js';

/** @import { Connection } from './connections.js' */
/** @import { Lifetime } from './lifetime.js' */

/** This many idle sockets stay open for each address, unless they are forgotten and may hold a lock. It is the default size of most pools. */
const maxIdle = 10;

/**
 * A program may have a pool beside its forgotten clients, so this many of them wait for the requests that may hold them. Three
 * nodes with two processes each, as during a deploy, then stay below PostgreSQL's 100 connections.
 */
const maxDoubtful = 13;

/** One passed socket may be a second shared client, and one closed socket may have run a migration. */
const minProofs = 2;

/** A query that takes this long may be waiting for the lock of a forgotten socket. */
const blockedMs = 1000;

const maxServers = 1000;

/** What the program has shown about its sockets to one address. */
class Server {
  /** The latest time at which a request has opened a socket. */
  lastOpenedAt = 0;
  /** The successful requests that have closed their own socket, and the sockets that were passed over. */
  proofs = 0;
  /**
   * The number of sockets that may still be closed with their request. A pool that has discarded its sockets after errors looks
   * the same, and cannot show that it shares them until this is used up.
   */
  credit = 0;
  hasForgotten = false;
  hasPool = false;
  /** The ID of the request that has given the latest proof. */
  lastCloser = 0;

  get opensOneForEachRequest() {
    return this.proofs >= minProofs && this.credit > 0 && (this.hasForgotten || !this.hasPool);
  }
}

/** Least recently used first. @type {Map<string, Server>} */
const servers = new Map();

/** @param {string} address */
function serverAt(address) {
  const server = servers.get(address) ?? new Server();
  servers.delete(address);
  servers.set(address, server);
  if (servers.size > maxServers) servers.delete(String(servers.keys().next().value));
  return server;
}

export function closeSurplusConnections() {
  countClosed();
  for (const [address, group] of Map.groupBy(connections, (connection) => connection.address)) {
    const idle = group.filter((connection) => !connection.mayBeInUse);
    for (const connection of surplusOf(idle, group, serverAt(address))) connection.evict();
  }
}

function countClosed() {
  for (const connection of closedByOpener) {
    const { opener, address, openedAt } = connection;
    if (opener.isHandling) continue;
    closedByOpener.delete(connection);

    const server = serverAt(address);
    server.lastOpenedAt = Math.max(server.lastOpenedAt, openedAt);
    if (!opener.hasSucceeded || opener.id === server.lastCloser) continue;

    server.lastCloser = opener.id;
    server.proofs++;
    if (server.credit < maxIdle) server.credit++;
  }
}

/**
 * @param {Connection[]} idle least recently used first
 * @param {Connection[]} group all sockets to their address
 * @param {Server} server
 */
function surplusOf(idle, group, server) {
  for (const { isShared, isLate, openedAt } of group) {
    server.hasPool ||= isShared;
    if (!isLate) server.lastOpenedAt = Math.max(server.lastOpenedAt, openedAt);
  }
  if (idle.length === 0) return [];

  const openers = new Set(group.map(({ opener }) => opener));
  const requests = [...running.values()];
  const borrowers = requests.filter((lifetime) => !openers.has(lifetime));
  markForgotten(idle, server, borrowers, group.some(isBlocked));

  const kept = idle.slice(-maxIdle).filter(({ isForgotten, mayHoldLock }) => !isForgotten || !mayHoldLock);
  const harmless = kept.filter(({ isForgotten }) => isForgotten);
  for (const connection of harmless) connection.forget(); // the latest request may still take it

  const surplus = [];
  let doubtful = harmless.length;
  for (const connection of idle) {
    if (kept.includes(connection)) continue;

    const { isForgotten } = connection;
    const mayBeHeld = (isForgotten ? borrowers : requests).some((lifetime) => mayHold(lifetime, connection));
    if (mayBeHeld && isForgotten) doubtful++;
    if (!mayBeHeld || (isForgotten && doubtful > maxDoubtful)) surplus.push(connection);
  }
  return surplus;
}

/** @param {Connection} connection */
const isBlocked = ({ isShared, awaitsReply, opener, usedAt }) => !isShared && awaitsReply && opener.isHandling && Date.now() - usedAt >= blockedMs;

/**
 * @param {Connection[]} idle
 * @param {Server} server
 * @param {Lifetime[]} borrowers the running requests that have no socket of their own to this server
 * @param {boolean} hasBlockedRequest
 */
function markForgotten(idle, server, borrowers, hasBlockedRequest) {
  const candidates = idle.filter((connection) => !connection.isForgotten && isAbandoned(connection, hasBlockedRequest));
  const passed = candidates.filter(({ opener, openedAt }) => opener.endedAt <= server.lastOpenedAt && openedAt < server.lastOpenedAt);

  const unexplained = passed.length - borrowers.filter(({ isHandling }) => isHandling).length;
  const isKnownToForget = server.hasForgotten || server.opensOneForEachRequest;
  const isProved = isKnownToForget || unexplained >= minProofs;
  if (isProved && passed.length > 0) {
    for (const connection of passed) connection.forget();
    server.hasForgotten = true;
    server.proofs = Math.max(server.proofs + passed.length, minProofs);
    server.credit = server.proofs * maxIdle;
  }

  for (const connection of candidates) {
    // A blocked request proves nothing about the program, because its query may only be slow.
    if (connection.isForgotten || !(server.opensOneForEachRequest || hasBlockedRequest)) continue;
    connection.forget();
    if (server.credit > 0) server.credit--;
  }

  // No pool gets a socket back with a lock, so this needs no proof, and is none.
  for (const connection of candidates) {
    if (!connection.isForgotten && connection.locks?.areHeld) connection.forget();
  }
}

/**
 * A socket with traffic after its request may be a subscription, or serve work that the request has not awaited.
 * @param {Connection} connection
 * @param {boolean} hasBlockedRequest
 */
function isAbandoned({ opener, awaitsReply, outlivesOpener, usedAt }, hasBlockedRequest) {
  const now = Date.now();
  const isPending = awaitsReply && now - usedAt < settings.limitMs;
  if (isPending || (outlivesOpener && (!hasBlockedRequest || now - usedAt < blockedMs))) return false;

  const deadline = opener.endedAt + settings.limitMs;
  const mayGoOn = opener.calls > 0 || [...(opener.timers ?? [])].some(({ kind, dueAt }) => kind === 'timeout' && dueAt <= deadline);
  return !mayGoOn || now >= deadline || hasBlockedRequest;
}

/**
 * @param {Lifetime} lifetime
 * @param {Connection} connection
 */
function mayHold(lifetime, { isForgotten, lastPossibleHolder, openedAt, usedAt }) {
  if (lifetime.id > lastPossibleHolder) return false;
  if (lifetime.isHandling && !isForgotten) return true;

  // A stream, a WebSocket or a long poll has no time limit, so it cannot keep sockets open for as long as it runs.
  return (lifetime.isHandling || lifetime.activeAt >= openedAt) && Date.now() - usedAt < settings.limitMs;
}
