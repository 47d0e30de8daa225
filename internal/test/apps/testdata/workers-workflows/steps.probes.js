import { NonRetryableError } from 'cloudflare:workflows';
import { delay, failing, outcome, workflow } from './harness.js';

const once = { retries: { limit: 0, delay: 0 } };
const fail = (/** @type {unknown} */ error) => async () => {
  throw error;
};

/** Returns the time before each retry, in units of a delay. @type {(step: any, backoff: string) => Promise<number[]>} */
async function gaps(step, backoff) {
  const unit = 800;
  const times = [];
  await step.do('flaky', { retries: { limit: 3, delay: unit, backoff } }, async () => {
    if (times.push(Date.now()) < 4) throw new Error('not yet');
  });
  return times.slice(1).map((time, i) => Math.floor((time - times[i] + 20) / unit));
}

export default {
  'results in sequence': workflow(async (step) => [await step.do('a', async () => 1), await step.do('b', async () => ({ list: [1, 'two', null] }))]),
  'no steps and no output': workflow(async () => {}),
  'falsy results': workflow(async (step) => Promise.all([undefined, null, 0, '', false].map(async (value) => `${await step.do('falsy', async () => value)}`))),
  'a synchronous callback': workflow((step) => step.do('a', () => 7)),
  'the event': workflow((_, { event }) => [Object.keys(event).sort(), event.timestamp instanceof Date, event.workflowName, event.instanceId.length]),
  'ctx and env': workflow((_, { ctx, env }) => [typeof ctx.waitUntil, typeof env.PROBE.create]),
  'a name is counted': workflow(async (step) => [await step.do('a', async (c) => c.step), await step.do('b', async (c) => c.step), await step.do('a', async (c) => c.step)]),
  'the configuration': workflow((step) => step.do('a', { retries: { limit: 2, delay: '1 second' }, timeout: 5000 }, async ({ config, attempt }) => [config, attempt])),
  'structured results': workflow(async (step) => {
    const r = await step.do('a', async () => ({ date: new Date(5), map: new Map([[1, 2]]), set: new Set('a'), bytes: Uint8Array.of(1, 2), error: new TypeError('x') }));
    return [r.date.getTime(), [...r.map], [...r.set], [...r.bytes], r.error instanceof TypeError];
  }),
  'a result is a copy': workflow(async (step) => {
    const original = { n: 1 };
    return (await step.do('a', async () => original)) === original;
  }),
  'a result of 900 KB': workflow(async (step) => (await step.do('a', async () => 'x'.repeat(900_000))).length),
  'a result of 625 KB with dates': workflow(async (step) => {
    const rows = await step.do('a', once, async () => Array.from({ length: 12_000 }, (_, id) => ({ id, at: new Date(id), a: undefined, b: undefined, n: 'x' })));
    return rows.length;
  }),
  'a result that cannot be stored': workflow((step) => outcome(() => step.do('a', async () => ({ f() {} })))),
  'parallel steps': workflow((step) => Promise.all([300, 10, 100].map((ms) => step.do('wait', async () => (await delay(ms), ms))))),
  'a race': workflow((step) => Promise.race([step.do('slow', async () => (await delay(2000), 'slow')), step.do('fast', async () => 'fast')])),
  'nested steps': workflow((step) => step.do('outer', async () => 1 + (await step.do('inner', async () => 1)))),
  'many steps': workflow(async (step) => {
    let sum = 0;
    for (let i = 0; i < 100; i++) sum += await step.do(`add ${i}`, async () => i);
    return sum;
  }),
  'the limit of steps': workflow(async (step) => {
    for (let i = 0; i < 5; i++) await step.do('a', async () => i);
  }, undefined, 'SHORT'),
  'sensitive results reach run': workflow((step) => step.do('a', { sensitive: 'output' }, async () => 'secret')),
  'an instance starts another': workflow((step, { env, event }) => step.do('a', async () => (await env.PROBE.create({ id: `child-${event.instanceId}` })).id.length)),

  'retries': workflow((step) => step.do('a', { retries: { limit: 3, delay: 10 } }, async ({ attempt }) => (attempt < 3 ? fail(new Error('no'))() : attempt))),
  'retries run out': workflow((step, { effect }) => step.do('a', { retries: { limit: 2, delay: 10 } }, async () => fail(new Error(`try ${await effect('a')}`))())),
  'a failure is caught': workflow(async (step) => [await outcome(() => step.do('a', once, fail(new TypeError('bad')))), await step.do('b', async () => 'on')]),
  'an error with its own name': workflow((step) => outcome(() => step.do('a', once, fail(Object.assign(new Error('declined'), { name: 'CardError' }))))),
  'constant backoff': workflow((step) => gaps(step, 'constant')),
  'linear backoff': workflow((step) => gaps(step, 'linear')),
  'exponential backoff': workflow((step) => gaps(step, 'exponential')),
  'a computed delay': workflow(async (step) => {
    const seen = [];
    const compute = (/** @type {any} */ { ctx, error }) => (seen.push([ctx.attempt, ctx.config, error.message]), 10);
    await step.do('a', { retries: { limit: 2, delay: compute } }, async ({ attempt }) => (attempt < 3 ? fail(new Error(`no ${attempt}`))() : 0));
    return seen;
  }),
  'a computed delay throws': workflow((step) => step.do('a', { retries: { limit: 2, delay: fail(new Error('oops')) } }, fail(new Error('no')))),
  'a computed delay is invalid': workflow((step) => step.do('a', { retries: { limit: 2, delay: () => 'soon' } }, fail(new Error('no')))),
  'a timeout': workflow((step) => step.do('a', { ...once, timeout: 100 }, () => delay(3000))),
  'a timeout is retried': workflow((step) => step.do('a', { retries: { limit: 1, delay: 10 }, timeout: '1 second' }, async ({ attempt }) => (attempt === 1 && (await delay(3000)), attempt))),
  'NonRetryableError': workflow((step) => step.do('a', fail(new NonRetryableError('stop')))),
  'NonRetryableError is caught': workflow(async (step, { effect }) => {
    const { error } = await outcome(() => step.do('a', async () => fail(new NonRetryableError(`try ${await effect('a')}`))()));
    return error.endsWith('try 1');
  }),
  'run throws': workflow(fail(new RangeError('outside'))),
  'run throws a string': workflow(fail('plain')),
  'a name that is too long': workflow((step) => step.do('n'.repeat(257), async () => 1)),
  'no callback': workflow((step) => step.do('a', once)),
  'invalid configurations': workflow(async (step) => {
    const configs = [{ timeout: 0 }, { timeout: 'soon' }, { retries: { limit: 1 } }, { retries: { limit: -1, delay: 1 } }, { retry: 1 }];
    return Promise.all(configs.map(async (config) => (await outcome(() => step.do('a', config, async () => 1))).error.split(' is ')[0]));
  }),
};

export const unsupported = {
  'a result above the hosted limit': [failing((step) => step.do('a', once, async () => 'x'.repeat(1_100_000))), /output is too large/],
  'a rollback handler': [failing((step) => step.do('a', async () => 1, { async rollback() {} })), /does not support the rollback handler/],
  'a stream as a result': [failing((step) => step.do('a', async () => new Response('x').body)), /does not support a stream/],
};
