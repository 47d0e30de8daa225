import { delay, ends, outcome, reaches, until, workflow } from './harness.js';

/** Runs a probe with an unused ID, and hides that in the result. @param {(binding: any, id: string) => Promise<unknown>} probe */
const withId = (probe) => async (/** @type {{ env: any }} */ { env }) => {
  const id = crypto.randomUUID();
  return JSON.stringify(await probe(env.PROBE, id)).replaceAll(id, 'ID');
};
const ids = (/** @type {{ id: string }[]} */ instances) => instances.map(({ id }) => id);

/** @type {import('./harness.js').Body} */
const threeSteps = async (step, { effect }) => [await step.do('a', () => effect('a')), await step.do('b', () => effect('b')), await step.do('c', () => effect('c'))];

export default {
  'create and get': withId(async (flow, id) => [(await flow.create({ id, params: { n: 1 } })).id, await ends(await flow.get(id))]),
  'create without options': withId(async (flow) => ends(await flow.create())),
  'an ID is used once': withId(async (flow, id) => (await ends(await flow.create({ id })), outcome(() => flow.create({ id })))),
  'invalid IDs': withId((flow) => Promise.all(['', 'a b', '-a', '.index', 'x'.repeat(101), 'batch'].map((id) => outcome(() => flow.create({ id }))))),
  'an invalid retention': withId((flow) => outcome(() => flow.create({ retention: { successRetention: 'long' } }))),
  'an unknown instance': withId((flow, id) => outcome(() => flow.get(id))),
  'createBatch with an array': withId(async (flow, id) => {
    await ends(await flow.create({ id }));
    return ids(await flow.createBatch([{ id }, { id: `${id}-2` }, { id: `${id}-2` }, { id: `${id}-3` }]));
  }),
  'createBatch with instances': withId(async (flow, id) => {
    await ends(await flow.create({ id }));
    const { created, errors } = await flow.createBatch({ instances: [{ id }, { id: `${id}-2` }, { id: `${id}-2` }] });
    return [ids(created), errors];
  }),
  'createBatch with a count': withId(async (flow) => Promise.all((await flow.createBatch({ count: 2, params: { n: 2 } })).created.map(ends))),
  'invalid batches': withId((flow) => Promise.all([[], { count: 0 }, { count: 101 }, {}, [{ id: 'a b' }]].map((batch) => outcome(() => flow.createBatch(batch))))),
  'delete frees the ID': withId(async (flow, id) => {
    const instance = await flow.create({ id, params: { n: 1 } });
    await ends(instance);
    await instance.delete();
    return [await outcome(() => flow.get(id)), await ends(await flow.create({ id, params: { n: 2 } }))];
  }),
  'deleteBatch': withId(async (flow, id) => (await ends(await flow.create({ id })), flow.deleteBatch([id, `${id}-2`, id]))),

  'pause lets a step finish': workflow(async (step, { effect }) => {
    await step.do('a', async () => (await effect('a'), delay(1500)));
    return [await step.do('b', () => effect('b')), await effect('a')];
  }, async (instance, { effects }) => {
    await until(() => effects('a'));
    await instance.pause();
    const seen = [(await instance.status()).status, await reaches(instance, 'paused'), await delay(300), await effects('b')];
    await instance.resume();
    return seen;
  }),
  'a paused instance keeps events': workflow(async (step, { effect }) => {
    await step.do('ready', () => effect('ready'));
    return (await step.waitForEvent('a', { type: 'go' })).payload;
  }, async (instance, { effects }) => {
    await until(() => effects('ready'));
    await delay(200);
    await instance.pause();
    await reaches(instance, 'paused');
    await instance.sendEvent({ type: 'go', payload: 'kept' });
    await instance.resume();
  }),
  'a replay repeats results and errors': workflow(async (step, { effect }) => {
    const result = await step.do('a', async () => new Map([['count', await effect('a')]]));
    const failure = await outcome(() => step.do('b', { retries: { limit: 0, delay: 0 } }, async () => Promise.reject(new TypeError(`try ${await effect('b')}`))));
    await step.sleep('c', 2000);
    return [[...result], failure];
  }, async (instance, { effects }) => {
    await until(() => effects('b'));
    await delay(300);
    await instance.pause();
    await reaches(instance, 'paused');
    await instance.resume();
  }),
  'pause and resume ignore a finished instance': workflow(() => 1, async (instance) => [await ends(instance), await instance.pause(), await instance.resume()]),
  'terminate a waiting instance': workflow((step) => step.sleep('a', '1 hour'), async (instance) => (await delay(300), instance.terminate())),
  'terminate stops the steps': workflow(async (step, { effect }) => {
    await step.do('a', async () => (await effect('a'), delay(1500)));
    await step.do('b', () => effect('b'));
  }, async (instance, { effects }) => {
    await until(() => effects('a'));
    await instance.terminate();
    await delay(2000);
    return effects('b');
  }),
  'terminate a finished instance': workflow(() => 1, async (instance) => (await ends(instance), outcome(() => instance.terminate()))),
  'restart': workflow(threeSteps, async (instance, { effects }) => [await ends(instance), await instance.restart(), await until(async () => (await effects('c')) === 2)]),
  'restart from a step': workflow(threeSteps, async (instance, { effects }) => {
    await ends(instance);
    await instance.restart({ from: { name: 'b' } });
    await until(async () => (await effects('c')) === 2);
  }),
  'restart from an unknown step': workflow(threeSteps, async (instance) => (await ends(instance), outcome(() => instance.restart({ from: { name: 'b', count: 2 } })))),
  'restart during a step': workflow((step, { effect }) => step.do('a', async () => {
    const count = await effect('a');
    if (count === 1) await delay(15_000);
    return count;
  }), async (instance, { effects }) => (await until(() => effects('a')), instance.restart())),
};

export const unsupported = {
  'subscribe': [async (/** @type {any} */ { env }) => (await env.PROBE.create()).subscribe(), /does not support subscribe/],
  'terminate with rollback': [async (/** @type {any} */ { env }) => (await env.PROBE.create()).terminate({ rollback: true }), /does not support terminate\(\{ rollback/],
};
