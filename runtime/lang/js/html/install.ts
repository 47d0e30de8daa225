// HTMLRewriter, as in Cloudflare Workers (https://developers.cloudflare.com/workers/runtime-apis/html-rewriter/).
//perigee:provides HTMLRewriter
import { defineInterfaces } from '../web/define.ts';
import { Charset } from './charset.ts';
import { type Handler, Rewriter, type Rule } from './rewriter.ts';
import { parseSelector } from './selector.ts';

function bindHandlers(object: Record<string, unknown>, kinds: (keyof Rule['handlers'])[]): Rule['handlers'] {
  if (Object(object) !== object) throw new TypeError(`the handlers must be an object with some of the methods ${kinds.join(', ')}`);
  const handlers: Rule['handlers'] = {};
  for (const kind of kinds) {
    const handler = object[kind];
    if (typeof handler === 'function') handlers[kind] = handler.bind(object) as Handler;
    else if (handler !== undefined) throw new TypeError(`the handler ${kind} must be a function`);
  }
  return handlers;
}

class HTMLRewriter {
  readonly #rules: Rule[] = [];

  on(selector: string, handlers: Record<string, unknown>): this {
    this.#rules.push({ selector: parseSelector(String(selector)), handlers: bindHandlers(handlers, ['element', 'comments', 'text']) });
    return this;
  }

  onDocument(handlers: Record<string, unknown>): this {
    this.#rules.push({ handlers: bindHandlers(handlers, ['doctype', 'comments', 'text', 'end']) });
    return this;
  }

  transform(response: Response): Response {
    if (!(response instanceof Response)) throw new TypeError('HTMLRewriter.transform needs a Response');
    if (!response.body) return new Response(null, response);
    const rewriter = new Rewriter(this.#rules, new Charset(response.headers.get('content-type')));
    const input = response.body.getReader();
    const output = rewriter.rewrite(input);
    const body = new ReadableStream<Uint8Array>({
      async pull(controller) {
        try {
          const { done, value } = await output.next();
          if (done) controller.close();
          else controller.enqueue(value);
        } catch (error) {
          input.cancel(error).catch(() => {}); // the input may be what failed
          throw error;
        }
      },
      cancel: (reason) => input.cancel(reason),
    });
    const rewritten = new Response(body, response);
    rewritten.headers.delete('content-length');
    return rewritten;
  }
}

defineInterfaces({ HTMLRewriter });
