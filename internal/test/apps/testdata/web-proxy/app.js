// A Worker in front of an origin.
const routes = {
  copy: (upstream) => new Response(upstream.body, upstream),
  edit: async (upstream) => new Response((await upstream.text()).replace('old shop', 'brand new shop'), upstream),
  append(upstream) {
    const footer = new TransformStream({ flush: (controller) => controller.enqueue(new TextEncoder().encode('footer')) });
    return new Response(upstream.body.pipeThrough(footer), upstream);
  },
  async summary(upstream) {
    const { method, url, body, headers } = await upstream.json();
    return Response.json([method, url, body, headers['content-length'], headers['x-empty']]);
  },
  save(upstream, env, ctx) {
    const { readable, writable } = new FixedLengthStream(3);
    ctx.waitUntil(upstream.clone().body.pipeTo(writable));
    ctx.waitUntil(new Promise((resolve) => setTimeout(resolve, 100)).then(() => fetch(`${env.MOCK}/bucket/saved`, { method: 'PUT', body: readable })));
    return upstream;
  },
};

export default {
  async fetch(request, env, ctx) {
    const { pathname, search, searchParams } = new URL(request.url);
    const upstream = await fetch(new Request(env.MOCK + pathname + search, request));
    return routes[searchParams.get('then')]?.(upstream, env, ctx) ?? upstream;
  },
};
