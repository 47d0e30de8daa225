// An order is charged, waits for its courier, and is refunded if none comes. The bucket stands in for a payment provider.
//
//   curl localhost:8080/orders/1001 -d '{"item": "tea", "cents": 450}'
//   curl localhost:8080/orders/1001/pickup -d '{"courier": "Anna"}'
//   curl localhost:8080/orders/1001
import { WorkflowEntrypoint, type WorkflowEvent, type WorkflowStep } from 'cloudflare:workers';
import { NonRetryableError } from 'cloudflare:workflows';

interface Purchase {
  item: string;
  cents: number;
}

export class Order extends WorkflowEntrypoint {
  async run({ instanceId, payload }: WorkflowEvent<Purchase>, step: WorkflowStep): Promise<string> {
    await step.do('check', async () => {
      if (!(payload.cents > 0)) throw new NonRetryableError('the price must be positive');
    });

    // The key comes from the instance's ID, so a repeated attempt does not charge twice.
    await step.do('charge', { retries: { limit: 3, delay: '1 second' } }, async ({ attempt }) => {
      if (attempt === 1) throw new Error('the payment provider is busy'); // to show a retry
      await this.env.PAYMENTS.put(`charge/${instanceId}`, String(payload.cents));
    });

    await step.sleep('pack', '3 seconds');

    try {
      const pickup = await step.waitForEvent<{ courier: string }>('wait for a courier', { type: 'pickup', timeout: '2 days' });
      return `${payload.item} is on its way with ${pickup.payload.courier}`;
    } catch {
      await step.do('refund', () => this.env.PAYMENTS.put(`refund/${instanceId}`, String(payload.cents)));
      return `${payload.item} was refunded`;
    }
  }
}

export default {
  async fetch(request, env) {
    const [, section, id, action] = new URL(request.url).pathname.split('/');
    if (section !== 'orders' || !id) return new Response('POST /orders/ID starts an order\n', { status: 404 });

    if (request.method === 'POST' && !action) {
      // Unlike create, createBatch skips an ID that exists, so a client can repeat this request.
      await env.ORDERS.createBatch([{ id, params: (await request.json()) as Purchase }]);
    }
    const order = await env.ORDERS.get(id);
    if (request.method === 'POST' && action === 'pickup') await order.sendEvent({ type: 'pickup', payload: await request.json() });
    return Response.json(await order.status());
  },
} satisfies Perigee.Handler;
