const path = require('node:path');
const { Readable } = require('node:stream');
const express = require('express');
const multer = require('multer');

const app = express();
app.set('views', path.join(__dirname, 'views')).set('view engine', 'ejs');
app.use(require('morgan')('tiny'), require('helmet')(), require('cors')(), require('compression')(), require('cookie-parser')('secret'));
app.use(express.json(), express.urlencoded(), express.static(path.join(__dirname, 'public')));

app.get('/users/:id', (req, res) => res.cookie('seen', '1', { signed: true }).cookie('b', '2').json({ ...req.params, ...req.query, host: req.hostname, ip: req.ip }));
app.post('/users', (req, res) => res.status(201).json({ body: req.body, cookies: req.signedCookies }));
app.post('/upload', multer().single('file'), (req, res) => res.json({ name: req.file.originalname, text: req.file.buffer.toString() }));
app.get('/page', (req, res) => res.render('page', req.query));
app.get('/moved', (req, res) => res.redirect('/page'));
app.get('/rows', (req, res) => Readable.from(Array.from({ length: 300 }, (_, i) => `${i},`.repeat(500))).pipe(res.type('csv')));
app.get('/error', () => Promise.reject(new Error('expected')));
app.get('/broken', (req, res) => {
  res.write('half');
  setTimeout(() => res.destroy(), 500);
});
app.post('/later', async (req, res) => {
  res.sendStatus(202);
  await fetch(`${process.env.MOCK}/slow?ms=200`);
  await fetch(`${process.env.MOCK}/note/later`, { method: 'PUT', body: 'done' });
});
app.get('/later', async (req, res) => res.send(await (await fetch(`${process.env.MOCK}/note/later`)).text()));

app.listen(process.env.PORT ?? 3000, process.env.HOST);
