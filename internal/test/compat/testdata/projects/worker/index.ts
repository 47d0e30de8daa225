let count = 0;

export default {
  async fetch(request: Request, env: any): Promise<Response> {
    const body = await request.text();
    switch (new URL(request.url).pathname) {
      case '/outbound':
        return new Response(await (await fetch(env.UPSTREAM, { method: request.method, body: body || undefined })).text());
      case '/state':
        await env.NOTES.put('note', body);
        return Response.json([await env.NOTES.get('note'), await env.NOTES.get('missing')]);
      case '/call':
        return fetch('http://mailer.internal/');
      case '/queue':
        return new Response(null, { status: (await fetch('http://mail.mailer.queue.internal/', { method: 'POST', body })).status });
      case '/error':
        throw new Error('expected');
    }
    const digest = new Uint8Array(await crypto.subtle.digest('SHA-256', new TextEncoder().encode(body)));
    const lines = [request.method, request.url, body, digest.join(), `count ${++count}`, ...[...request.headers].map((pair) => pair.join(': '))];
    return new Response(lines.join('\n'), { headers: [['set-cookie', 'a=1'], ['set-cookie', 'b=2']] });
  },
};
