// An instance that is a Durable Object: constructs the class, and passes the events of its mailbox to it. The host's side is
// runtime/object.go.
import '../runtime/resident.ts';
import { host } from '../host.ts';
import { createStorage, runAlarm } from '../objects/storage.ts';
import { serveCall } from '../rpc/call.ts';
import type { Main } from '../rpc/session.ts';
import { asyncContext } from '../runtime/async-context.ts';
import { Channel, objectCallers, type Message, type Target } from '../runtime/channel.ts';
import { logException, logUncaught } from '../runtime/console.ts';
import { residency, whenStarted } from '../runtime/dispatch.ts';
import { instance } from '../runtime/engine.ts';
import { env, type Env } from '../runtime/env.ts';
import { eventScopes, holdEventUntil } from '../runtime/event-scope.ts';
import { blockConcurrency, existingHandles, hasPendingWaits, installInputGate } from '../runtime/input-gate.ts';
import { abnormalClose, Kind, postponed, wait } from '../runtime/mailbox.ts';
import { hasReferencedTimer } from '../web/timers.ts';
import { config } from './config.ts';
import { serveFetch, type FetchServer } from './object-fetch.ts';
import * as sockets from './object-sockets.ts';

/** The parts of an object that namespaces.ts provides. */
export const objectHooks: {
  createId?(target: Target): unknown;
  exports?: unknown;
  /** Returns an object of a class that no export stands for, or undefined. */
  construct?(className: string, ctx: unknown, env: Env): object | undefined;
  /** Returns the receiver of an object's RPC calls. */
  mainOf?(object: object): Main;
} = {};

type Members = Record<string, ((...args: unknown[]) => unknown) | undefined>;

let object: Members;
let main: Main | undefined;
let className = '';
/** The handlers and promises of waitUntil that have not settled. */
let running = 0;

const socketHandler = 'a WebSocket handler';

/** Logs and counts the exception of a handler. It has a place unless a caller gets it. */
export function reportFailure(error: unknown, place?: string): void {
  logUncaught(error, place);
  if (className) host('object.failed');
}

function track(result: unknown, place = 'background work'): void {
  running++;
  holdEventUntil(Promise.resolve(result).catch((error) => reportFailure(error, place)).then(() => running--));
}

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : `${error}`);

/** Ends the instance, and does not return. */
function reset(error: unknown): never {
  logException(error);
  return host<never>('object.abort', messageOf(error));
}

class DurableObjectState {
  readonly id: unknown;
  readonly storage: unknown;
  readonly props = {};
  readonly exports = objectHooks.exports;
  #eventTimeout: number | null = null;

  constructor(target: Target) {
    this.id = objectHooks.createId?.(target);
    this.storage = createStorage({
      blockConcurrencyWhile: blockConcurrency,
      deleteAllKeepsAlarm: config.deleteAllKeepsAlarm,
      hasAlarmHandler: () => !object || typeof object.alarm === 'function',
    });
  }

  waitUntil(promise: unknown): void {
    track(promise);
  }

  blockConcurrencyWhile<T>(callback: () => T | Promise<T>): Promise<T> {
    if (typeof callback !== 'function') throw new TypeError('blockConcurrencyWhile() needs a function');
    return blockConcurrency(async () => {
      try {
        return await callback();
      } catch (error) {
        return reset(error);
      }
    });
  }

  abort(reason?: unknown): never {
    return host<never>('object.abort', reason === undefined ? 'Application called abort() to reset Durable Object.' : `${reason}`, true);
  }

  /** The value is only kept, because limits.timeout applies to each event. */
  setHibernatableWebSocketEventTimeout(milliseconds?: number): void {
    this.#eventTimeout = milliseconds || null;
  }

  getHibernatableWebSocketEventTimeout(): number | null {
    return this.#eventTimeout;
  }
}

const { acceptWebSocket, getWebSockets, getTags, setWebSocketAutoResponse, getWebSocketAutoResponse, getWebSocketAutoResponseTimestamp } = sockets;
Object.assign(DurableObjectState.prototype, { acceptWebSocket, getWebSockets, getTags, setWebSocketAutoResponse, getWebSocketAutoResponse, getWebSocketAutoResponseTimestamp });

