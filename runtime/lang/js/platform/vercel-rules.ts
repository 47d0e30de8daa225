// Matches requests against the rules of vercel.json and the paths of function files.

export interface Condition {
  type: 'header' | 'cookie' | 'query' | 'host';
  key?: string;
  value?: string;
}

export interface Pattern {
  /** In the syntax of path-to-regexp. */
  source?: string;
  /** A regular expression, in "routes". */
  src?: string;
  methods?: string[];
  has?: Condition[];
  missing?: Condition[];
}

/** Captured text by group name and by group number. */
export type Captures = Record<string, string | undefined>;
export type Matcher = (request: Request, url: URL) => Captures | undefined;

const escape = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/** Converts a pattern such as /blog/:slug(\\d+)/:rest* to a regular expression. */
function sourceToRegExp(source: string): string {
  let expression = '';
  for (let rest = source; rest; ) {
    const parameter = /^(\/?)(?::(\w+)|(?=\())/.exec(rest);
    if (!parameter) {
      if (rest[0] === '{' || rest[0] === '*') throw new TypeError(`the pattern ${source} is not supported: use :name, :name* or (expression)`);
      const length = rest[0] === '\\' ? 2 : 1;
      expression += escape(rest[length - 1]);
      rest = rest.slice(length);
      continue;
    }
    const [head, slash, name] = parameter;
    const group = leadingGroup(rest.slice(head.length));
    const modifier = /^[?*+]?/.exec(rest.slice(head.length + group.length))![0];
    const one = group ? `(?:${group.slice(1)}` : '[^/]+?';
    const body = modifier === '*' || modifier === '+' ? `${one}(?:${slash}${one})*` : one;
    expression += `(?:${slash}(${name ? `?<${name}>` : ''}${body}))${modifier === '*' || modifier === '?' ? '?' : ''}`;
    rest = rest.slice(head.length + group.length + modifier.length);
  }
  return expression;
}

/** Returns the balanced parentheses at the start of a text, or "". */
function leadingGroup(text: string): string {
  if (text[0] !== '(') return '';
  for (let i = 0, depth = 0; i < text.length; i++) {
    if (text[i] === '\\') i++;
    else if (text[i] === '(') depth++;
    else if (text[i] === ')' && --depth === 0) return text.slice(0, i + 1);
  }
  throw new SyntaxError(`unbalanced parentheses in the pattern ${text}`);
}

/** A trailing slash is significant, except in the matchers of middleware. */
export function compile({ source, src, methods, has = [], missing = [] }: Pattern, ignoreTrailingSlash = false): Matcher {
  if ([...has, ...missing].some((c) => typeof c.value === 'object')) throw new TypeError(`the conditions of ${source ?? src} must have strings as their values`);
  const path = source === undefined ? new RegExp(`^(?:${src})$`, 'i') : new RegExp(`^${sourceToRegExp(source)}${ignoreTrailingSlash ? '/?' : ''}$`);
  return (request, url) => {
    const match = path.exec(url.pathname);
    if (!match || (methods && !methods.includes(request.method)) || missing.some((c) => test(c, request, url))) return undefined;
    const found = has.map((c) => test(c, request, url));
    return found.every(Boolean) ? Object.assign({}, Array.from(match), match.groups, ...found) : undefined;
  };
}

function test({ type, key = '', value }: Condition, request: Request, url: URL): Captures | undefined {
  const sources = {
    host: () => url.hostname,
    query: () => url.searchParams.get(key),
    header: () => request.headers.get(key),
    cookie: () => parseCookies(request.headers.get('cookie'))[key],
  };
  const actual = sources[type]();
  const match = typeof actual === 'string' && new RegExp(`^(?:${value ?? '.*'})$`).exec(actual);
  return match ? { ...match.groups } : undefined;
}

/** Replaces :name, $name and $1 in a destination. */
export function substitute(template: string, captures: Captures): string {
  const text = template.replace(/:([A-Za-z_]\w*)[*+]?|\$(\d+|\w+)/g, (whole, name, group) =>
    Object.hasOwn(captures, name ?? group) ? (captures[name ?? group] ?? '') : whole);
  return template[0] === '/' ? text.replace(/^\/*/, '/') : text; // a capture must not turn a path into //host
}

/** Returns a matcher for the URL of a function file such as api/users/[id].ts. */
export function compileFile(file: string): (path: string) => Captures | undefined {
  const [, stem, index = '', extension] = /^(.*?)(\/index)?(\.\w+)?$/.exec(`/${file}`)!;
  const names: string[] = [];
  const expression = stem.replace(/\/[^/]+/g, (segment) => {
    const [, optional, catchAll, name] = /^\/\[(\[?)(\.\.\.)?([^\]]+)\]\]?$/.exec(segment) ?? [];
    if (!name) return escape(segment);
    names.push(name);
    return `(?:/(${catchAll ? '.+?' : '[^/]+?'}))${optional ? '?' : ''}`;
  });
  const pattern = new RegExp(`^${expression}(?:${index}|${index}${stem.endsWith(']') ? '' : escape(extension ?? '')})?/?$`);
  return (path) => {
    const match = pattern.exec(path);
    return match ? Object.fromEntries(names.map((name, i) => [name, match[i + 1]])) : undefined;
  };
}

export function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // a stray % stands for itself
  }
}

export function parseCookies(header?: string | null): Record<string, string> {
  const pairs = Array.from((header ?? '').matchAll(/([^;=\s]+)\s*=\s*"?([^;]*?)"?\s*(?:;|$)/g), ([, name, value]) => [name, decode(value)]);
  return Object.fromEntries(pairs.reverse()); // the first cookie of a name wins
}
