// Command wait is a function that responds after 50 ms, to simulate an upstream call.
package main

import (
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/guest"
)

func init() {
	guest.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		time.Sleep(50 * time.Millisecond)
		fmt.Fprintln(w, "done")
	}))
}

func main() {}
