// A queue's handler that reports each run, and waits until the test releases it.
interface Env {
  API: string;
}

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const { pathname } = new URL(request.url);
    if (pathname === '/order') return fetch('http://orders.queue.internal/', { method: 'POST', body: 'tea' });
    if (pathname !== '/ship') return new Response('shop');

    await fetch(`${env.API}/wait`, { method: 'POST' });
    return fetch(`${env.API}/done`, { method: 'POST' });
  },
};
