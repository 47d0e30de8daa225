// Runs unchanged on Perigee and in `wrangler dev`. Each step reports to the benchmark's observer.
import { WorkflowEntrypoint, type WorkflowEvent, type WorkflowStep } from 'cloudflare:workers';

interface Params {
  observer: string;
  /** The number of steps at the start. */
  steps?: number;
  /** How long the observer delays each response, in milliseconds. */
  pause?: number;
  /** What follows: a step for each event until one has the payload 0, or a long sleep. */
  after?: 'events' | 'sleep';
}

export class Flow extends WorkflowEntrypoint {
  async run({ instanceId, payload }: WorkflowEvent<Params>, step: WorkflowStep): Promise<number[]> {
    const { observer, steps = 0, pause = 0, after } = payload;
    const report = (i: number) => step.do(`step ${i}`, async () => (await fetch(`${observer}/${instanceId}/${i}/${pause}`)).text());
    for (let i = 0; i < steps; i++) await report(i);
    if (after === 'sleep') await step.sleep('sleep', '30 days');

    const received: number[] = [];
    while (after === 'events' && received.at(-1) !== 0) {
      const event = await step.waitForEvent<number>(`event ${received.length}`, { type: 'number' });
      await report(steps + received.length);
      received.push(event.payload);
    }
    return received;
  }
}

export default {
  async fetch(request: Request, env: { FLOW: Workflow<Params> }): Promise<Response> {
    const { ids, params, event } = (await request.json()) as { ids: string[]; params?: Params; event?: number };
    if (params) return Response.json({ created: (await env.FLOW.createBatch(ids.map((id) => ({ id, params })))).length });

    const instance = await env.FLOW.get(ids[0]);
    if (event === undefined) return Response.json(await instance.status());
    await instance.sendEvent({ type: 'number', payload: event });
    return Response.json({});
  },
};
