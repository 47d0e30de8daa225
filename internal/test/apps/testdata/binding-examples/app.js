import { EmailMessage } from 'cloudflare:email';

export default {
  /** @param {Request} request @param {Record<string, any>} env */
  async fetch(request, env) {
    if (request.method !== 'POST') return fetch(`http://${env.SERVICE}/last`);

    const { model, raw, ...fields } = await request.json();
    try {
      if (model) {
        const result = await env.AI.run(model, fields);
        return result instanceof ReadableStream ? new Response(result) : Response.json(result);
      }
      await fetch(`http://${env.SERVICE}/last`, { headers: { 'x-smtp-next': '1' } });
      return Response.json(await env.EMAIL.send(raw ? new EmailMessage(fields.from, fields.to, raw) : fields));
    } catch (error) {
      return new Response(error.message, { status: 400 });
    }
  },
};
