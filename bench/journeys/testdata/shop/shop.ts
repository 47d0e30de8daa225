// A shop whose pages and orders make four calls, one after another. KIND chooses what they call.
import { connect } from 'cloudflare:sockets';
import { DurableObject } from 'cloudflare:workers';

interface Env {
  KIND: 'sql' | 'objects' | 'api' | 'postgres' | 'function';
  ADDRESS: string; // of the API or of PostgreSQL
  DB: D1Database;
  PRICES: Fetcher;
  STOCK: DurableObjectNamespace<Stock>;
}

export class Stock extends DurableObject {
  async count(): Promise<number> { return (await this.ctx.storage.get<number>('count')) ?? 40; }
}

// message frames a message of PostgreSQL's protocol. The first message of a connection has no type.
function message(type: string, body: string): Uint8Array {
  const bytes = new TextEncoder().encode(`${type}\0\0\0\0${body}`);
  new DataView(bytes.buffer).setUint32(type.length, bytes.length - type.length);
  return bytes;
}

// queryPostgres opens a connection for each request, as the drivers do on Workers.
async function queryPostgres(address: string): Promise<string[]> {
  const socket = connect(address);
  const writer = socket.writable.getWriter();
  const reader = socket.readable.getReader();
  const exchange = async (type: string, body: string): Promise<string> => {
    await writer.write(message(type, body));
    let reply = '';
    while (!reply.endsWith('Z\0\0\0\x05I')) { // ReadyForQuery
      const { value, done } = await reader.read();
      if (done) throw new Error(`PostgreSQL closed the connection: ${reply}`);
      reply += String.fromCharCode(...value);
    }
    return reply;
  };

  await exchange('', '\0\x03\0\0user\0postgres\0\0');
  const results = await fourTimes(async () => /price=(\d+)/.exec(await exchange('Q', "SELECT 'price=' || 5 * 8\0"))?.[1]);
  await writer.write(message('X', ''));
  await socket.close();
  return results;
}

async function fourTimes(call: () => Promise<unknown>): Promise<string[]> {
  const results: string[] = [];
  while (results.length < 4) results.push(String(await call()));
  return results;
}

function query(env: Env): Promise<string[]> {
  switch (env.KIND) {
    case 'sql':
      return fourTimes(() => env.DB.prepare('SELECT 5 * 8 AS price').first('price'));
    case 'objects':
      return fourTimes(() => env.STOCK.getByName('tea').count());
    case 'api':
      return fourTimes(async () => (await fetch(`http://${env.ADDRESS}/prices`)).text());
    case 'postgres':
      return queryPostgres(env.ADDRESS);
    case 'function':
      return fourTimes(async () => (await env.PRICES.fetch('https://prices/tea')).text());
  }
}

export default {
  async fetch(request, env): Promise<Response> {
    if (new URL(request.url).pathname === '/') return new Response('Welcome');
    return new Response((await query(env)).join(' '));
  },
} satisfies ExportedHandler<Env>;
