// The program of TestJavaScriptGuestServesRequestsAndFetchesFromOrigin. The query is the URL of an origin server.
const bytes = (text) => new TextEncoder().encode(text);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const stream = (source) => new Response(new ReadableStream(source));

/** Waits for the test, and only then reads the request body and reports it. */
const report = (request, origin) => fetch(`${origin}/gate`).then(async () => fetch(`${origin}/report`, { method: 'POST', body: await request.text() }));

const routes = {
  proxy: (request, origin) => fetch(`${origin}/echo`, request),
  text: async (request) => new Response(await request.text()),
  gzip: (_, origin) => fetch(`${origin}/gzip`),
  redirect: (_, origin) => fetch(`${origin}/redirect`, { headers: { authorization: 'secret', cookie: 'secret', x: 'kept' } }),
  internal: (_, origin) => fetch(`${origin}/internal`).catch((error) => new Response(error.message.split(' may ')[1])),
  upload: async (request) => new Response((await request.clone().formData()).get('f')),
  async many(_, origin) {
    const responses = await Promise.all(Array.from({ length: 40 }, () => fetch(`${origin}/gzip`)));
    return new Response((await Promise.all(responses.map((response) => response.text()))).join(''));
  },
  async timer() {
    setTimeout(() => null.x);
    await sleep(1);
    return new Response('survived');
  },
  uncompressed: () => new Response(bytes('plain'), { headers: { 'content-encoding': 'gzip' } }),
  notBrotli: () => new Response(bytes('plain'), { headers: { 'content-encoding': 'br' } }),
  blobStream: (_, origin) => fetch(`${origin}/length`, { method: 'PUT', body: new Blob(['abc']).stream() }),
  percent: (_, origin) => fetch(`${origin}/100%`),
  hasBody: (request) => Response.json(request.body !== null),

  throws: () => null.x,
  rejects: () => Promise.reject({ code: 7 }),
  nothing() {},
  hangs: () => new Promise(() => {}),
  logged: () => (console.error(new RangeError('caught by a framework').stack), new Response('sorry', { status: 500 })),
  chosen: () => new Response('sorry', { status: 500 }),

  broken: () => stream({ start: (controller) => controller.enqueue(bytes('row')), pull: () => sleep(5).then(() => null.x) }),
  cut: (_, origin) => fetch(`${origin}/cut`),
  events: (_, origin) => stream({ pull: (controller) => fetch(`${origin}/gate`).then(() => controller.close()) }),

  laterText: (request, origin, ctx) => (ctx.waitUntil(report(request, origin)), new Response('done')),
  laterEmpty: (request, origin, ctx) => (ctx.waitUntil(report(request, origin)), new Response(null, { status: 204 })),
  laterStream: (request, origin, ctx) => (ctx.waitUntil(report(request, origin)), new Response(ReadableStream.from([bytes('done')]))),
};

export default {
  fetch(request, env, ctx) {
    const { pathname, search } = new URL(request.url);
    return routes[pathname.slice(1)](request, search.slice(1), ctx);
  },
};
