const { AsyncLocalStorage } = require('async_hooks');
const fs = require('fs');
const http = require('http');
const path = require('path');
const helper = require('./lib/helper');
const orm = require('orm');

const relative = (file) => path.relative(__dirname, file);
const attempt = (run) => { try { return run(); } catch (error) { return error.code ?? error.name; } };

const routes = {
  sloppy() {
    for (undeclared of [1, 2]);
    const frozen = Object.freeze({ size: 1 });
    frozen.size = 2;
    function alias(a) { a = 2; return [arguments[0], arguments.callee.name]; }
    if (frozen) { function hoisted() {} }
    var package = 010;
    return [undeclared, frozen.size, (function () { return this === globalThis; })(), alias(1), typeof hoisted, package, Buffer.from('a').length];
  },
  strict: () => require('./lib/strict'),
  with() {
    var send = 'variable', other = 'variable';
    with ({ send: 'property' }) { var seen = [send, other]; }
    leaked = 1;
    return [seen, delete leaked, typeof leaked, 'with (text) stays'];
  },
  module: () => [require.main === module, module.id, module.parent, module.loaded, relative(module.filename), relative(process.argv[1]), helper.describe(relative)],
  resolve: () => [relative(require.resolve('./lib/helper')), relative(require.resolve('orm')), attempt(() => require.resolve('./nothing')), require(['f', 's'].join('')) === fs],
  reload() {
    const first = require('./lib/counter');
    delete require.cache[require.resolve('./lib/counter')];
    return [first === require('./lib/counter'), require('./lib/counter') === require(path.join(__dirname, 'lib/counter.js'))];
  },
  packages: () => [orm.open('driver'), orm.open('driver/pool'), orm.plugin('audit'), orm.helper(), attempt(() => orm.open('absent')), attempt(() => orm.open('unbundlable'))],
  'own-files': () => [orm.template(), orm.sources(), fs.readFileSync('data/about.js', 'utf8')],
  models: () => require('./models'),
  stores: () => [process.env.STORE, 'remote', 'absent'].map((name) => attempt(() => require('./stores/' + name).name)),
  names() {
    function send() {}
    const parse = () => {};
    class Content {}
    return [send.name, parse.name, Content.name];
  },
  context() {
    const storage = new AsyncLocalStorage();
    return storage.run('kept', async () => { await null; late = storage.getStore(); return late; });
  },
  async 'user-agent'() {
    const url = `${process.env.MOCK}/echo`;
    const viaFetch = await (await fetch(url)).json();
    const response = await new Promise((resolve) => http.get(url, resolve));
    return [viaFetch, JSON.parse(Buffer.concat(await response.toArray()))].map(({ headers }) => headers['user-agent']);
  },
};

if (!module.parent) {
  http.createServer(async (req, res) => res.end(JSON.stringify(await routes[req.url.slice(1)]()))).listen(process.env.PORT, process.env.HOST);
}
