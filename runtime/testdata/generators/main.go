// Command generators is an ordinary server whose paths each respond with a number from another kind of generator.
package main

import (
	"fmt"
	"hash/maphash"
	"log"
	old "math/rand"
	"math/rand/v2"
	"net/http"
	"os"
	"sync"
	"time"
)

var constantChaCha8 rand.ChaCha8

func main() {
	newPCG := func() *rand.PCG { return rand.NewPCG(rand.Uint64(), rand.Uint64()) }
	lazy := sync.OnceValue(newPCG)
	pool := sync.Pool{New: func() any { return newPCG() }}
	seed := rand.Uint64()
	twin, otherTwin := rand.NewPCG(seed, 1), rand.NewPCG(seed, 1)
	constantChaCha8.Seed([32]byte{42})

	for path, next := range map[string]func() uint64{
		"/global":  rand.Uint64,
		"/pcg":     newPCG().Uint64,
		"/chacha8": rand.NewChaCha8([32]byte([]byte(fmt.Sprintf("%032d", rand.Uint64())))).Uint64,
		"/old":     old.New(old.NewSource(old.Int63())).Uint64,
		"/maphash": old.New(old.NewSource(int64(new(maphash.Hash).Sum64()))).Uint64,
		"/lazy":    func() uint64 { return lazy().Uint64() },
		"/select":  choices,
		"/pool": func() uint64 {
			p := pool.Get().(*rand.PCG)
			defer pool.Put(p)
			return p.Uint64()
		},

		"/twins":            func() uint64 { return twin.Uint64() - otherTwin.Uint64() },
		"/constant-pcg":     rand.NewPCG(1, 2).Uint64,
		"/constant-old":     old.New(old.NewSource(0xdeadbeef)).Uint64,
		"/constant-chacha8": constantChaCha8.Uint64,
	} {
		http.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, next()) })
	}

	if os.Getenv("KEEP") != "" {
		kept := old.Int63()
		http.HandleFunc("/kept", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, kept) })
	}
	if os.Getenv("CLOCK") != "" {
		timed := old.New(old.NewSource(time.Now().UnixNano()))
		http.HandleFunc("/timed", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, timed.Uint64()) })

		second := time.Now().Unix()
		coarse, coarsePCG := old.New(old.NewSource(second)), rand.NewPCG(uint64(second), 0)
		http.HandleFunc("/second-old", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, coarse.Uint64()) })
		http.HandleFunc("/second-pcg", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, coarsePCG.Uint64()) })
		http.HandleFunc("/replay", func(w http.ResponseWriter, _ *http.Request) {
			seed := time.Now().Unix()
			fmt.Fprint(w, seed, old.NewSource(seed).Int63())
		})
	}
	log.Fatal(http.ListenAndServe(":8080", nil))
}

// choices returns the decisions of 64 select statements.
func choices() (bits uint64) {
	ready := make(chan struct{})
	close(ready)
	for range 64 {
		select {
		case <-ready:
			bits = bits<<1 | 1
		case <-ready:
			bits <<= 1
		}
	}
	return bits
}
