// Responds with one name on each line: NAME for a global, and OWNER.NAME for a static or instance member or an export.
import * as email from 'cloudflare:email';
import * as node from 'cloudflare:node';
import * as sockets from 'cloudflare:sockets';
import * as workers from 'cloudflare:workers';
import * as workflows from 'cloudflare:workflows';

/** The bundler adds these only to a program that names them. */
const named = () => [HTMLRewriter, URLPattern, WebSocket, WebSocketPair, WebSocketRequestResponsePair, scheduler.wait];

/** The members of Node.js APIs are compared with Node.js, by other apps. */
const nodeGlobals = ['Buffer', 'process'];

/** @param {unknown} value */
const isObject = (value) => Object(value) === value;

/**
 * Lists the members that have a value. Those of a prototype are not read, because its getters need an instance.
 * @param {object} object
 */
function members(object) {
  const names = new Set();
  for (let o = object; o && o !== Object.prototype && o !== Function.prototype; o = Object.getPrototypeOf(o)) {
    for (const name of Object.getOwnPropertyNames(o)) names.add(name);
  }
  const ignored = typeof object === 'function' ? ['arguments', 'caller', 'length', 'name', 'prototype'] : ['constructor'];
  return [...names].filter((name) => {
    try {
      return !ignored.includes(name) && !name.startsWith('_') && (isPrototype(object) || object[name] !== undefined);
    } catch {
      return true;
    }
  });
}

/** @param {object} object */
const isPrototype = (object) => Object.hasOwn(object, 'constructor');

/** @param {Record<string, object>} owners */
const list = (owners) => Object.entries(owners).flatMap(([owner, object]) => members(object).map((name) => `${owner}.${name}`));

function globals() {
  // One runtime has a property on the prototype where the other has it on each instance.
  const instances = {
    CompressionStream: new CompressionStream('gzip'), Crypto: crypto, DecompressionStream: new DecompressionStream('gzip'),
    ErrorEvent: new ErrorEvent('error', { error: 1 }), PerformanceEntry: performance.mark('a'), PerformanceMark: performance.mark('a'),
    PerformanceMeasure: performance.measure('b'), Request: new Request('http://a.test/'), Response: new Response(''),
    TextDecoderStream: new TextDecoderStream(), WebSocketRequestResponsePair: new WebSocketRequestResponsePair('a', 'b'),
  };
  return members(globalThis).flatMap((name) => {
    const value = globalThis[name];
    if (value === undefined) return [];
    if (!isObject(value) || value === globalThis || nodeGlobals.includes(name)) return [name];
    const instance = name === 'Performance' ? undefined : (instances[name] ?? value.prototype); // see the global performance
    return [name, ...list({ [name]: value }), ...(instance ? list({ [name]: instance }) : [])];
  });
}

export class Thing extends workers.DurableObject {
  names() {
    const { storage } = this.ctx;
    return storage.transaction(async (transaction) => list({
      DurableObjectState: this.ctx, DurableObjectStorage: storage, DurableObjectTransaction: transaction,
      SyncKvStorage: storage.kv, SqlStorage: storage.sql, SqlStorageCursor: storage.sql.exec('SELECT 1'),
    }));
  }
}

export default {
  queue() {},
  async fetch(request, env, ctx) {
    if (!request.url.endsWith('/names')) return new Response(named().length);
    const stub = env.THINGS.getByName('a');
    await env.FILES.put('a', 'b');
    const names = list({
      'cloudflare:email': email, 'cloudflare:node': node, 'cloudflare:sockets': sockets, 'cloudflare:workers': workers, 'cloudflare:workflows': workflows,
      tracing: workers.tracing, Span: workers.tracing.startSpan('a'),
      ExecutionContext: ctx, SubtleCrypto: crypto.subtle, Fetcher: env.SELF, KVNamespace: env.KV, Queue: env.JOBS,
      D1Database: env.DB, D1DatabaseSession: env.DB.withSession(), D1PreparedStatement: env.DB.prepare('SELECT 1'),
      R2Bucket: env.FILES, R2Object: await env.FILES.head('a'), R2ObjectBody: await env.FILES.get('a'), R2MultipartUpload: await env.FILES.createMultipartUpload('b'),
      DurableObjectNamespace: env.THINGS, DurableObjectStub: stub, DurableObjectId: stub.id,
    });
    return new Response([...globals(), ...names, ...(await stub.names())].join('\n'));
  },
};
