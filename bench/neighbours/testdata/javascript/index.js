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
