// Command box is a server in a container. It needs START_TIME to start, and reports its VERSION.
package main

import (
	"log"
	"net/http"
	"os"
	"time"
)

func main() {
	delay, err := time.ParseDuration(os.Getenv("START_TIME"))
	if err != nil {
		log.Fatal(err)
	}
	time.Sleep(delay)
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Versions", os.Getenv("VERSION"))
	})))
}
