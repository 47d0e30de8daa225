// Command stream sends the current time as a server-sent event once a second, until it has sent ten or the client
// disconnects. Try it with `curl -N`.
package main

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/guest"
)

func init() { guest.Serve(http.HandlerFunc(streamEvents)) }

func main() {} // main does not run in a function; init registers the handler

// eventInterval is the time between two events.
var eventInterval = time.Second

func streamEvents(w http.ResponseWriter, r *http.Request) {
	n, err := strconv.Atoi(r.FormValue("n"))
	if err != nil || n < 1 || n > 20 {
		n = 10
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	for i := range n {
		if i > 0 {
			time.Sleep(eventInterval) // sleeping uses no CPU time or fuel
		}
		fmt.Fprintf(w, "id: %d\nevent: time\ndata: %s\n\n", i, time.Now().UTC().Format(time.TimeOnly))
		if http.NewResponseController(w).Flush() != nil || r.Context().Err() != nil {
			return
		}
	}
}
