// Command server is an ordinary Go server that logs its startup and each request.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
)

type item struct {
	ID   int    `json:"id"`
	Name string `json:"name"`
}

func main() {
	http.HandleFunc("GET /items", func(w http.ResponseWriter, r *http.Request) {
		items := make([]item, 20)
		for i := range items {
			items[i] = item{i, fmt.Sprint("item ", i)}
		}
		w.Header().Set("Content-Type", "application/json")
		slog.Info("request", "path", r.URL.Path, "err", json.NewEncoder(w).Encode(items))
	})
	addr := net.JoinHostPort(os.Getenv("HOST"), os.Getenv("PORT"))
	log.Printf("listening on %s", addr)
	log.Fatal(http.ListenAndServe(addr, nil))
}
