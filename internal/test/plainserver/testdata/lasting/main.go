// Command lasting is described in lasting_test.go.
package main

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

func call(path string) {
	conn, err := net.Dial("tcp", strings.TrimPrefix(os.Getenv("ORIGIN"), "http://"))
	if err != nil {
		log.Print(err)
		return
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", path)
	conn.Read(make([]byte, 1))
}

func main() {
	call("/clear")

	var logins atomic.Int64
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") })
	http.HandleFunc("/login", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, logins.Add(1)) })
	http.HandleFunc("/signup", func(w http.ResponseWriter, _ *http.Request) {
		go func() {
			time.Sleep(200 * time.Millisecond)
			call("/mail")
		}()
		fmt.Fprint(w, "ok")
	})
	http.HandleFunc("/connections", func(w http.ResponseWriter, _ *http.Request) {
		var calls sync.WaitGroup
		for range 300 {
			calls.Go(func() { call("/row") })
		}
		calls.Wait()
		fmt.Fprint(w, "ok")
	})
	http.HandleFunc("/events", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "first ")
		w.(http.Flusher).Flush()
		call("/hold")
		fmt.Fprint(w, "last")
	})
	http.HandleFunc("/trailer", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "ok")
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
