export default {
  /** @param {Request} request @param {{ NOTES: KVNamespace }} env */
  async fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    switch (pathname) {
      case '/send':
        return fetch('http://jobs.queue.internal/', { method: 'POST', body: searchParams.get('key') });
      case '/job':
        await env.NOTES.put(await request.text(), 'done');
        break;
      case '/done':
        return new Response((await env.NOTES.list()).keys.map((key) => key.name).join(''));
    }
    return new Response('club');
  },
};