residency.serveObject = () => {
  const identity = host<[string, string, string] | null>('object.identity');
  if (!identity) return undefined;
  className = identity[0];
  const target = { className, id: identity[1], name: identity[2] || undefined };
  installInputGate();
  instance.keepRunning = track;
  if (instance.started) {
    construct(target);
  } else { // Top-level code is waiting for a connection.
    host('object.block', existingHandles);
    void whenStarted.then(() => (host('object.block', 0), construct(target)));
  }
  return receive;
};

function construct(target: Target): void {
  try {
    const Class = instance.program![className] as new (ctx: DurableObjectState, env: Env) => Members;
    const state = new DurableObjectState(target);
    object = (objectHooks.construct?.(className, state, env) as Members | undefined) ?? new Class(state, env);
  } catch (error) {
    reset(error);
  }
}

/** The levels of mailbox.Work. */
const enum Work { None, Timers, Pending }

function receive(kind: Kind, data: Message, handle: number): void {
  if (kind === Kind.Call) {
    wait();
    postponed.subscribe = serveCall((main ??= objectHooks.mainOf!(object)), data, objectCallers, handle);
    return;
  }

  if (kind === Kind.Fetch) serveRequest(data as string, Channel.of(handle, asyncContext.frame));
  else if (kind === Kind.Alarm) track(serveAlarm(data as string, Channel.of(handle, asyncContext.frame)));
  else if (kind === Kind.Idle) answerIdle();
  else if (kind === Kind.Text || kind === Kind.Bytes || kind === Kind.Close) serveSocket(kind, data, handle);
}

const pendingWork = (): Work => (running > 0 || runningRequests > 0 || hasPendingWaits() ? Work.Pending : hasReferencedTimer() ? Work.Timers : Work.None);

function answerIdle(): void {
  if (pendingWork() === Work.None) closeUnconnected();
  host('object.idle', pendingWork());
}

/** Gives a final event to the sockets that a handler has accepted but not returned. */
function closeUnconnected(): void {
  for (const socket of sockets.closeUnconnected()) track((async () => object.webSocketClose?.(socket, abnormalClose, '', false))(), socketHandler);
}

function invoke(method: string, ...args: unknown[]): unknown {
  if (typeof object[method] !== 'function') throw new TypeError(`the Durable Object class ${className} has no ${method}() method`);
  return object[method](...args);
}

let runningRequests = 0;
let requestFailed = false;

const fetchServer: FetchServer = {
  fetch(request) {
    runningRequests++;
    return invoke('fetch', request);
  },
  connect: sockets.connectSocket,
  failed(error) {
    requestFailed = true;
    reportFailure(error);
  },
  finished() {
    runningRequests--;
    if (requestFailed) track(Promise.resolve().then(closeSocketsOfFailures));
  },
};

function serveRequest(head: string, channel: Channel): void {
  const served = serveFetch(fetchServer, head, channel);
  if (eventScopes.startup) track(served.then()); // otherwise runningRequests is enough, and spares three promises
}

/** A socket does not say which request has accepted it, so those of a failed request are known once no other is running. */
function closeSocketsOfFailures(): void {
  if (runningRequests > 0 || !requestFailed) return;
  requestFailed = false;
  closeUnconnected();
}

/** The answer is empty, or describes the handler's exception. */
async function serveAlarm(event: string, channel: Channel): Promise<void> {
  try {
    await runAlarm(JSON.parse(event), (info) => invoke('alarm', info));
    channel.send('', true);
  } catch (error) {
    reportFailure(error, 'an alarm');
    channel.send(`alarm() failed: ${messageOf(error)}`, true);
  }
}

/** The codes with which the host ends a connection whose client has violated the protocol. */
const protocolErrors = [1002, 1007, 1009];

function serveSocket(kind: Kind, data: Message, handle: number): void {
  const socket = sockets.socketFor(handle);
  if (!socket) return;
  try {
    let result: unknown;
    if (kind === Kind.Close) {
      const at = (data as string).indexOf(' ');
      const code = Number(data.slice(0, at));
      const reason = data.slice(at + 1);
      sockets.markClosed(socket);
      if (protocolErrors.includes(code) && object.webSocketError) result = object.webSocketError(socket, new Error(`WebSocket protocol error ${code}: ${reason}`));
      else result = object.webSocketClose?.(socket, code, reason, code !== abnormalClose);
    } else {
      result = invoke('webSocketMessage', socket, typeof data === 'string' ? data : data.buffer);
    }
    if (result !== undefined) track(result, socketHandler);
  } catch (error) {
    reportFailure(error, socketHandler);
  }
}
