import type { Content } from './content.ts';
import { state } from './define.ts';
import type { Request } from './request.ts';
import type { Response } from './response.ts';

/** Gives a message its body. Use the result, which on V8 is a new message. */
export function withContent(message: Request | Response, content: Content | null): Request | Response {
  message[state].content = content;
  return message;
}
