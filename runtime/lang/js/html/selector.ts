// The CSS selectors that can be decided at an element's start tag.
import { asciiLowerCase } from './scanner.ts';

/** An element as selectors see it, before any handler has changed it. */
export interface Subject {
  readonly name: string;
  readonly parent: Subject | undefined;
  /** The start tag after the name, with one character per byte. */
  readonly rest: string;
  /** The position among the element's siblings, and among those with the same name, from 1. */
  readonly position: number;
  readonly positionOfType: number;
  attribute(name: string): string | undefined;
}

export type Selector = (element: Subject) => boolean;

const escape = String.raw`\\(?:[0-9a-fA-F]{1,6}\s?|[^\n])`;
const identifier = String.raw`(?:--|-?(?:[a-zA-Z_\u0080-\uffff]|${escape}))(?:[\w\u0080-\uffff-]|${escape})*`;
const quoted = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`;
const attributeSelector = new RegExp(String.raw`^\[\s*(${identifier})\s*(?:([~|^$*]?)=\s*(?:(${quoted})|(${identifier}))\s*([isIS])?\s*)?(?:\]|$)`);
const typeSelector = new RegExp(String.raw`^(?:\*|${identifier})`);
const classOrID = new RegExp(`^([.#])(${identifier})`);

function unescape(text: string): string {
  return text.replace(/\\(?:([0-9a-f]{1,6})\s?|(.))/gi, (_, hex: string | undefined, plain: string) => (hex ? String.fromCodePoint(parseInt(hex, 16)) : plain));
}

const comparisons: Record<string, (actual: string, wanted: string) => boolean> = {
  '': (actual, wanted) => actual === wanted,
  '~': (actual, wanted) => wanted !== '' && actual.split(/[\t\n\f\r ]/).includes(wanted),
  '|': (actual, wanted) => actual === wanted || actual.startsWith(`${wanted}-`),
  '^': (actual, wanted) => wanted !== '' && actual.startsWith(wanted),
  $: (actual, wanted) => wanted !== '' && actual.endsWith(wanted),
  '*': (actual, wanted) => wanted !== '' && actual.includes(wanted),
};

/** The attributes whose values HTML compares without regard to case. */
const caselessAttribute =
  /^(?:accept|accept-charset|align|alink|axis|bgcolor|charset|checked|clear|codetype|color|compact|declare|defer|dir|direction|disabled|enctype|face|frame|hreflang|http-equiv|lang|language|link|media|method|multiple|nohref|noresize|noshade|nowrap|readonly|rel|rev|rules|scope|scrolling|selected|shape|target|text|type|valign|valuetype|vlink)$/;

function hasAttribute(name: string, operator: string, wanted: string, ignoreCase: boolean): Selector {
  const fold = ignoreCase ? asciiLowerCase : String;
  const needle = ignoreCase || /[^ -~]/.test(wanted) ? '' : wanted; // rules most tags out before their attributes are parsed
  return (element) => {
    if (!element.rest.includes(needle)) return false;
    const actual = element.attribute(name);
    return actual !== undefined && comparisons[operator](fold(actual), fold(wanted));
  };
}

class Parser {
  readonly #source: string;
  #rest: string;

  constructor(source: string) {
    this.#source = source;
    this.#rest = source.trim();
  }

  parse(): Selector {
    const selector = this.#list(() => this.#complex());
    return this.#rest ? this.#fail() : selector;
  }

  #fail(): never {
    const where = this.#rest ? `at ${JSON.stringify(this.#rest)}` : 'at its end';
    throw new TypeError(`Parser error: the selector ${JSON.stringify(this.#source)} is invalid or unsupported ${where}`);
  }

  #take(pattern: RegExp): RegExpExecArray | null {
    const m = pattern.exec(this.#rest);
    this.#rest = this.#rest.slice(m?.[0].length);
    return m;
  }

  #list(item: () => Selector): Selector {
    const alternatives = [item()];
    while (this.#take(/^\s*,\s*/)) alternatives.push(item());
    return alternatives.reduce((first, second) => (element) => first(element) || second(element));
  }

  #complex(): Selector {
    let selector = this.#compound();
    for (let m; (m = this.#take(/^\s*(>)\s*|^\s+(?![\s,])/)); ) {
      const [outer, inner, isChild] = [selector, this.#compound(), Boolean(m[1])];
      const known = new WeakMap<Subject, boolean>(); // whether an element or one of its ancestors matches outer
      const within = (element: Subject | undefined): boolean => {
        const path = [];
        for (; element && !known.has(element) && !outer(element); element = element.parent) path.push(element);
        const found = element !== undefined && (known.get(element) ?? true);
        for (const visited of path) known.set(visited, found);
        return found;
      };
      selector = (element) => inner(element) && (isChild ? element.parent !== undefined && outer(element.parent) : within(element.parent));
    }
    return selector;
  }

  #compound(): Selector {
    const tests: Selector[] = [];
    const type = this.#take(typeSelector)?.[0];
    if (type && type !== '*') {
      const name = asciiLowerCase(unescape(type));
      tests.push((element) => element.name === name);
    }
    for (let test; (test = this.#simple()); ) tests.push(test);
    if (!type && tests.length === 0) this.#fail();
    return tests.length === 0 ? () => true : tests.reduce((first, second) => (element) => first(element) && second(element));
  }

  #simple(): Selector | undefined {
    let m;
    if ((m = this.#take(classOrID))) return m[1] === '.' ? hasAttribute('class', '~', unescape(m[2]), false) : hasAttribute('id', '', unescape(m[2]), false);
    if ((m = this.#take(attributeSelector))) {
      const name = asciiLowerCase(unescape(m[1]));
      if (m[2] === undefined) return (element) => element.attribute(name) !== undefined;
      return hasAttribute(name, m[2], unescape(m[3]?.slice(1, -1) ?? m[4]), m[5] ? m[5].toLowerCase() === 'i' : caselessAttribute.test(name));
    }
    if (this.#take(/^:not\(\s*/i)) {
      const excluded = this.#list(() => this.#compound());
      return this.#take(/^\s*(?:\)|$)/) ? (element) => !excluded(element) : this.#fail();
    }
    if ((m = this.#take(/^:(?:first-(child|of-type)(?![\w-])|nth-(child|of-type)\(([^)]*)\))/i))) {
      const key = (m[1] ?? m[2]).toLowerCase() === 'child' ? 'position' : 'positionOfType';
      const [step, offset] = this.#nth(m[3] ?? '1');
      return (element) => (step === 0 ? element[key] === offset : (element[key] - offset) % step === 0 && (element[key] - offset) / step >= 0);
    }
    return undefined;
  }

  /** Parses An+B. */
  #nth(text: string): [step: number, offset: number] {
    const formula = text.replace(/\s/g, '').toLowerCase().replace(/^odd$/, '2n+1').replace(/^even$/, '2n');
    const m = /^([+-]?)(\d*)n([+-]\d+)?$|^([+-]?\d+)$/.exec(formula) ?? this.#fail();
    return m[4] ? [0, Number(m[4])] : [Number(m[1] + (m[2] || '1')), Number(m[3] ?? 0)];
  }
}

/** Compiles a list of selectors, or throws a TypeError. */
export function parseSelector(source: string): Selector {
  return new Parser(source).parse();
}
