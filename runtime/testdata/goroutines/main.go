// A server whose requests leave goroutines running.
package main

import (
	"fmt"
	"net/http"
	"runtime"
	"time"
)

func tick() {
	for range time.Tick(50 * time.Millisecond) {
		go time.Sleep(time.Second)
	}
}

// later starts the work from a goroutine that has ended by the time of the stop.
func later(http.ResponseWriter, *http.Request) {
	go func() {
		go func() {
			time.Sleep(2500 * time.Millisecond)
			fmt.Println("finished")
		}()
	}()
}

func forever(http.ResponseWriter, *http.Request) {
	go time.Sleep(time.Hour)
}

func main() {
	go func() { go tick() }()

	http.HandleFunc("/", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/later", later)
	http.HandleFunc("/forever", forever)
	http.HandleFunc("/goexit", func(http.ResponseWriter, *http.Request) { runtime.Goexit() })
	panic(http.ListenAndServe(":8080", nil))
}
