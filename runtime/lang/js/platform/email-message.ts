// The argument of a Worker's email() handler.
import { EmailMessage } from '../cloudflare/email.ts';
import type { Sender } from './email-sender.ts';

/** Fields beyond this are only in message.raw. Postfix allows 100 KiB for one field. */
const maxHeaderBytes = 256 << 10;

interface IncomingEmail {
  message: Perigee.ForwardableEmailMessage;
  /** Waits for the mail that the handler has sent without awaiting it, and returns the reason of setReject, if any. */
  outcome(): Promise<string | undefined>;
}

export function incomingEmail(from: string, to: string, raw: Uint8Array<ArrayBuffer>, sender: Sender | undefined): IncomingEmail {
  const headers = parseHeaders(raw);
  const sendings: Promise<unknown>[] = [];
  const unobserved = new Set<Promise<unknown>>();
  let rejection: string | undefined;
  let misconfiguration: Error | undefined;
  let hasReplied = false;

  async function submit(compose: () => Perigee.EmailMessage): Promise<unknown> {
    const outgoing = compose();
    if (sender) return sender.send(outgoing);
    misconfiguration = new TypeError('forward() and reply() need a module that sends mail: set wrangler.email_sender in perigee.toml (docs/write/mail.md)');
    throw misconfiguration;
  }

  /** A handler that awaits the result decides what a failure means. In any other, it must fail the delivery. */
  function send(compose: () => Perigee.EmailMessage): Promise<unknown> {
    const result = submit(compose);
    sendings.push(result.catch(() => {}));
    unobserved.add(result);
    return new Proxy(result, {
      get(_, key) {
        unobserved.delete(result);
        const member: unknown = Reflect.get(result, key);
        return typeof member === 'function' ? member.bind(result) : member;
      },
    });
  }

  const message: Perigee.ForwardableEmailMessage = {
    from,
    to,
    headers,
    raw: new Response(raw).body!, // has a known length, which a blob store needs
    rawSize: raw.length,

    setReject(reason) {
      rejection = String(reason).replace(/\s+/g, ' ');
    },

    forward: (recipient, extraHeaders) => send(() => {
      // As on Workers, only X- headers can be added.
      const added = [...new Headers(extraHeaders)].filter(([name]) => name.startsWith('x-')).map(([name, value]) => `${name}: ${value}\r\n`);
      // The original sender would fail the next server's SPF check. A bounce keeps its empty sender, so that it cannot loop.
      return new EmailMessage(from === '' ? '' : to, recipient, new Blob([...added, raw]).stream());
    }),

    reply: (reply) => send(() => {
      if (from === '' || isAutomatic(headers)) throw new Error('Original email is not replyable: it is a bounce or was sent automatically');
      if (reply.to?.toLowerCase() !== from.toLowerCase()) throw new Error(`a reply must go to the sender, ${from}`);
      if (hasReplied) throw new Error('a message can have only one reply');
      hasReplied = true;
      return reply;
    }),
  };

  async function outcome(): Promise<string | undefined> {
    // Many handlers catch the errors of forward(). The message must wait for the missing setting instead of being lost.
    if (misconfiguration) throw misconfiguration;
    await Promise.all([...sendings, ...unobserved]);
    return rejection;
  }

  return { message, outcome };
}

/** Two programs that answered such messages would write to each other forever (RFC 3834). */
function isAutomatic(headers: Headers): boolean {
  const differs = (name: string, harmless: string): boolean => (headers.get(name) ?? harmless).toLowerCase() !== harmless;
  return differs('auto-submitted', 'no') || differs('x-auto-response-suppress', 'none');
}

/** Unfolds the fields of a message. It never throws, because the server would then retry a malformed message for days. */
function parseHeaders(raw: Uint8Array): Headers {
  const text = new TextDecoder().decode(raw.subarray(0, maxHeaderBytes));
  const [section] = text.split(/(?:^|\n)\r?\n/, 1);

  const headers = new Headers();
  for (const line of section.replace(/[\0\r]|\n(?=[ \t])/g, '').split('\n')) {
    const [start, name] = /^([\w!#$%&'*+.^`|~-]+)[ \t]*:/.exec(line) ?? [];
    if (!start) continue;

    const value = line.slice(start.length).trim();
    try {
      headers.append(name, value);
    } catch {
      // Without config.utf8Headers, a value is a string of bytes.
      headers.append(name, Array.from(new TextEncoder().encode(value), (byte) => String.fromCharCode(byte)).join(''));
    }
  }
  return headers;
}
