// Runs the handlers of an HTMLRewriter on one document. Like workerd, it builds no tree: an end tag closes the nearest
// open element of its name and everything inside it, and no element is closed implicitly.
import type { Charset } from './charset.ts';
import { asciiLowerCase, HTML, type Lexeme, parseAttributes, Scanner } from './scanner.ts';
import type { Selector, Subject } from './selector.ts';
import { type Attribute, Comment, Edits, Element, type ElementState, EndTag, escapeText, formatStartTag, parseDoctype, type Piece, Text, toPiece } from './tokens.ts';

export type Handler = (token: never) => unknown;

/** The handlers of one call of `on`, or of `onDocument`, which has no selector. */
export interface Rule {
  selector?: Selector;
  handlers: Partial<Record<'element' | 'comments' | 'text' | 'doctype' | 'end', Handler>>;
}

/** Work that yields the promises of asynchronous handlers. */
type Steps = Generator<PromiseLike<unknown>, void, void>;

const voidElement = /^(?:area|base|basefont|bgsound|br|col|embed|hr|img|input|keygen|link|meta|param|source|track|wbr)$/;

/** Counts the children of an element or of the document. */
class Children {
  #total = 0;
  #byName: Map<string, number> | undefined;

  add(name: string): [position: number, positionOfType: number] {
    const count = ((this.#byName ??= new Map()).get(name) ?? 0) + 1;
    this.#byName.set(name, count);
    return [++this.#total, count];
  }
}

class OpenElement implements Subject {
  readonly name: string;
  readonly parent: OpenElement | undefined;
  readonly position: number;
  readonly positionOfType: number;
  children: Children | undefined;
  matched: Rule[] = [];
  state: ElementState | undefined; // set if a handler has seen the element
  readonly #rest: string; // the start tag after the name
  readonly #charset: Charset;
  #parsed: { attributes: Attribute[]; selfClosing: boolean } | undefined;

  constructor(name: string, rest: string, parent: OpenElement | undefined, siblings: Children, charset: Charset) {
    this.name = name;
    this.parent = parent;
    this.#rest = rest;
    this.#charset = charset;
    const positions = siblings.add(name);
    this.position = positions[0];
    this.positionOfType = positions[1];
  }

  get parsed(): { attributes: Attribute[]; selfClosing: boolean } {
    if (!this.#parsed) {
      this.#parsed = parseAttributes(this.#rest, 0);
      for (const a of this.#parsed.attributes) Object.assign(a, { name: this.#charset.decode(a.name), value: this.#charset.decode(a.value) });
    }
    return this.#parsed;
  }

  attribute(name: string): string | undefined {
    return this.#rest.length > 1 ? this.parsed.attributes.find((a) => asciiLowerCase(a.name) === name)?.value : undefined;
  }
}

export class Rewriter {
  readonly #rules: Rule[];
  readonly #charset: Charset;
  readonly #scanner = new Scanner();
  readonly #topLevel = new Children();
  readonly #openByName = new Map<string, number>();
  readonly #openMatches = new Map<Rule, number>();
  #innermost: OpenElement | undefined;
  #dropping = 0; // open elements whose content is removed
  #textHandlers: Handler[] = [];
  #textDecoder: TextDecoder | undefined; // set while handlers are in a text node

  #output: Piece[] = [];
  #copyStart = 0; // the range of unchanged input that follows #output
  #copyEnd = 0;

  constructor(rules: Rule[], charset: Charset) {
    this.#rules = [...rules.filter((rule) => rule.selector), ...rules.filter((rule) => !rule.selector)];
    this.#charset = charset;
    this.#textHandlers = this.#activeHandlers('text');
  }

  /** Rewrites the input. It hands output over after each chunk of input, and before it waits for a handler. */
  async *rewrite(input: ReadableStreamDefaultReader<Uint8Array>): AsyncGenerator<Uint8Array, void, void> {
    for (let done = false; !done; ) {
      const chunk = await input.read();
      done = chunk.done;
      this.#scanner.add(chunk.value);
      for (const promise of this.#process(done)) {
        const settled = Promise.resolve(promise);
        settled.catch(() => {}); // it is awaited below, possibly after it has failed
        yield* this.#flush();
        await settled;
      }
      yield* this.#flush();
    }
  }

  *#process(atEnd: boolean): Steps {
    for (let lexeme; (lexeme = this.#scanner.next()); ) {
      if (this.#textDecoder && lexeme.kind !== 'text') yield* this.#text(undefined);
      if (lexeme.kind === 'start') {
        const element = this.#match(lexeme);
        if (element.matched.length > 0) yield* this.#matchedStartTag(lexeme, element);
        else this.#copy(lexeme);
      } else if (lexeme.kind === 'end') {
        const ended = this.#close(asciiLowerCase(lexeme.value));
        if (ended.length > 0) yield* this.#matchedEndTag(lexeme, ended);
        else this.#copy(lexeme);
      } else if (lexeme.kind === 'text' && this.#textHandlers.length > 0) {
        yield* this.#text(lexeme);
      } else if (lexeme.kind === 'comment' || lexeme.kind === 'doctype') {
        const edits = new Edits();
        if (lexeme.kind === 'comment') yield* run(this.#activeHandlers('comments'), new Comment(edits, this.#charset.decode(lexeme.value)));
        else yield* run(this.#activeHandlers('doctype'), parseDoctype(lexeme.value, this.#charset));
        this.#write(lexeme, edits);
      } else {
        this.#copy(lexeme);
      }
    }
    if (!atEnd) return;
    if (this.#textDecoder) yield* this.#text(undefined);
    const edits = new Edits();
    const end = { append: (content: unknown, options?: { html?: boolean }): object => (edits.checked().after.push(toPiece(content, options)), end) };
    yield* run(this.#activeHandlers('end').toReversed(), end);
    this.#dropping = 0;
    this.#write(undefined, edits);
  }

  #activeHandlers(kind: keyof Rule['handlers']): Handler[] {
    return this.#rules.flatMap((rule) => ((!rule.selector || this.#openMatches.get(rule)) && rule.handlers[kind]) || []);
  }

  /** Passes a chunk of text to the handlers, or else the empty chunk that ends a text node. */
  *#text(lexeme: Lexeme | undefined): Steps {
    const decoder = (this.#textDecoder ??= this.#charset.newDecoder());
    const text = lexeme ? decoder.decode(this.#scanner.bytes.subarray(lexeme.start, lexeme.end), { stream: true }) : decoder.decode();
    if (!lexeme) this.#textDecoder = undefined;
    const edits = new Edits();
    yield* run(this.#textHandlers, new Text(edits, text, !lexeme));
    this.#write(lexeme, edits);
  }

  /** Finds the rules for a start tag, and opens the element if it can have content. */
  #match(tag: Lexeme): OpenElement {
    const name = asciiLowerCase(this.#charset.decode(tag.value));
    const parent = this.#innermost;
    const rest = this.#scanner.text.slice(tag.start + 1 + tag.value.length, tag.end);
    const element = new OpenElement(name, rest, parent, parent ? (parent.children ??= new Children()) : this.#topLevel, this.#charset);
    for (const rule of this.#rules) if (rule.selector?.(element)) element.matched.push(rule);
    if (this.#scanner.namespace === HTML ? !voidElement.test(name) : !element.parsed.selfClosing) {
      this.#innermost = element;
      this.#count(element, 1);
    }
    return element;
  }

  #count(element: OpenElement, change: number): void {
    this.#openByName.set(element.name, (this.#openByName.get(element.name) ?? 0) + change);
    if (element.matched.length === 0) return;
    for (const rule of element.matched) this.#openMatches.set(rule, (this.#openMatches.get(rule) ?? 0) + change);
    if (element.matched.some((rule) => rule.handlers.text)) this.#textHandlers = this.#activeHandlers('text');
  }

  *#matchedStartTag(tag: Lexeme, element: OpenElement): Steps {
    const edits = new Edits();
    const state: ElementState = (element.state = {
      tagName: this.#charset.decode(tag.value),
      namespace: this.#scanner.namespace,
      hasContent: this.#innermost === element,
      selfClosing: element.parsed.selfClosing,
      attributes: element.parsed.attributes.map((a) => ({ ...a })),
    });
    const handlers = element.matched.flatMap((rule) => rule.handlers.element ?? []);
    yield* run(handlers, new Element(edits, state));
    if (state.changed) edits.rewritten = formatStartTag(state);
    this.#write(tag, edits);
    if (state.dropsContent) this.#dropping++;
  }

  /** Closes the elements that an end tag ends, and returns the states of those that handlers have seen, innermost first. */
  #close(binaryName: string): ElementState[] {
    const name = this.#charset.decode(binaryName);
    const ended: ElementState[] = [];
    for (let element = this.#openByName.get(name) ? this.#innermost : undefined; element; element = element.name === name ? undefined : element.parent) {
      this.#innermost = element.parent;
      this.#count(element, -1);
      if (element.state) ended.push(element.state);
      if (element.state?.dropsContent) this.#dropping--;
    }
    return ended;
  }

  *#matchedEndTag(tag: Lexeme, ended: ElementState[]): Steps {
    const edits = new Edits();
    const token = new EndTag(edits, this.#charset.decode(tag.value));
    for (const state of ended) {
      if (state.renamed) token.name = state.tagName;
      if (state.endEdits) Object.assign(edits, state.endEdits, { rewritten: edits.rewritten });
      if (state.onEndTag) yield* run([state.onEndTag], token);
    }
    this.#write(tag, edits);
  }

  #copy({ start, end }: Lexeme): void {
    if (this.#dropping > 0) return;
    if (start !== this.#copyEnd) {
      this.#add([]);
      this.#copyStart = start;
    }
    this.#copyEnd = end;
  }

  #add(pieces: Piece[]): void {
    if (this.#copyEnd > this.#copyStart) this.#output.push(this.#scanner.bytes.subarray(this.#copyStart, this.#copyEnd));
    this.#copyStart = this.#copyEnd = 0;
    this.#output.push(...pieces);
  }

  #write(lexeme: Lexeme | undefined, edits: Edits): void {
    edits.expired = true;
    if (this.#dropping > 0) return;
    if (edits.before.length > 0) this.#add(edits.before);
    if (edits.removed) this.#add([edits.replacement]);
    else if (edits.rewritten) this.#add(edits.rewritten);
    else if (lexeme) this.#copy(lexeme);
    if (edits.after.length > 0) this.#add(edits.after);
  }

  async *#flush(): AsyncGenerator<Uint8Array, void, void> {
    this.#add([]);
    const ready: Uint8Array[] = [];
    for (const piece of this.#output.splice(0)) {
      if (typeof piece === 'string' || piece instanceof Uint8Array) {
        ready.push(typeof piece === 'string' ? this.#charset.encode(piece) : piece);
        continue;
      }
      yield* joined(ready.splice(0));
      const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
      for await (const bytes of piece.stream) {
        const text = decoder.decode(bytes, { stream: true });
        yield* joined([this.#charset.encode(piece.html ? text : escapeText(text))]);
      }
      ready.push(this.#charset.encode(decoder.decode()));
    }
    yield* joined(ready);
  }
}

function* run(handlers: Handler[], token: object): Steps {
  for (const handler of handlers) {
    const result = handler(token as never) as Partial<PromiseLike<unknown>> | null | undefined;
    if (typeof result?.then === 'function') yield result as PromiseLike<unknown>;
  }
}

/** Returns the parts as one chunk, or no chunk if they are empty. */
function joined(parts: Uint8Array[]): Uint8Array[] {
  const chunk = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  parts.reduce((at, part) => (chunk.set(part, at), at + part.length), 0);
  return chunk.length > 0 ? [chunk] : [];
}
