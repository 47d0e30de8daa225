package main

import (
	"fmt"
	"io"
	"net/http"
)

// handleAbandoning registers the routes for checkAbandonedResponses.
func handleAbandoning(mux *http.ServeMux) {
	bodies := map[string]io.Reader{}
	mux.HandleFunc("/stream/{kind}/{name}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		if bodies[name] == nil {
			resp, err := http.Get("http://origin/" + r.PathValue("kind"))
			if err != nil {
				fmt.Fprint(w, err)
				return
			}
			bodies[name] = resp.Body
		}

		_, err := bodies[name].Read(make([]byte, 1))
		if r.PathValue("kind") == "rest" && err == nil {
			_, err = io.Copy(io.Discard, bodies[name])
		}
		fmt.Fprint(w, err == nil)
	})
}
