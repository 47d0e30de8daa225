// An SMTP server that reports the last message over HTTP, and an API in OpenAI's format. They share a port.
import { readFileSync } from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import { json, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { SMTPServer } from 'smtp-server';

const { CERTIFICATES, HOST, PORT } = process.env;
let lastMessage = '';

const smtp = new SMTPServer({
  cert: readFileSync(`${CERTIFICATES}/public.pem`),
  key: readFileSync(`${CERTIFICATES}/public.key`),
  disableReverseLookup: true,
  onAuth: ({ username }, _session, done) => done(null, { user: username }),
  onRcptTo: ({ address }, _session, done) => done(address.startsWith('unknown') ? new Error('no such user') : null),
  async onData(stream, { secure, envelope }, done) {
    lastMessage = `secure=${secure} from=${envelope.mailFrom.address} to=${envelope.rcptTo.map((r) => r.address)}\n${await text(stream)}`;
    done();
  },
}).on('error', console.error);

const api = http.createServer(async (request, response) => {
  if (request.url === '/last') return response.end(lastMessage);
  if (request.headers.authorization !== 'Bearer key') return response.writeHead(401).end();

  const { model, messages, input, tools, stream } = await json(request);
  if (request.url === '/v1/embeddings') return response.end(JSON.stringify({ data: input.map((t, index) => ({ index, embedding: [t.length] })) }));
  if (!messages.length) return response.writeHead(400).end('no messages');

  const message = { content: `${model}: ${messages[0].content}`, tool_calls: tools?.map((t) => ({ function: { name: t.function.name, arguments: '{"a":1}' } })) };
  if (!stream) return response.end(JSON.stringify({ choices: [{ message }] }));

  for (const byte of Buffer.from(`data: ${JSON.stringify({ choices: [{ delta: message }] })}\n\ndata: [DONE]\n\n`)) {
    response.write(Buffer.of(byte));
    await sleep(1);
  }
  response.end();
});

// An SMTP client sends nothing until it is greeted, so the app announces each connection with a request.
let expectsSMTP = false;
api.prependListener('request', (request) => (expectsSMTP = 'x-smtp-next' in request.headers));
net.createServer((socket) => {
  (expectsSMTP ? smtp.server : api).emit('connection', socket);
  expectsSMTP = false;
}).listen(PORT, HOST);
