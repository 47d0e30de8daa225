// Queue messages as CloudEvents in the JSON format (docs/write/triggers.md).
import { isBytes, viewOf } from '../host.ts';
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { fromBase64, fromUTF8, toBase64 } from './bytes.ts';
import { deserialize, serialize } from './clone.ts';
import { callService } from './node-service.ts';

const batchType = 'application/cloudevents-batch+json';
const cloneType = 'application/vnd.perigee.clone+json';

export interface Payload {
  datacontenttype?: string;
  contentencoding?: string;
  data?: unknown;
  data_base64?: string;
}

export interface Delivery extends Payload {
  id: string;
  source: string;
  time: string;
  try: number;
}

export function encodeBody(body: unknown, contentType = 'json'): Payload {
  if (body === undefined) throw new TypeError('Message body cannot be undefined');
  switch (contentType) {
    case 'json':
      return { datacontenttype: 'application/json', data: body };
    case 'v8':
      return { datacontenttype: cloneType, data: serialize(body) };
    case 'text':
      if (typeof body !== 'string') throw new TypeError(`Content Type "text" requires a value of type string, but received: ${typeof body}`);
      return { datacontenttype: 'text/plain; charset=utf-8', data: body };
    case 'bytes':
      if (!isBytes(body)) throw new TypeError(`Content Type "bytes" requires a value of type ArrayBufferView, but received: ${typeof body}`);
      return { data_base64: toBase64(viewOf(body)) };
  }
  throw new TypeError(`Unsupported queue message content type: ${contentType}`);
}

/** Returns the fields of a bucket's batch operation that queue the same bytes and media type as sendMessages(). */
export function toBatchContent({ datacontenttype: type, data, data_base64: base64 }: Payload): object {
  if (base64 !== undefined) return { base64 };
  return { value: type!.endsWith('json') ? (JSON.stringify(data) ?? '') : data, type };
}

export function decodeBody(payload: Payload): unknown {
  if (!('data' in payload)) return fromBase64(payload.data_base64 ?? '').buffer;
  return payload.datacontenttype === cloneType ? deserialize(payload.data) : payload.data;
}

/** Sends messages with one write. The address is QUEUE or QUEUE.FUNCTION. */
export async function sendMessages(address: string, messages: Payload[], delaySeconds = 0): Promise<void> {
  const body = JSON.stringify(messages.map((message) => ({ id: crypto.randomUUID(), ...message })));
  const caller = currentCaller();
  const url = `http://${address}.queue.internal/?delay=${encodeURIComponent(delaySeconds)}s`;
  const { status, text } = await callService({ caller, method: 'POST', url, headers: [['content-type', batchType]], body });
  if (status >= 300) throw withCaller(new Error(`Queue send failed: ${status} ${text.trim()}`), caller);
}

/** Returns the messages of a queue's request. */
export async function readDeliveries(request: Request): Promise<Delivery[]> {
  const header = (name: string) => request.headers.get(name) ?? '';
  if (!header('ce-id')) return request.json();
  const datacontenttype = header('content-type');
  const delivery = { id: decodeURIComponent(header('ce-id')), source: header('ce-source'), time: decodeURIComponent(header('ce-time')), try: Number(header('ce-try')) || 1, datacontenttype };
  const bytes = new Uint8Array(await request.arrayBuffer());
  try {
    if (/[/+]json\s*(;|$)/i.test(datacontenttype)) return [{ ...delivery, data: JSON.parse(fromUTF8(bytes)) }];
    if (datacontenttype) return [{ ...delivery, data: new TextDecoder('utf-8', { fatal: true }).decode(bytes) }];
  } catch {
    // As in a batch, a body that is not valid JSON or text is delivered as bytes.
  }
  return [{ ...delivery, data_base64: toBase64(bytes) }];
}
