export default {
  /** @param {Request} request @param {{ EVENTS: KVNamespace }} env */
  async fetch(request, env) {
    if (request.method === 'POST') {
      const { kind, state, incident } = await request.json();
      await env.EVENTS.put(`${kind} ${state} ${incident}`, '');
    }
    return new Response((await env.EVENTS.list()).keys.map((key) => key.name).join('\n'));
  },
};
