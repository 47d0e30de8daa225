// Runs the clients in a container, and answers through a signed URL.
import { createServer, type ServerResponse } from 'node:http';

async function check(response: ServerResponse): Promise<void> {
  await import('./libsql.ts');
  await import('./aws.ts');
  await fetch('http://files.blob.internal/result', { method: 'PUT', body: 'the clients work' });
  const { path } = await (await fetch('http://files.blob.internal/result?sign', { method: 'POST' })).json();
  response.writeHead(302, { location: path }).end();
}

createServer((_, response) => check(response).catch((error) => response.end(error.stack))).listen(process.env.PORT);
