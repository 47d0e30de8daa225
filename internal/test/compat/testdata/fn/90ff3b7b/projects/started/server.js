const http = require('node:http');

// With the defaults of 0.9, the variable and the argument of the start script are not applied, and PORT is not set.
http.createServer((_request, response) => {
  response.end(JSON.stringify([process.env.MODE, process.env.PORT, process.argv.slice(2)]));
}).listen(3000);
