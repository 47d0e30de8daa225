// Adds Unicode property escapes to RegExp. builder/source/regexp.go compiles this file on its own and puts it before
// all other modules, so it cannot import any.

/** The contents of a character class for each escape, such as \p{L}, that occurs in the program. */
declare const UNICODE_CLASSES: Record<string, string | undefined>;

{
  const classes = UNICODE_CLASSES;
  const expansions = new Map<string, string>();
  const originals = new Map<string, string>();
  const engineSource = Object.getOwnPropertyDescriptor(RegExp.prototype, 'source')!.get! as (this: RegExp) => string;

  const expand = (pattern: string, flags: string): string => {
    const nests = flags.includes('v');
    let depth = 0;
    let inverted = false;
    return pattern.replace(/\\[pP]\{[^}]*\}|\\[^]|\[\^?|\]/g, (token, at: number) => {
      // The engine adds the other case to a class after negating it, so /[^a-z]/iu would match every letter.
      if (token[0] === '[' && (nests || depth === 0) && depth++ === 0) {
        inverted = token === '[^' && flags.includes('i');
        if (inverted) return pattern[at + 2] === '^' ? '(?:(?![\\' : '(?:(?![';
      }
      if (token === ']' && --depth === 0 && inverted) return '])[^])';
      if (token.length <= 2) return token;
      const contents = classes[token];
      if (!contents) throw new SyntaxError(`${token} is not a Unicode property, or is not written out anywhere in the program's source`);
      return depth > 0 && !nests ? contents : `[${contents}]`;
    });
  };

  const translate = (args: unknown[]): unknown[] => {
    const [given, flags] = args;
    if (typeof flags !== 'string' || !(flags.includes('u') || flags.includes('v'))) return args;
    const pattern = given instanceof RegExp ? given.source : given;
    if (typeof pattern !== 'string' || !(pattern.includes('\\p{') || pattern.includes('\\P{') || (flags.includes('i') && pattern.includes('[^')))) return args;
    const key = `${flags}/${pattern}`;
    let expanded = expansions.get(key);
    if (expanded === undefined) {
      expansions.set(key, (expanded = expand(pattern, flags)));
      originals.set(expanded, pattern);
    }
    return [expanded, flags];
  };

  const wrapper: RegExpConstructor = new Proxy(RegExp, {
    construct: (target, args, newTarget) => Reflect.construct(target, translate(args), newTarget === wrapper ? target : newTarget),
    apply: (target, self, args) => Reflect.apply(target, self, translate(args)),
  });
  // split and matchAll are only fast if the species is the engine's constructor.
  const EngineRegExp = RegExp;
  Object.defineProperty(RegExp, Symbol.species, {
    get(this: RegExpConstructor) {
      return this === wrapper ? EngineRegExp : this;
    },
  });
  globalThis.RegExp = RegExp.prototype.constructor = wrapper;

  // Schema libraries publish the source of a pattern and put it into error messages.
  Object.defineProperty(RegExp.prototype, 'source', {
    get(this: RegExp) {
      const source = engineSource.call(this);
      return originals.get(source) ?? source;
    },
  });
}
