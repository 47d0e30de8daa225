// Command box is a container's program. With arguments it prints them, and otherwise it serves HTTP.
package main

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httputil"
	"os"
	"strings"
)

func main() {
	if len(os.Args) > 1 {
		fmt.Println(strings.Join(os.Args[1:], " "))
		return
	}
	http.HandleFunc("/", describe)
	http.Handle("/store/{host}/{key...}", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.Host = r.In.PathValue("host") + ".internal"
		r.Out.URL.Scheme, r.Out.URL.Host, r.Out.URL.Path = "http", r.Out.Host, "/"+r.In.PathValue("key")
	}})
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}

// describe prints the program's surroundings and the request, without the values that differ between runs.
func describe(w http.ResponseWriter, r *http.Request) {
	dir, _ := os.Getwd()
	fmt.Fprintln(w, r.Method, r.Host, r.RequestURI, dir, os.Getuid(), os.Getenv("PORT"), os.Getenv("DATABASE_URL"), os.Getenv("AWS_ENDPOINT_URL_S3"))
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		fmt.Fprintln(w, "variable", name)
	}
	for _, name := range []string{"Perigee-Region", "X-Forwarded-For", "X-Forwarded-Proto", "Cf-Connecting-Ip"} {
		fmt.Fprintln(w, name, r.Header[name])
	}
}
