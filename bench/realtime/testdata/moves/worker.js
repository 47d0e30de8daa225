// POST /counter/NAME/METHOD calls a method. A name that starts with eu- is in that jurisdiction.
import { DurableObject } from 'cloudflare:workers';

export class Ledger extends DurableObject {
  count(key, added = 0) {
    const value = (this.ctx.storage.kv.get(key) ?? 0) + added;
    if (added) this.ctx.storage.kv.put(key, value);
    return value;
  }

  read() {
    return this.count('value');
  }

  write() {
    return this.count('value', 1);
  }

  // Notes a call that runs twice, or after a later one of its burst.
  step(burst, position) {
    if (position <= this.count(burst)) this.count('reordered', 1);
    this.ctx.storage.kv.put(burst, position);
    return this.count('steps', 1);
  }

  reordered() {
    return this.count('reordered');
  }

  steps() {
    return this.count('steps');
  }

  // Stores and logs a text that the bundle does not contain.
  store() {
    const text = `content of ${this.ctx.id.name}`.toUpperCase();
    console.log(text);
    this.ctx.storage.kv.put('text', text);
    return this.arm();
  }

  // Returns the number of alarms that have run so far.
  async arm() {
    await this.ctx.storage.setAlarm(Date.now() + 500);
    return this.alarms();
  }

  alarms() {
    return this.count('alarms');
  }

  alarm() {
    this.count('alarms', 1);
  }
}

// Makes calls without waiting for their answers, so that some are in flight at any moment.
async function sendBurst(ledger) {
  const burst = crypto.randomUUID();
  const calls = [];
  for (let position = 1; position <= 8; position++) {
    calls.push(ledger.step(burst, position).catch(() => 0));
    await scheduler.wait(10);
  }
  return Math.max(...(await Promise.all(calls)));
}

export default {
  async fetch(request, env) {
    const [, kind, name, method] = new URL(request.url).pathname.split('/');
    if (kind !== 'counter') return new Response('ready');
    // The name differs from the path, which the Worker's own statistics may store anywhere.
    const ledger = name.startsWith('eu-') ? env.LEDGERS.jurisdiction('eu').getByName(`customer ${name}`) : env.LEDGERS.getByName(name);
    return new Response(String(await (method === 'burst' ? sendBurst(ledger) : ledger[method]())));
  },
};
