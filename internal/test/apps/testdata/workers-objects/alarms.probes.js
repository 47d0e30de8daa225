import { DurableObject, env } from 'cloudflare:workers';
import { errorName, fresh, sleep, until } from './helpers.js';

export class Clock extends DurableObject {
  async schedule() {
    const { storage } = this.ctx;
    const time = Date.now() + 1e6;
    const seen = [await storage.getAlarm(), await storage.setAlarm(time), (await storage.getAlarm()) - time, await storage.setAlarm(new Date(time + 1)), (await storage.getAlarm()) - time];
    await storage.deleteAlarm();
    return [...seen, await storage.getAlarm(), await errorName(() => storage.setAlarm(0)), await errorName(() => storage.setAlarm(new Date(NaN)))];
  }

  async start(plan, delay) {
    await this.ctx.storage.put({ plan, runs: [] });
    await this.ctx.storage.setAlarm(Date.now() + delay);
  }

  cancel() { return this.ctx.storage.deleteAlarm(); }
  async state() { return { runs: await this.ctx.storage.get('runs'), pending: (await this.ctx.storage.getAlarm()) !== null }; }

  async alarm(info) {
    const { storage } = this.ctx;
    const runs = [...(await storage.get('runs')), [info.retryCount, info.isRetry, await storage.getAlarm()]];
    await storage.put('runs', runs);
    const step = (await storage.get('plan'))[runs.length - 1];
    if (step === 'repeat') await storage.setAlarm(Date.now() + 10);
    if (step === 'fail') throw new Error('the alarm fails on purpose');
  }
}

async function runs(plan, delay) {
  const clock = fresh(env.CLOCK);
  await clock.start(plan, delay);
  return until(async () => {
    const state = await clock.state();
    return state.runs.length > plan.length && !state.pending && state.runs;
  });
}

export default {
  'set, get and delete': () => fresh(env.CLOCK).schedule(),
  'a time in the past': () => runs([], -1000),
  'a handler sets the next alarm': () => runs(['repeat', 'repeat'], 20),
  'a failed handler is retried': () => runs(['fail'], 0),
  async 'a deleted alarm does not run'() {
    const clock = fresh(env.CLOCK);
    await Promise.all([clock.start([], 1000), clock.cancel()]);
    await sleep(1100);
    return clock.state();
  },
};
