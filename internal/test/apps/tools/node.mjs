// Runs the app in the current folder on Node.js. The app either listens on $PORT itself, or exports a handler in the
// style of Workers, Vercel or AWS Lambda (payload format 2.0), which this file serves.
import { createServer } from 'node:http';
import { resolve } from 'node:path';
import { pipeline } from 'node:stream/promises';

const ctx = { waitUntil() {} }; // the process outlives every request
globalThis[Symbol.for('@vercel/request-context')] = { get: () => ctx };

const app = await import(resolve(process.argv[2]));

async function invokeLambda(request) {
  const url = new URL(request.url);
  const event = {
    version: '2.0',
    rawPath: url.pathname,
    rawQueryString: url.search.slice(1),
    queryStringParameters: url.search ? Object.fromEntries(url.searchParams) : undefined,
    headers: Object.fromEntries(request.headers),
    cookies: request.headers.get('cookie')?.split('; '),
    body: (await request.text()) || undefined,
    isBase64Encoded: false,
    requestContext: { domainName: url.hostname, http: { method: request.method, path: url.pathname, sourceIp: '127.0.0.1' } },
  };
  const result = await app.handler(event, { awsRequestId: crypto.randomUUID(), getRemainingTimeInMillis: () => 30_000 });
  return new Response(result.body ? Buffer.from(result.body, result.isBase64Encoded ? 'base64' : 'utf8') : null, {
    status: result.statusCode,
    headers: [...Object.entries(result.headers ?? {}), ...(result.cookies ?? []).map((cookie) => ['set-cookie', cookie])],
  });
}

function findHandler() {
  if (app.default?.fetch) return (request) => app.default.fetch(request, process.env, ctx);
  if (app.GET || app.POST) return (request) => app[request.method]?.(request) ?? new Response(null, { status: 405 });
  return app.handler && invokeLambda;
}

const handler = findHandler();
if (handler) {
  createServer(async (req, res) => {
    const body = Buffer.concat(await req.toArray());
    const init = { method: req.method, headers: req.headers, body: body.length ? body : null };
    const response = await handler(new Request(`http://${req.headers.host}${req.url}`, init));
    res.writeHead(response.status, [...response.headers].flat());
    await pipeline(response.body ?? [], res).catch(console.error);
  }).listen(process.env.PORT, process.env.HOST);
}
