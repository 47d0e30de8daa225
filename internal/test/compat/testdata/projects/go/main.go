// Command sample is an ordinary net/http server that describes each request, or passes it on to an origin.
package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
)

func main() {
	upstream, err := url.Parse(os.Getenv("UPSTREAM"))
	if err != nil {
		log.Fatal(err)
	}
	count := 0
	http.Handle("/outbound", httputil.NewSingleHostReverseProxy(upstream))
	http.HandleFunc("/error", func(http.ResponseWriter, *http.Request) { panic("expected") })
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		count++
		w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
		fmt.Fprintf(w, "%s %s %s\n%q %v\ncount %d\n", r.Method, r.Host, r.URL, body, err, count)
		_ = r.Header.Write(w)
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
