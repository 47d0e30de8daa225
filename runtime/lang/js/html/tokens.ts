// The objects that handlers receive. They record changes, which rewriter.ts writes when the handlers have finished.
import { bytesOf, nonASCII, type Charset } from './charset.ts';
import { asciiLowerCase } from './scanner.ts';

/** Output: text to encode, bytes in the document's encoding, or a stream of UTF-8. */
export type Piece = string | Uint8Array | { stream: ReadableStream<Uint8Array>; html: boolean };
type Options = { html?: boolean } | undefined;

export function escapeText(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;');
}

export function toPiece(content: unknown, options: Options): Piece {
  const html = Boolean(options?.html);
  if (content instanceof Response) return content.body ? { stream: content.body, html } : '';
  if (content instanceof ReadableStream) return { stream: content, html };
  return html ? String(content) : escapeText(String(content));
}

/** The changes to one token. */
export class Edits {
  before: Piece[] = [];
  after: Piece[] = [];
  removed = false;
  /** What a removed token is replaced with. */
  replacement: Piece = '';
  /** The token's markup, if it was changed. */
  rewritten: Piece[] | undefined;
  expired = false;

  /** Returns this, unless the token's handlers have finished. */
  checked(): this {
    if (this.expired) throw new TypeError('This content token is no longer valid. Content tokens are only valid during the execution of the relevant content handler.');
    return this;
  }
}

class Token {
  readonly #edits: Edits;

  constructor(edits: Edits) {
    this.#edits = edits;
  }

  get removed(): boolean {
    return this.#edits.checked().removed;
  }

  before(content: unknown, options?: Options): this {
    this.#edits.checked().before.push(toPiece(content, options));
    return this;
  }

  after(content: unknown, options?: Options): this {
    this.#edits.checked().after.unshift(toPiece(content, options));
    return this;
  }

  replace(content: unknown, options?: Options): this {
    this.#edits.checked().replacement = toPiece(content, options);
    return this.remove();
  }

  remove(): this {
    this.#edits.checked().removed = true;
    return this;
  }
}

export class Text extends Token {
  readonly #edits: Edits;
  readonly #text: string;
  readonly #last: boolean;

  constructor(edits: Edits, text: string, last: boolean) {
    super(edits);
    this.#edits = edits;
    this.#text = text;
    this.#last = last;
  }

  get text(): string {
    return this.#edits.checked() && this.#text;
  }

  get lastInTextNode(): boolean {
    return this.#edits.checked() && this.#last;
  }
}

export class Comment extends Token {
  readonly #edits: Edits;
  #text: string;

  constructor(edits: Edits, text: string) {
    super(edits);
    this.#edits = edits;
    this.#text = text;
  }

  get text(): string {
    return this.#edits.checked() && this.#text;
  }

  set text(value: unknown) {
    if (/--!?>|^-?>/.test(String(value))) throw new TypeError('Parser error: the text would end the comment');
    this.#edits.checked().rewritten = [`<!--${(this.#text = String(value))}-->`];
  }
}

function checkTagName(value: unknown): string {
  if (!/^[a-z][^\t\n\f\r />]*$/i.test(String(value))) throw new TypeError(`Parser error: invalid tag name ${JSON.stringify(String(value))}`);
  return String(value);
}

export class EndTag extends Token {
  readonly #edits: Edits;
  #name: string;

  constructor(edits: Edits, name: string) {
    super(edits);
    this.#edits = edits;
    this.#name = name;
  }

  get name(): string {
    return this.#edits.checked() && asciiLowerCase(this.#name);
  }

  set name(value: unknown) {
    this.#edits.checked().rewritten = [`</${(this.#name = checkTagName(value))}>`];
  }
}

export interface Attribute {
  name: string;
  value: string;
  /** The original markup, with one character per byte. It is absent once the attribute has changed. */
  source?: string;
}

/** What handlers have decided about an element, apart from the edits of its start tag. */
export interface ElementState {
  tagName: string;
  readonly namespace: string;
  readonly hasContent: boolean;
  readonly selfClosing: boolean;
  attributes: Attribute[];
  changed?: boolean;
  renamed?: boolean;
  dropsContent?: boolean;
  endEdits?: Edits;
  onEndTag?: (tag: EndTag) => unknown;
}

export class Element extends Token {
  readonly #edits: Edits;
  readonly #state: ElementState;

  constructor(edits: Edits, state: ElementState) {
    super(edits);
    this.#edits = edits;
    this.#state = state;
  }

