// Command hello is a minimal Perigee function that responds with a greeting and its region. Deploy it with `perigee
// deploy`, or try it without a gateway with `go run .`.
package main

import (
	"cmp"
	"fmt"
	"net/http"
	"os"

	"github.com/perigee-edge/perigee/guest"
)

func init() {
	guest.Serve(http.HandlerFunc(hello))
}

func main() {} // main does not run in a function; init registers the handler

// hello responds with the GREETING variable, the region and the path.
func hello(w http.ResponseWriter, r *http.Request) {
	greeting := cmp.Or(os.Getenv("GREETING"), "hello")
	region := cmp.Or(r.Header.Get("Perigee-Region"), "nowhere in particular")
	fmt.Fprintf(w, "%s from %s at %s\n", greeting, region, r.URL.Path)
}
