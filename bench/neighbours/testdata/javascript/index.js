import { DurableObject } from 'cloudflare:workers';

function compute(steps) {
  let x = 0;
  for (let i = 0; i < steps; i++) x = (x * 31 + i) | 0;
  return x;
}

async function callOrigin(env, ms) {
  if (!ms) return;
  const response = await fetch(`${env.ORIGIN}/${ms}`);
  if ((await response.text()) !== 'done') throw new Error(`the origin answered ${response.status}`);
}

export class Busy extends DurableObject {
  async work(wait, steps) {
    await callOrigin(this.env, wait);
    return compute(steps);
  }

  async write() {
    await this.ctx.storage.put('value', megabyte());
  }
}

// The contents vary, because only the changes to a page are replicated.
function megabyte() {
  const bytes = new Uint8Array(1e6);
  crypto.getRandomValues(bytes.subarray(0, 1024));
  for (let filled = 1024; filled < bytes.length; filled *= 2) bytes.copyWithin(filled, 0, filled);
  return bytes;
}

const writers = {
  bucket: (env, key) => env.VALUES.put(key, megabyte()),
  blob: (env, key) => env.FILES.put(key, megabyte()),
  object: (env, key) => env.BUSY.get(env.BUSY.idFromName(key)).write(),
  sql: (env, key) =>
    env.DB.batch([
      env.DB.prepare('CREATE TABLE IF NOT EXISTS files (name TEXT PRIMARY KEY, data BLOB)'),
      env.DB.prepare('REPLACE INTO files VALUES (?, ?)').bind(key, megabyte()),
    ]),
};

async function write(env, kind) {
  try {
    await writers[kind](env, String(Math.floor(Math.random() * 200)));
    return new Response('written');
  } catch (error) {
    return new Response(String(error), { status: 500 });
  }
}

async function hash(steps) {
  const salt = new Uint8Array(16);
  const key = await crypto.subtle.importKey('raw', salt, 'PBKDF2', false, ['deriveBits']);
  for (let i = 0; i < steps; i++) await crypto.subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-256', salt, iterations: 600000 }, key, 256);
}

const countRows = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?) SELECT count(*) FROM n';

export default {
  async fetch(request, env, ctx) {
    const { pathname, searchParams } = new URL(request.url);
    const wait = Number(searchParams.get('wait'));
    const steps = Number(searchParams.get('work'));
    if (pathname === '/write') return write(env, searchParams.get('to'));
    if (pathname === '/background') {
      ctx.waitUntil(callOrigin(env, wait).then(() => compute(steps)));
    } else if (pathname === '/object') {
      await env.BUSY.get(env.BUSY.newUniqueId()).work(wait, steps);
    } else {
      await callOrigin(env, wait);
      if (pathname === '/sql') await env.DB.prepare(countRows).bind(steps).first();
      else if (pathname === '/hash') await hash(steps);
      else compute(steps);
    }
    return new Response('hello');
  },
};
