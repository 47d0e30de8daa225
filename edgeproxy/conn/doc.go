// Package conn manages client connections below the level of requests. It limits connections and handshakes, parses
// PROXY headers, reads the SNI name from a ClientHello, defends against HTTP/2 frame floods, batches writes, and closes
// connections without losing the last response. Package edgeproxy routes and serves the requests.
//
// The only goroutine that it starts is the writer of each HTTP/2 connection (batchwriter.go), which exits when the
// connection closes.
package conn
