// Package outbound lets a Perigee function make HTTP requests with net/http. Import it for its side effect:
//
//	import _ "github.com/perigee-edge/perigee/guest/outbound"
//
// In a WebAssembly module, it replaces http.DefaultTransport with one that sends requests through the gateway. This
// covers http.Get, http.DefaultClient and any http.Client without its own Transport. It also gives the contexts of
// incoming requests their deadline. In a native build, it has no effect.
//
// A function can reach only the origins listed under outbound in its manifest. The entry "fn:<name>" allows
// http://<name>.internal/. Other requests fail with an error that names the missing entry. Bodies stream in both
// directions. Up to 16 requests run at once, and further ones wait for their turn. Canceling a request's context ends it.
//
// This is a separate package because net/http's client adds 2.9 MB to a module, and because it needs the perigee_http
// imports, which other hosts lack.
package outbound
