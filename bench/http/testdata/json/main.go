// Command json serves 20 items as JSON.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
)

type item struct {
	ID    int     `json:"id"`
	Name  string  `json:"name"`
	Price float64 `json:"price"`
}

func main() {
	log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var items []item
		for i := range 20 {
			items = append(items, item{i, fmt.Sprintf("%s %d", r.FormValue("kind"), i), float64(i) * 1.25})
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(items)
	})))
}
