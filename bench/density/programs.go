package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// language generates small programs. Each has its own number of routes, with its own names and texts, so no two have
// the same memory layout. All do the same work for a request to "/", which they answer with their name.
type language struct {
	name, file    string
	route, source string // templates for a route's path and text, and for the routes and the function's name
}

var javaScript = language{
	name:  "javascript",
	file:  "app.js",
	route: "  '/%s': (url) => Response.json({ text: '%s', query: url.search }),\n",
	source: `const routes = {
%s  '/': () => new Response('%s says hello'),
};
export default {
  fetch(request) {
    const url = new URL(request.url);
    return routes[url.pathname]?.(url) ?? new Response('not found', { status: 404 });
  },
};
`,
}

var python = language{
	name:  "python",
	file:  "app.py",
	route: "    '/%s': lambda query: json.dumps({'text': '%s', 'query': query}),\n",
	source: `import json

routes = {
%s    '/': lambda query: '%s says hello',
}


def app(environ, start_response):
    route = routes.get(environ['PATH_INFO'])
    start_response('200 OK' if route else '404 Not Found', [('Content-Type', 'text/plain')])
    return [route(environ['QUERY_STRING']).encode() if route else b'not found']
`,
}

func functionName(i int) string { return fmt.Sprint("f", i) }

// program returns the source of the function with a number.
func (l language) program(i int) string {
	random := rand.New(rand.NewPCG(uint64(i), 0))
	var routes strings.Builder
	for range 1 + random.IntN(30) {
		word := fmt.Sprintf("%x", random.Uint64())
		fmt.Fprintf(&routes, l.route, word, strings.Repeat(word, random.IntN(10)))
	}
	return fmt.Sprintf(l.source, routes.String(), functionName(i))
}
