// Records each outbound HTTP request, and each call of a binding, with the request that has made it.
import { env } from 'cloudflare:workers';
import { node, workURL } from './bindings.js';
import { isLateWork, rejectLateCall } from './late.js';
import { activity, current } from './lifetime.js';
import { noteCall } from './pollers.js';
import { trackOnAccept } from './websockets.js';

/** @type {Service['fetch']} */
async function fetch(input, init) {
  // The script's notices about background work must arrive even after the time limit.
  if (input === workURL) return node.fetch(input, init);

  const lifetime = current();
  lifetime.noteOperation();

  const signal = signalOf(input, lifetime);
  lifetime.calls++;
  if (lifetime.hasEnded) activity.lateCalls++;
  noteCall();
  try {
    if (isLateWork(lifetime)) return await rejectLateCall(lifetime);

    const response = await node.fetch(input, { ...init, signal });
    const { body, webSocket } = response;
    if (webSocket) trackOnAccept(webSocket, response.url);
    if (body) lifetime.noteBody(body);
    return response;
  } finally {
    lifetime.calls--;
    if (lifetime.hasEnded) activity.lateCalls--;
    lifetime.answers++;
    lifetime.touch();
  }
}

/**
 * @param {Request | string} input
 * @param {import('./lifetime.js').Lifetime} lifetime
 */
function signalOf(input, lifetime) {
  const { signal } = (lifetime.controller ??= new AbortController());
  if (typeof input === 'string') return signal;
  if (input.headers.has('upgrade')) return input.signal; // connections.js decides when a WebSocket ends

  // workerd does not abort a call with the signal of the incoming request, but it would with one that is derived from it.
  return input.signal === lifetime.ignoredSignal ? signal : AbortSignal.any([input.signal, signal]);
}

env.PERIGEE_NODE = { fetch };
