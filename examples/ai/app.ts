// Answers the question in the body of a POST request.
export default {
  async fetch(request, env) {
    if (request.method !== 'POST') return new Response('Post a question.\n');
    return Response.json(await env.AI.run('@cf/meta/llama-3.1-8b-instruct', { prompt: await request.text() }));
  },
} satisfies Perigee.Handler;
