// A send_email binding that submits mail to an SMTP server. Copy this file into your project, and install nodemailer.
// The secret SMTP_URL names the server: smtp://USER:PASSWORD@HOST:587, or smtps://USER:PASSWORD@HOST:465.
import { EmailMessage } from 'cloudflare:email';
import { env } from 'cloudflare:workers';
import { Buffer } from 'node:buffer';
import nodemailer from 'nodemailer';

type Address = string | { email: string; name?: string };
type Addresses = Address | Address[];

interface Attachment {
  /** A string is Base64. */
  content: string | ArrayBuffer | ArrayBufferView;
  filename: string;
  type: string;
  disposition?: 'attachment' | 'inline';
  contentId?: string;
}

interface Fields {
  from: Address;
  to?: Addresses;
  cc?: Addresses;
  bcc?: Addresses;
  replyTo?: Address;
  subject: string;
  text?: string;
  html?: string;
  headers?: Record<string, string>;
  attachments?: Attachment[];
}

export default {
  async send(message: EmailMessage | Fields): Promise<{ messageId: string }> {
    if (!env.SMTP_URL) throw new Error('the secret SMTP_URL is not set');

    // Without requireTLS, the password would be sent in the clear to a server that does not offer STARTTLS.
    const url = new URL(env.SMTP_URL);
    if (!url.searchParams.has('requireTLS')) url.searchParams.set('requireTLS', 'true');

    const mail = message instanceof EmailMessage ? await fromRaw(message) : fromFields(message);
    const { messageId, rejected } = await nodemailer.createTransport(url.href).sendMail({ ...mail, disableFileAccess: true, disableUrlAccess: true });
    if (rejected.length) throw new Error(`the SMTP server refused ${rejected.join(', ')}, and accepted the other recipients`);
    return { messageId };
  },
};

async function fromRaw({ from, to, raw }: EmailMessage): Promise<object> {
  const bytes = Buffer.from(await new Response(raw).arrayBuffer());
  const [header] = bytes.toString('utf8', 0, 64 << 10).split(/\n\r?\n/, 1);
  return { envelope: { from, to }, raw: bytes, messageId: /^message-id:\s*(\S+)/im.exec(header)?.[1] };
}

function fromFields(fields: Fields): object {
  const [from, to, cc, bcc, replyTo] = [fields.from, fields.to, fields.cc, fields.bcc, fields.replyTo].map(toAddresses);
  return {
    from,
    to,
    cc,
    bcc,
    replyTo,
    envelope: { from, to: [...to, ...cc, ...bcc] }, // explicit, so that a custom header cannot add a recipient
    subject: fields.subject,
    text: fields.text,
    html: fields.html,
    headers: fields.headers,
    attachments: fields.attachments?.map((attachment) => ({
      content: toBuffer(attachment.content),
      filename: attachment.filename,
      contentType: attachment.type,
      contentDisposition: attachment.disposition,
      cid: attachment.contentId,
    })),
  };
}

function toAddresses(addresses: Addresses | undefined): (string | object)[] {
  return [addresses ?? []].flat().map((a) => (typeof a === 'string' ? a : { address: a.email, name: a.name ?? '' }));
}

function toBuffer(content: Attachment['content']): Buffer {
  if (typeof content === 'string') return Buffer.from(content, 'base64');
  return ArrayBuffer.isView(content) ? Buffer.from(content.buffer, content.byteOffset, content.byteLength) : Buffer.from(content);
}
