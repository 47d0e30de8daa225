// Widely used libraries that need no server of their own.
import Ajv from 'ajv';
import axios from 'axios';
import bcrypt from 'bcryptjs';
import * as cheerio from 'cheerio';
import CryptoJS from 'crypto-js';
import { buildSchema, graphql } from 'graphql';
import Handlebars from 'handlebars';
import ky from 'ky';
import _ from 'lodash';
import MarkdownIt from 'markdown-it';
import { marked } from 'marked';
import OpenAI from 'openai';
import qs from 'qs';
import Stripe from 'stripe';
import { v5 } from 'uuid';
import whatwg from 'whatwg-url';
import { z } from 'zod';

const markdown = '# Grüße\n\n**a**, _«b»_ and [c](http://bücher.example/ü) &copy;\n\n| x |\n|---|\n| `<y>` |';

// Perigee analyzes schemas during startup, which must not call their functions.
const calls = [];
const counted = z.object({ a: z.number().default(() => calls.push('default')) }).refine(() => calls.push('refine'));
let late;
const deferred = [
  z.object({ a: z.lazy(() => late.schema) }),
  z.object({ a: z.lazy(() => late ? late.schema : z.string()).nullable().or(z.boolean()) }),
  z.object({ get a() { return late ? late.schema : z.string(); } }).extend({ b: z.string().optional() }),
];

export default {
  ajv() {
    const validate = new Ajv().compile({ type: 'object', properties: { a: { type: 'string', pattern: '^\\d+$' } } });
    return [validate({ a: '1' }), validate({ a: 'b' }), validate.errors];
  },
  axios: async ({ env }) => (await axios.post(`${env.MOCK}/redirect?status=307`, { a: 'é' }, { proxy: false })).data.body,
  bcryptjs: () => bcrypt.hash('secret', '$2b$04$abcdefghijklmnopqrstuu'),
  cheerio: () => cheerio.load('<ul><li>a &amp; b<li class=x>c</ul>')('li:not(.x)').addClass('y').parent().html(),
  'crypto-js': () => CryptoJS.AES.decrypt(CryptoJS.AES.encrypt('é', 'key').toString(), 'key').toString(),
  graphql: () => graphql({ schema: buildSchema('type Query { a(n: Int): Int, b: Int }'), source: '{ a(n: 2) b }', rootValue: { a: ({ n }) => n * 2, b: 'x' } }),
  handlebars: () => Handlebars.compile('{{#each a}}{{@index}}={{this}} {{/each}}')({ a: ['<', 'é'] }),
  ky: async ({ env }) => (await ky.post(`${env.MOCK}/echo`, { json: { a: 'é' } }).json()).body,
  lodash: () => [_.kebabCase('Déjà Vu2'), _.template('<%- a %>')({ a: '<' }), _.cloneDeep({ a: new Date(0) })],
  'markdown-it': () => new MarkdownIt().render(markdown),
  marked: () => marked.parse(markdown),
  openai: ({ env }) => new OpenAI({ apiKey: 'k', baseURL: `${env.MOCK}/v1` }).chat.completions.stream({ model: 'm', messages: [] }).finalContent(),
  qs: () => qs.parse('a[b][]=%C3%A9&a[b][]=100%'),
  stripe({ env }) {
    const { hostname: host, port } = new URL(env.MOCK);
    return new Stripe('k', { host, port, protocol: 'http', telemetry: false }).paymentIntents.create({ amount: 5, currency: 'eur' });
  },
  uuid: () => v5('example.com', v5.DNS),
  'whatwg-url': () => new whatwg.URL('mongodb://user@host/a/../b?c=é').href,
  'zod at startup': () => [[...calls], counted.parse({}), calls],
  'zod with deferred fields'() {
    late = { schema: z.number() };
    return deferred.map((schema) => schema.safeParse({ a: 1 }).success);
  },
  zod: () => z.object({ a: z.email(), b: z.url(), c: z.emoji() }).safeParse({ a: 'a', b: 'http://b', c: '🌍' }).error.issues,
};
