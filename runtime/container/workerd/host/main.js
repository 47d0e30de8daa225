// workerd ties promises, timers and sockets to a context, and drops them with it. Each request to a Worker has its own context,
// but all requests to an actor share one, as in a Node.js server. So the function's script runs in one actor without data.
import 'perigee-host:internals'; // first, because it must be evaluated before node:process
import { actors, flags, Response, settings } from './bindings.js';
import './calls.js';
import './encoder.js';
import './exit.js';
import './listeners.js';
import './timers.js';
import { accountForNativeObjects } from './garbage.js';
import { headMark, unwrapHead, wrapHead } from './head.js';
import { activity, ignore, Lifetime, lifetimes, running } from './lifetime.js';
import { applyNotice } from './notices.js';
import { startWaitingIntervals } from './startup.js';
import { trackTCP } from './tcp.js';
import { keepStartupFiles } from './tmp.js';
import program from './source.js'; // last, because it keeps the globals that the modules above replace

keepStartupFiles();

const ignoresSignal = flags.enable_request_signal && !flags.request_signal_passthrough;

export class Host {
  constructor() {
    activity.contexts++;
    if (settings.usesTCP && activity.contexts === 1) trackTCP();
    startWaitingIntervals();
  }

  /**
   * @param {Request} request
   * @returns {Response | Promise<Response>}
   */
  fetch(request) {
    const token = request.headers.get('perigee-call')?.split(' ', 1)[0];
    if (!token) return program.fetch(request); // the node's probe
    if (token === headMark) return this.fetch(unwrapHead(request));
    if (token === 'notice') return request.json().then((notice) => new Response(JSON.stringify(applyNotice(notice))));

    accountForNativeObjects();
    const lifetime = new Lifetime();
    /** @type {PromiseWithResolvers<Response>} */
    const { promise, resolve, reject } = Promise.withResolvers();
    lifetime.token = token;
    lifetime.handler = { request, respond: resolve };
    if (ignoresSignal) lifetime.ignoredSignal = request.signal;
    running.set(token, lifetime);

    lifetimes.run(lifetime, handle, lifetime, request).then(resolve, reject);
    return promise;
  }
}

/**
 * @param {Lifetime} lifetime
 * @param {Request} request
 */
async function handle(lifetime, request) {
  try {
    const response = await program.fetch(request);
    lifetime.hasSucceeded = response.status < 400;
    lifetime.isEndless = response.status === 101 || Boolean(response.headers.get('content-type')?.startsWith('text/event-stream'));
    if (lifetime.hasClient) return response;

    response.body?.cancel().catch(ignore);
    return new Response(null);
  } finally {
    lifetime.handler = undefined;
  }
}

/** @type {unknown} */
let id;

export default {
  /** @param {Request} request */
  fetch: (request) => actors.get((id ??= actors.idFromName('host'))).fetch(request.method === 'HEAD' ? wrapHead(request) : request),
};
