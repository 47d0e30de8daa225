// Command cgi is a standard CGI program, written with net/http/cgi, that runs unchanged as a Perigee function. It is
// started for each request. To try it without a gateway:
//
//	REQUEST_METHOD=GET SERVER_PROTOCOL=HTTP/1.1 REQUEST_URI=/ go run .
package main

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/cgi"
	"os"
)

func main() {
	http.HandleFunc("GET /", hello)
	http.HandleFunc("POST /number", numberLines)
	if err := cgi.Serve(nil); err != nil {
		log.Fatal(err)
	}
}

// hello responds with the GREETING variable, the client's address and the path.
func hello(w http.ResponseWriter, r *http.Request) {
	greeting := cmp.Or(os.Getenv("GREETING"), "hello")
	fmt.Fprintf(w, "%s, %s, from %s at %s\n", greeting, os.Getenv("REMOTE_ADDR"), os.Getenv("SERVER_SOFTWARE"), r.URL.Path)
}

// numberLines streams the request body back with line numbers.
func numberLines(w http.ResponseWriter, r *http.Request) {
	in := bufio.NewReader(r.Body)
	for n := 1; ; n++ {
		line, err := in.ReadString('\n')
		if line != "" {
			fmt.Fprintf(w, "%4d  %s", n, line)
			w.(http.Flusher).Flush()
		}
		if err != nil {
			if err != io.EOF {
				log.Print(err)
			}
			return
		}
	}
}
