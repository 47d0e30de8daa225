// Closes forgotten sockets. Programs for Workers often open a client for each request and never close it.
//
// Nothing shows that a request has taken a socket from a pool until it writes, so a socket stays open while any request may hold
// it. Under steady traffic that would be forever. But a pool opens a socket only when all of its others are taken, so a program
// that passes over more sockets than its requests can hold has forgotten them.
import { settings } from './bindings.js';
import { connections } from './connections.js';
import { activity, running } from './lifetime.js';

/** @import { Connection } from './connections.js' */
/** @import { Lifetime } from './lifetime.js' */

/** This many idle sockets always stay open for each address. It is the default size of most pools. */
const maxIdle = 10;

/**
 * A program may have a pool beside its forgotten clients, so this many more wait for the requests that may hold them. Three nodes
 * with two processes each, as during a deploy, then stay below PostgreSQL's 100 connections.
 */
const maxDoubtful = 3;

export function closeSurplusConnections() {
  for (const group of Map.groupBy(connections, ({ address }) => address).values()) {
    const idle = group.filter((connection) => !connection.mayBeInUse);
    for (const connection of settings.keepsSockets ? surplusOf(idle, group) : idle) connection.evict();
  }
}

/**
 * @param {Connection[]} idle least recently used first
 * @param {Connection[]} group all sockets to their address
 */
function surplusOf(idle, group) {
  if (idle.length === 0) return [];

  const openers = new Set(group.map(({ opener }) => opener));
  const requests = [...running.values()];
  const borrowers = requests.filter((lifetime) => !openers.has(lifetime));
  markPassedOver(idle, group, borrowers);

  const surplus = [];
  let doubtful = 0;
  for (const connection of idle.slice(0, -maxIdle)) {
    const { isPassedOver } = connection;
    if (isPassedOver) connection.lastPossibleHolder = Math.min(connection.lastPossibleHolder, activity.lastId);

    const mayBeHeld = (isPassedOver ? borrowers : requests).some((lifetime) => mayHold(lifetime, connection));
    if (mayBeHeld && isPassedOver) doubtful++;
    if (!mayBeHeld || (isPassedOver && doubtful > maxDoubtful)) surplus.push(connection);
  }
  return surplus;
}

/**
 * @param {Connection[]} idle
 * @param {Connection[]} group
 * @param {Lifetime[]} borrowers the running requests that have no socket of their own in the group
 */
function markPassedOver(idle, group, borrowers) {
  const lastOpenedAt = Math.max(...group.map(({ openedAt }) => openedAt));
  const passed = idle.filter(({ opener }) => opener.endedAt <= lastOpenedAt);
  const isKnownToForget = idle.some(({ isPassedOver }) => isPassedOver);
  if (!isKnownToForget && passed.length <= borrowers.filter(({ isHandling }) => isHandling).length) return;

  for (const connection of passed) connection.isPassedOver = true;
}

/**
 * @param {Lifetime} lifetime
 * @param {Connection} connection
 */
function mayHold(lifetime, { lastPossibleHolder, openedAt, usedAt }) {
  if (lifetime.id > lastPossibleHolder) return false;
  if (lifetime.isHandling) return true;

  // A stream or a WebSocket has no time limit, so it cannot keep sockets open for as long as it runs.
  return lifetime.activeAt >= openedAt && Date.now() - usedAt < settings.limitMs;
}
