// Queue producer bindings.
import { bind } from './config.ts';
import { encodeBody, sendMessages, type Payload } from './messages.ts';

bind('queue', ({ resource, delay = 0, props }): Perigee.Queue => {
  const sendBatch: Perigee.Queue['sendBatch'] = async (messages, options) => {
    const byDelay = new Map<number, Payload[]>(); // one request has one delay
    for (const { body, contentType, delaySeconds = options?.delaySeconds ?? delay } of messages) {
      if (!(delaySeconds >= 0)) throw new TypeError(`delaySeconds must not be negative, but is ${delaySeconds}`);
      if (!byDelay.has(delaySeconds)) byDelay.set(delaySeconds, []);
      byDelay.get(delaySeconds)!.push(encodeBody(body, contentType ?? (props?.contentType as string | undefined)));
    }
    if (!byDelay.size) throw new TypeError('sendBatch() requires at least one message');
    await Promise.all(Array.from(byDelay, ([seconds, payloads]) => sendMessages(resource, payloads, seconds)));
  };
  return { send: (body, options) => sendBatch([{ ...options, body }]), sendBatch };
});
