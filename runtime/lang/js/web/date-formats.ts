// Date strings that V8 accepts and the engine does not. They are tried only if the engine's parser fails.
//perigee:provides Date
import { define } from './define.ts';

const EngineDate = Date;
const { parse: engineParse } = EngineDate;
const { construct } = Reflect;

const month = '(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*';

function parse(value: string): number {
  const text = `${value}`;
  const time = engineParse(text);
  if (!Number.isNaN(time)) return time;
  if (/^\d{4}-\d\d-\d\d[t ]\d[\d:.+-]*z?$/i.test(text)) return engineParse(text.toUpperCase());
  const [, name, year] = new RegExp(`^\\s*(${month})[\\s,./-]+(\\d{4})\\s*$`, 'i').exec(text) ?? [];
  if (name) return engineParse(`${name} 1 ${year}`);
  const [, yearFirst, nameLast] = new RegExp(`^\\s*(\\d{4})[\\s,./-]+(${month})\\s*$`, 'i').exec(text) ?? [];
  return nameLast ? engineParse(`${nameLast} 1 ${yearFirst}`) : NaN;
}

define(EngineDate, { parse });

// A proxy keeps the constructor's properties and prototype, and lets classes extend it.
const WebDate: DateConstructor = new Proxy(EngineDate, {
  construct: (target, args, newTarget) =>
    construct(target, args.length === 1 && typeof args[0] === 'string' ? [parse(args[0])] : args, newTarget === WebDate ? target : newTarget),
});

define(EngineDate.prototype, { constructor: WebDate });
define(globalThis, { Date: WebDate });
