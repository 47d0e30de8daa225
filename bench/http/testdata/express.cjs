const express = require('express');

const app = express();
app.use(express.json());
app.get('/items', (req, res) => res.json(Array.from({ length: Number(req.query.n ?? 20) }, (_, id) => ({ id, name: `item ${id}` }))));
app.listen(process.env.PORT, process.env.HOST);