  get #checked(): ElementState {
    return this.#edits.checked() && this.#state;
  }

  /** The edits of the end tag, which a void element lacks. */
  get #end(): Edits | undefined {
    return this.#checked.hasContent ? (this.#state.endEdits ??= new Edits()) : undefined;
  }

  get tagName(): string {
    return asciiLowerCase(this.#checked.tagName);
  }

  set tagName(value: unknown) {
    Object.assign(this.#checked, { tagName: checkTagName(value), changed: true, renamed: true });
  }

  get namespaceURI(): string {
    return this.#checked.namespace;
  }

  get attributes(): IterableIterator<[string, string]> {
    return this.#checked.attributes.map((a): [string, string] => [asciiLowerCase(a.name), a.value]).values();
  }

  #find(name: unknown): Attribute | undefined {
    const wanted = asciiLowerCase(String(name));
    return this.#checked.attributes.find((a) => asciiLowerCase(a.name) === wanted);
  }

  getAttribute(name: unknown): string | null {
    return this.#find(name)?.value ?? null;
  }

  hasAttribute(name: unknown): boolean {
    return this.#find(name) !== undefined;
  }

  setAttribute(name: unknown, value: unknown): this {
    if (!/^[^\t\n\f\r />=]+$/.test(String(name))) throw new TypeError(`Parser error: invalid attribute name ${JSON.stringify(String(name))}`);
    const found = this.#find(name);
    if (found) Object.assign(found, { value: String(value), source: undefined });
    else this.#state.attributes.push({ name: asciiLowerCase(String(name)), value: String(value) });
    this.#state.changed = true;
    return this;
  }

  removeAttribute(name: unknown): this {
    for (let found; (found = this.#find(name)); this.#state.changed = true) this.#state.attributes.splice(this.#state.attributes.indexOf(found), 1);
    return this;
  }

  override after(content: unknown, options?: Options): this {
    (this.#end ?? this.#edits).after.unshift(toPiece(content, options));
    return this;
  }

  prepend(content: unknown, options?: Options): this {
    return this.#checked.hasContent ? super.after(content, options) : this;
  }

  append(content: unknown, options?: Options): this {
    this.#end?.before.push(toPiece(content, options));
    return this;
  }

  #dropContent(): void {
    if (!this.#checked.hasContent) return;
    this.#state.dropsContent = true;
    this.#edits.after = [];
    if (this.#state.endEdits) this.#state.endEdits.before = [];
  }

  setInnerContent(content: unknown, options?: Options): this {
    this.#dropContent();
    return this.prepend(content, options);
  }

  override remove(): this {
    this.#dropContent();
    return this.removeAndKeepContent();
  }

  removeAndKeepContent(): this {
    const end = this.#end;
    if (end) end.removed = true;
    return super.remove();
  }

  onEndTag(handler: (tag: EndTag) => unknown): void {
    if (typeof handler !== 'function') throw new TypeError('onEndTag needs a function');
    if (!this.#checked.hasContent) throw new TypeError('Parser error: No end tag.');
    this.#state.onEndTag = handler;
  }
}

/** Returns the markup of a changed start tag. Unchanged attributes keep their spelling. */
export function formatStartTag(state: ElementState): Piece[] {
  const pieces: Piece[] = [];
  let text = `<${state.tagName}`;
  for (const { name, value, source } of state.attributes) {
    if (source === undefined) text += ` ${name}="${value.replaceAll('"', '&quot;')}"`;
    else if (!nonASCII.test(source)) text += ` ${source}`;
    else {
      pieces.push(`${text} `, bytesOf(source));
      text = '';
    }
  }
  pieces.push(text + (state.selfClosing ? (state.attributes.length > 0 ? ' />' : '/>') : '>'));
  return pieces;
}

export interface Doctype {
  name: string | null;
  publicId: string | null;
  systemId: string | null;
}

export function parseDoctype(content: string, charset: Charset): Doctype {
  const m = /^\s*(\S+)?\s*(?:(public|system)\s*(?:"([^"]*)"?|'([^']*)'?)\s*(?:"([^"]*)|'([^']*))?)?/i.exec(charset.decode(content)) ?? [];
  const [first, second] = [m[3] ?? m[4] ?? null, m[5] ?? m[6] ?? null];
  const isPublic = m[2]?.toLowerCase() === 'public';
  return { name: m[1] === undefined ? null : asciiLowerCase(m[1]), publicId: isPublic ? first : null, systemId: isPublic ? second : first };
}
