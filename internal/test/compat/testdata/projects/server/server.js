const { createHash } = require('node:crypto');
const http = require('node:http');

let count = 0;

http.createServer(async (request, response) => {
  const chunks = [];
  for await (const chunk of request) chunks.push(chunk);
  const body = Buffer.concat(chunks);
  if (request.url === '/error') return response.writeHead(500).end();
  if (request.url === '/outbound') {
    return http.request(process.env.UPSTREAM, { method: request.method }, (answer) => answer.pipe(response)).end(body);
  }
  const headers = Object.entries(request.headers).map((pair) => pair.join(': ')).sort();
  response.setHeader('Set-Cookie', ['a=1', 'b=2']);
  response.end([request.method, request.url, request.socket.remoteAddress, createHash('md5').update(body).digest('hex'), `count ${++count}`, ...headers].join('\n'));
}).listen(3000);
