import { DurableObject } from 'cloudflare:workers';

async function text(url: string, init?: RequestInit): Promise<string> {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

export class Cart extends DurableObject {
  async add(item: string): Promise<void> {
    await this.ctx.storage.put('private-key', item);
    await text('http://stock.internal/from-object');
    // A call costs only what its caller waits for it, and a caller on a busy machine may not run before a quick call has ended.
    await new Promise((resolve) => setTimeout(resolve, 300));
    console.log('in the object');
  }
}

export default {
  async fetch(request: Request, env: Record<string, any>): Promise<Response> {
    if (new URL(request.url).pathname !== '/order') return new Response('ok');

    console.log('in the handler');
    await env.STOCK.count('private-argument');
    await env.CARTS.getByName('private-name').add('private-value');
    await text('http://desk.internal/single');
    await text('http://jobs.queue.internal/', { method: 'POST', body: 'private-message' });
    await text('http://bulk.queue.internal/', { method: 'POST', body: 'private-message' });
    await env.ORDERS.atomic().put('private-key', 'private-value').send(env.SHIP, 'private-message').commit();

    return Response.json({
      unasked: await text('ORIGIN/private-path'),
      own: await text('ORIGIN/', { headers: { traceparent: 'own' } }),
      asked: await text('http://stock.internal/call'),
    });
  },
};
