// Calls a Worker's email() handler for the messages that a mail server posts (docs/write/mail.md). Nothing is queued
// here: the server keeps a message until the response says that the handler has accepted or rejected it.
import { env } from '../runtime/env.ts';
import { config } from './config.ts';
import { incomingEmail } from './email-message.ts';
import type { Sender } from './email-sender.ts';
import { adapters, eventHandler, type EventHandler } from './entry.ts';
import { supplied } from './supplied.ts';
import { runToCompletion } from './triggers.ts';

const webhookPath = '/.well-known/perigee/email';

/** The limit of Cloudflare's Email Routing, for which handlers are written. */
const maxMessageBytes = 25 << 20;

adapters.email = (next, program) => {
  const handler = eventHandler(program, 'email');
  if (!handler) throw new TypeError('wrangler.email_secret needs an email() handler in the default export');
  return (request, env, ctx) => (isDelivery(request) ? receive(handler, request) : next(request, env, ctx));
};

/** The path may have the prefix of any route. Other requests are spared the parsing of their URL. */
function isDelivery(request: Request): boolean {
  return request.method === 'POST' && request.url.includes(webhookPath) && new URL(request.url).pathname.endsWith(webhookPath);
}

async function receive(handler: EventHandler, request: Request): Promise<Response> {
  if (!isAuthorized(request)) {
    console.warn(`refused a message for email(): its token is not the value of the secret ${config.emailSecret}`);
    return answer(401, 'missing or wrong token: send it as a bearer token or as the password', { 'www-authenticate': 'Basic realm="email"' });
  }

  // A plus sign is common in an address, and a space is not.
  const query = new URLSearchParams(new URL(request.url).search.replaceAll('+', '%2B'));
  const from = envelopeAddress(query, 'from');
  const to = envelopeAddress(query, 'to');
  if (from === undefined || !to) return answer(400, 'invalid envelope: add ?from=SENDER&to=RECIPIENT, with one request for each recipient');
  if (/^(multipart\/form-data|application\/json)/i.test(request.headers.get('content-type') ?? '')) {
    return answer(415, 'the body must be the message itself: send it as message/rfc822');
  }

  const raw = await readMessage(request);
  if (!raw) return answer(413, 'rejected: the message exceeds 25 MiB');
  if (!raw.length) return answer(400, 'the body is empty: send the message with its headers');

  // An exception becomes status 500, as in any request.
  const { message, outcome } = incomingEmail(from, to, raw, supplied.get('wrangler.email_sender') as Sender | undefined);
  await runToCompletion(handler, message);
  const rejection = await outcome();
  return rejection === undefined ? answer(200, 'accepted') : answer(422, `rejected: ${rejection}`);
}

function answer(status: number, text: string, headers: Record<string, string> = {}): Response {
  return new Response(`${text}\n`, { status, headers });
}

/** The secret has one token on each line, so that it can be rotated. */
function isAuthorized(request: Request): boolean {
  // The first header leaves Authorization free for the password of the whole function.
  const given = request.headers.get('x-email-token') ?? presentedToken(request.headers.get('authorization') ?? '');
  const tokens = String(env[config.emailSecret!] ?? '').split('\n');
  return given !== '' && tokens.some((token) => equalInConstantTime(given, token.trim()));
}

function presentedToken(authorization: string): string {
  const [, scheme = '', credentials = ''] = /^(bearer|basic) +(.+)$/i.exec(authorization) ?? [];
  if (scheme.toLowerCase() !== 'basic') return credentials;
  try {
    return atob(credentials).replace(/^[^:]*:?/, '');
  } catch {
    return '';
  }
}

/** Compares without a branch on the characters, because a receipt shows the client the exact fuel of its request. */
function equalInConstantTime(given: string, token: string): boolean {
  let difference = given.length ^ token.length;
  for (let i = 0; i < token.length; i++) difference |= given.charCodeAt(i % given.length) ^ token.charCodeAt(i);
  return difference === 0;
}

/** Returns undefined if the parameter is missing, repeated or has a control character. The sender of a bounce is ''. */
function envelopeAddress(query: URLSearchParams, name: string): string | undefined {
  const values = query.getAll(name);
  return values.length === 1 && !/[\0-\x1f]/.test(values[0]) ? values[0] : undefined;
}

/** Returns undefined if the message is too large. */
async function readMessage(request: Request): Promise<Uint8Array<ArrayBuffer> | undefined> {
  if (Number(request.headers.get('content-length')) > maxMessageBytes) return undefined;
  const raw = new Uint8Array(await request.arrayBuffer());
  return raw.length > maxMessageBytes ? undefined : raw;
}
