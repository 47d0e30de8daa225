// Runs the handlers of an HTMLRewriter on one document. Like workerd, it builds no tree: an end tag closes the nearest
// open element of its name and everything inside it, and no element is closed implicitly.
import { inheritNothing } from '../web/define.ts';
import { type Charset, nonASCII } from './charset.ts';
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

const voidElements = new Set(['area', 'base', 'basefont', 'bgsound', 'br', 'col', 'embed', 'hr', 'img', 'input', 'keygen', 'link', 'meta', 'param', 'source', 'track', 'wbr']);
const noRules: Rule[] = [];

/** An element or the document. It counts its children. */
interface Parent {
  children: number;
  childrenByName: Map<string, number> | undefined;
}

// One is created for each tag. Its fields are only declared, because initializers and private fields are slow in the engine.
class OpenElement implements Subject, Parent {
  declare readonly name: string;
  declare readonly rest: string;
  declare readonly parent: OpenElement | undefined;
  declare readonly position: number;
  declare readonly positionOfType: number;
  declare children: number;
  declare childrenByName: Map<string, number> | undefined;
  declare matched: Rule[];
  declare state: ElementState | undefined; // set if a handler has seen the element
  declare private readonly charset: Charset;
  declare private parsedRest: { attributes: Attribute[]; selfClosing: boolean } | undefined;

  constructor(name: string, rest: string, parent: OpenElement | undefined, siblings: Parent, charset: Charset) {
    this.name = name;
    this.rest = rest;
    this.parent = parent;
    this.charset = charset;
    this.children = 0;
    this.matched = noRules;
    this.position = ++siblings.children;
    const byName = (siblings.childrenByName ??= new Map<string, number>());
    byName.set(name, (this.positionOfType = (byName.get(name) ?? 0) + 1));
  }

  get parsed(): { attributes: Attribute[]; selfClosing: boolean } {
    if (!this.parsedRest) {
      const { rest, charset } = this;
      this.parsedRest = parseAttributes(rest, 0);
      if (nonASCII.test(rest)) for (const a of this.parsedRest.attributes) Object.assign(a, { name: charset.decode(a.name), value: charset.decode(a.value) });
    }
    return this.parsedRest;
  }

  attribute(name: string): string | undefined {
    return this.rest.length > 1 ? this.parsed.attributes.find((a) => asciiLowerCase(a.name) === name)?.value : undefined;
  }
}

inheritNothing(OpenElement);

export class Rewriter {
  readonly #rules: Rule[];
  readonly #charset: Charset;
  readonly #scanner = new Scanner();
  readonly #document: Parent = { children: 0, childrenByName: undefined };
  readonly #openByName = new Map<string, number>();
  readonly #openMatches = new Map<Rule, number>();
  #innermost: OpenElement | undefined;
  #upcoming: OpenElement | undefined; // the matched element at whose start tag #passTag stopped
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
    for (let lexeme; (lexeme = this.#next()); ) {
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

  /** Copies the input that no handler sees, and returns the next lexeme. */
  #next(): Lexeme | undefined {
    const skipped = !this.#upcoming && !this.#textDecoder && this.#textHandlers.length === 0 && this.#scanner.skip(this.#passTag);
    if (skipped) this.#copy(skipped);
    return this.#scanner.next();
  }

  /** Opens or closes an element, unless a rule is involved. */
  readonly #passTag = (name: string, rest: string, isEnd: boolean): boolean => {
    const element = isEnd ? this.#innermost : this.#newElement(name, rest);
    if (element?.name !== name) return false;
    if (element.matched !== noRules) {
      if (!isEnd) this.#upcoming = element;
      return false;
    }
    if (!isEnd && voidElements.has(name)) return true;
    this.#innermost = isEnd ? element.parent : element;
    this.#count(element, isEnd ? -1 : 1);
    return true;
  };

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
    const element = this.#upcoming ?? this.#newElement(asciiLowerCase(this.#charset.decode(tag.value)), this.#scanner.text.slice(tag.start + 1 + tag.value.length, tag.end));
    this.#upcoming = undefined;
    if (this.#scanner.namespace === HTML ? !voidElements.has(element.name) : !element.parsed.selfClosing) {
      this.#innermost = element;
      this.#count(element, 1);
    }
    return element;
  }

  #newElement(name: string, rest: string): OpenElement {
    const rules = this.#rules;
    const parent = this.#innermost;
    const element = new OpenElement(name, rest, parent, parent ?? this.#document, this.#charset);
    for (let i = 0; i < rules.length; i++) if (rules[i].selector?.(element)) element.matched = element.matched.concat(rules[i]);
    return element;
  }

  #count(element: OpenElement, change: number): void {
    this.#openByName.set(element.name, (this.#openByName.get(element.name) ?? 0) + change);
    if (element.matched.length === 0) return;
    for (let i = 0; i < element.matched.length; i++) {
      const rule = element.matched[i];
      this.#openMatches.set(rule, (this.#openMatches.get(rule) ?? 0) + change);
      if (rule.handlers.text) this.#textHandlers = this.#activeHandlers('text');
    }
  }

  *#matchedStartTag(tag: Lexeme, element: OpenElement): Steps {
    const edits = new Edits();
    const state: ElementState = (element.state = {
      tagName: this.#charset.decode(tag.value),
      namespace: this.#scanner.namespace,
      hasContent: this.#innermost === element,
      selfClosing: element.parsed.selfClosing,
      attributes: element.parsed.attributes.map(({ name, value, source }) => ({ name, value, source })),
    });
    const token = new Element(edits, state);
    for (let i = 0; i < element.matched.length; i++) {
      const result = element.matched[i].handlers.element?.(token as never);
      if (isThenable(result)) yield result;
    }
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
    if (!ended.some((state) => state.renamed || state.endEdits || state.onEndTag)) return this.#copy(tag);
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
    const result = handler(token as never);
    if (isThenable(result)) yield result;
  }
}

function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then === 'function';
}

/** Returns the parts as one chunk, or no chunk if they are empty. */
function joined(parts: Uint8Array[]): Uint8Array[] {
  const chunk = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  parts.reduce((at, part) => (chunk.set(part, at), at + part.length), 0);
  return chunk.length > 0 ? [chunk] : [];
}
