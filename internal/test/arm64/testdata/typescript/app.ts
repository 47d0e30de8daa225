let state = 1;

export default {
  async fetch(request, env) {
    switch (`${request.method} ${new URL(request.url).pathname}`) {
      case 'POST /order': {
        const item: string = await request.text();
        await env.ORDERS.put('item', item);
        await env.DB.prepare('CREATE TABLE orders AS SELECT ? AS item').bind(item).run();
        return new Response('stored');
      }
      case 'GET /order': {
        const item = await env.DB.prepare('SELECT item FROM orders').first('item');
        return new Response(`bucket: ${await env.ORDERS.get('item')}, database: ${item}`);
      }
      case 'GET /loop':
        for (;;);
    }

    for (let i = 0; i < 10_000; i++) state = (state * 16807) % 2147483647;
    return new Response(String(state));
  },
} satisfies Perigee.Handler;
