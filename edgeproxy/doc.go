// Package edgeproxy is Perigee's HTTP gateway. It listens for HTTPS and plain HTTP, obtains certificates, finds the
// function for a host and path, and asks package placement where to run it. The function then runs on this node through
// [Local], or on another node through [Hops]. A request forwarded to another node is called a hop, and
// [Proxy.HopHandler] serves it on the receiving node, the worker.
//
// Placement decisions, guest execution and the transport between nodes belong to other packages. This package stores
// only web certificates and an in-memory response cache. It knows the cluster through the View, which it reads once per
// request, and a small table of peer statistics (peers.go).
//
// # Request lifecycle
//
//  1. serve.go canonicalizes the host, strips reserved headers and reads steering options. validate.go checks the
//     request and looks up the function.
//     With caching, cachelookup.go serves hits and cachefill.go collapses concurrent misses into one request.
//  2. steps.go has the routing steps, which explain.go follows too. They end with the candidate nodes, best first, or
//     with a refusal that names the responsible rule.
//  3. forward.go tries the candidates in order, and remote.go sends the request to a peer. retry.go decides whether a
//     failure may be retried.
//  4. On the worker, hop.go repeats all checks against the worker's View and calls Local. A hop is never
//     forwarded again.
//  5. responsewriter.go strips reserved headers, adds the receipt and streams the body.
//
// The response writers that this package passes to Local also implement [Reporter].
//
// Unless receipts are disabled, every response carries one, including errors. The exceptions are net/http's own
// responses to malformed or oversized request headers.
//
// # Goroutines
//
// [Proxy.Run] owns the goroutines of the listeners, their connections and the certificate cache, and waits for them to
// exit. Each HTTP/2 connection has a writer goroutine (conn/batchwriter.go). [Proxy.ServeHTTP] starts a goroutine for
// each cache fill (cachefill.go), which may outlive the request but not Run. The hop handler starts none.
//
// # Hop metadata
//
// A hop is the client's request with the following headers added, each at most once. Clients cannot forge them, because
// the gateway strips all request headers that start with "Perigee-".
//
//	Perigee-Hop-Function   name of the function
//	Perigee-Hop-Revision   revision to run
//	Perigee-Hop-Entry      node that received the client's request
//	Perigee-Hop-Region     region of the entry node
//	Perigee-Hop-Client     client IP address
//	Perigee-Hop-Country    client country; absent if unknown
//	Perigee-Hop-Caller     client region; defaults to the region of the entry node
//	Perigee-Hop-Proto      scheme that the client used: "https" or "http"
//	Perigee-Hop-Version    "HTTP/1.1", "HTTP/2.0" or "HTTP/3.0"; absent if unknown
//	Perigee-Hop-Id         request ID, 16 hexadecimal digits
//	Perigee-Hop-Timeout    remaining milliseconds; absent if unlimited
//	Perigee-Hop-Path       comma-separated nodes that the request has visited
//	Perigee-Hop-Cold       "1" if a cold start is acceptable
//	Perigee-Hop-Alone      "1" if this is the last candidate, so the request may be queued for longer
//	Perigee-Hop-Depth      depth of nested function calls; absent for client requests
//	Perigee-Hop-From       calling function; sent with Depth
//	Perigee-Hop-Upgrade    "websocket" if requested; the request body then carries the client's frames
//	Perigee-Hop-Trigger    kind of trigger, such as "cron"; absent for other requests
//	Perigee-Hop-Authorized "1" if a user whose key covers the function sent the request
//	Perigee-Hop-Login      "1" if the entry node has checked the function's password
//	Perigee-Hop-Replayed   the region in which the function asked for a replay; absent if it has not
//	Perigee-Hop-Database   the database for which the entry node has chosen the worker; absent if there is none
//	Perigee-Hop-Located    "1" if that database exists
//	Perigee-Hop-Within     the group of regions to which its jurisdiction confines the request; absent if there is none
//	Perigee-Hop-Vote       the term of the entry node's replica of the function's state; absent unless it is a voter
//	Perigee-Hop-Bookmarks  the writes that local reads must see, or "none"; absent unless the entry node keeps track of writes
//	Perigee-Hop-Late       always "1"; without it, a worker of 0.10 reports no fault in the trailer
//
// The Host header is unchanged. The worker's response carries these headers for the entry node only:
//
//	Perigee-Hop-Start      "warm", "image" or "cold"
//	Perigee-Hop-Fuel       instructions used, with ";partial" if the guest is still running; absent if not measured
//	Perigee-Hop-Run        microseconds on the worker until the response header was written
//	Perigee-Hop-Parts      that time in parts, as timeline.Encode writes them; a trailer updates it after a slow body
//	Perigee-Hop-File       "1" if the response is a public file that pin_exempt lets the entry node keep
//	Perigee-Hop-Refused    a perigee.RefuseCode, if rejected after acceptance but before the guest started
//	Perigee-Hop-Fault      a Fault if the guest failed before responding, or "internal" if the node failed
//	Perigee-Hop-Detail     the fault's description, which may quote the guest; sent with Fault
//	Perigee-Hop-Private    takes the place of Detail if a worker of 0.10 answers a hop that is not Authorized
//	Perigee-Hop-Exception  the uncaught exception behind a 500 response, percent-encoded
//	Perigee-Hop-Upgrade    "websocket" if accepted (status 200); the body then carries the origin's frames
//	Perigee-Hop-Limit      the exceeded limit, unless Fault implies it; sent with Refused or Fault
//	Perigee-Hop-Bookmarks  the request's writes, if the hop had this header; without a Content-Length, a trailer updates it
//
// The function's Perigee-CDN-Cache-Control header is also forwarded to the entry node's cache.
//
// If the fuel in the header is partial and the response has no Content-Length, a Perigee-Hop-Fuel trailer carries the
// final value.
//
// If the function fails after its header, the trailer has Fault, its description, Limit and Exception, and the entry node
// aborts the response.
//
// # TLS passthrough
//
// Only nodes within a host's residency may terminate its TLS (placement.Terminates). Any other node reads the
// ClientHello and tunnels the encrypted connection to the nearest permitted node. The tunnel is a PUT for that host
// whose only header, Perigee-Hop-Pass, holds the client's address and port. The request and response bodies carry the
// two directions. The method is idempotent because the ClientHello is sent at once, and again if another node must be
// tried. Receivers ignore the method. A connection is never passed through twice.
package edgeproxy
