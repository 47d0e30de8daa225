package main

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path"
	"syscall"
)

func init() {
	if name := os.Getenv("EXEC_AS"); name != "" && os.Args[0] != name { // like an entry script
		log.Fatal(syscall.Exec(os.Args[0], []string{name}, os.Environ()))
	}
	http.HandleFunc("/peer", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, r.RemoteAddr, os.Getenv("FORWARDED_ALLOW_IPS"))
	})
	http.HandleFunc("/save", func(_ http.ResponseWriter, r *http.Request) {
		name := r.URL.RawQuery
		os.MkdirAll(path.Dir(name), 0o755)
		f, _ := os.Create(name)
		defer f.Close()
		if _, err := io.Copy(f, r.Body); err != nil {
			os.Remove(name)
		}
	})
}
