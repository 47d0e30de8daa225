package main

import (
	"fmt"
	"net/http"
	"time"
)

var finishedGoroutines int

// serveSpawn starts a goroutine that continues after the request.
func serveSpawn(_ http.ResponseWriter, r *http.Request) {
	done, work := r.Context().Done(), r.FormValue("work")
	go func() {
		<-done
		switch work {
		case "sleep":
			time.Sleep(time.Hour)
		case "clock":
			started = time.Now()
		}
		finishedGoroutines++
	}()
}

func serveSpawned(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, finishedGoroutines) }
