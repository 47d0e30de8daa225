// Command neighbour waits for an origin and then computes.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
)

func main() { log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(serve))) }

func serve(w http.ResponseWriter, r *http.Request) {
	wait, _ := strconv.Atoi(r.FormValue("wait"))
	steps, _ := strconv.Atoi(r.FormValue("work"))
	if wait > 0 {
		resp, err := http.Get(fmt.Sprintf("%s/%d", os.Getenv("ORIGIN"), wait))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
		w.WriteHeader(resp.StatusCode)
	}
	x := 0
	for i := range steps {
		x = x*31 + i
	}
	fmt.Fprint(w, "hello ", x)
}
