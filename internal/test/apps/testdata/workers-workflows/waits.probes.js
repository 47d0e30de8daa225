import { delay, outcome, until, workflow } from './harness.js';

/** @type {(ms: number, wait: () => Promise<void>) => Promise<boolean>} */
async function takes(ms, wait) {
  const began = Date.now();
  await wait();
  return Date.now() - began >= ms - 20;
}

export default {
  'sleep': workflow((step) => takes(300, () => step.sleep('a', 300))),
  'sleep with a unit': workflow((step) => takes(1000, () => step.sleep('a', '1 second'))),
  'sleepUntil': workflow(async (step) => [await takes(500, () => step.sleepUntil('a', new Date(Date.now() + 500))), await takes(500, () => step.sleepUntil('a', Date.now() + 500))]),
  'sleepUntil the past': workflow((step) => step.sleepUntil('a', 1000)),
  'a sleep that is too long': workflow((step) => step.sleep('a', '6 years')),
  'a short sleep causes no replay': workflow(async (step, { effect }) => {
    await effect('run');
    await step.sleep('a', 500);
    return effect('run');
  }),
  'a sleep beside a step': workflow((step) => Promise.race([step.sleep('a', 100).then(() => 'slept'), step.do('b', () => delay(3000))])),
  'a sleep within a step': workflow((step) => step.do('a', () => takes(200, () => step.sleep('b', 200)))),
  'a timer outside of steps': workflow(async (step) => {
    void step.sleep('long', '1 hour');
    await delay(300);
    return step.do('a', async () => 'ran');
  }),

  'an event': workflow(async (step, { effect }) => {
    await step.do('ready', () => effect('ready'));
    const { type, payload, timestamp } = await step.waitForEvent('a', { type: 'approved' });
    return [type, payload, timestamp instanceof Date];
  }, async (instance, { effects }) => {
    await until(() => effects('ready'));
    await delay(200);
    return instance.sendEvent({ type: 'approved', payload: { by: 'owner' } });
  }),
  'early events keep their order': workflow(async (step) => {
    await step.sleep('first', 1000);
    const payloads = [];
    for (const type of ['b', 'a', 'a']) payloads.push((await step.waitForEvent('next', { type })).payload);
    return payloads;
  }, async (instance) => {
    await delay(200);
    for (const [payload, type] of ['a', 'a', 'b'].entries()) await instance.sendEvent({ type, payload });
  }),
  'an event times out': workflow((step) => step.waitForEvent('a', { type: 'never', timeout: 200 })),
  'a wait that has timed out takes no event': workflow(async (step, { effect }) => {
    const first = await outcome(() => step.waitForEvent('a', { type: 'go', timeout: 100 }));
    await step.do('ready', () => effect('ready'));
    return [first, (await step.waitForEvent('b', { type: 'go' })).payload];
  }, async (instance, { effects }) => {
    await until(() => effects('ready'));
    await instance.sendEvent({ type: 'go', payload: 'late' });
  }),
  'a wait that has lost a race still takes an event': workflow(async (step, { effect }) => {
    const lost = step.waitForEvent('a', { type: 'go' });
    await Promise.race([lost, step.sleep('b', 100)]);
    await step.do('ready', () => effect('ready'));
    return [(await step.waitForEvent('c', { type: 'go' })).payload, (await lost).payload];
  }, async (instance, { effects }) => {
    await until(() => effects('ready'));
    for (const payload of [1, 2]) await delay(300).then(() => instance.sendEvent({ type: 'go', payload }));
  }),
  'an event races a sleep': workflow(
    (step) => Promise.race([step.sleep('a', '1 hour'), step.waitForEvent('b', { type: 'go' }).then((/** @type {any} */ event) => event.payload)]),
    async (instance) => (await delay(300), instance.sendEvent({ type: 'go', payload: 'event' })),
  ),
};
