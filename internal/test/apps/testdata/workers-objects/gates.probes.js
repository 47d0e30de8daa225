import { DurableObject, env } from 'cloudflare:workers';
import { fresh, outcome, sleep } from './helpers.js';

export class Gates extends DurableObject {
  log = [];

  constructor(ctx, env) {
    super(ctx, env);
    ctx.blockConcurrencyWhile(async () => {
      await sleep(30);
      this.log.push('started');
    });
  }

  note(entry) { return this.log.push(entry) && this.log; }
  stored() { return this.ctx.storage.get('n'); }

  async increment() {
    const n = ((await this.ctx.storage.get('n')) ?? 0) + 1;
    await this.ctx.storage.put('n', n);
    return n;
  }

  wait() { return new Promise((resolve) => (this.wake = resolve)); }
  release(value) { this.wake(value); }

  block() {
    return this.ctx.blockConcurrencyWhile(async () => {
      await sleep(60);
      return this.note('unblocked').length;
    });
  }

  blockAndFail() { return this.ctx.blockConcurrencyWhile(() => Promise.reject(new Error('inside'))); }
  abort() { this.ctx.abort('enough'); }
}

export class Broken extends DurableObject {
  constructor(ctx, env) {
    super(ctx, env);
    throw new TypeError('cannot start');
  }

  method() {}
}

const describe = (error) => [error.message, error.durableObjectReset];

export default {
  'the constructor blocks calls': () => fresh(env.GATES).note('first call'),
  async 'storage admits no other event'() {
    const id = env.GATES.newUniqueId();
    return (await Promise.all(Array.from({ length: 30 }, () => env.GATES.get(id).increment()))).sort((a, b) => a - b);
  },
  async 'other waits do'() {
    const stub = fresh(env.GATES);
    return (await Promise.all([stub.wait(), stub.release('woken')]))[0];
  },
  async blockConcurrencyWhile() {
    const stub = fresh(env.GATES);
    await stub.note('ready');
    const [result] = await Promise.all([stub.block(), stub.note('later call')]);
    return [result, await stub.note('end')];
  },
  async 'a failed block and abort reset the object'() {
    const results = [];
    for (const method of ['blockAndFail', 'abort']) {
      const stub = fresh(env.GATES);
      await stub.increment();
      await stub.note('forgotten');
      results.push(await outcome(() => stub[method](), describe), await env.GATES.get(stub.id).note('again'), await env.GATES.get(stub.id).stored());
    }
    return results;
  },
  'a constructor that throws': () => outcome(() => fresh(env.BROKEN).method(), describe),
};
