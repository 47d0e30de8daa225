// A function that keeps notes in PostgreSQL, and counts in Valkey (or Redis) how often they were read.
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/redis/go-redis/v9"

	"github.com/perigee-edge/perigee/guest"
)

// The connection URLs are parsed once, at startup. Each request opens its own connections.
var (
	database = postgres(os.Getenv("DATABASE_URL"))
	counts   = valkey(os.Getenv("VALKEY_URL"))
)

func init() {
	http.HandleFunc("GET /{$}", list)
	http.HandleFunc("POST /{$}", add)
	guest.Serve(nil)
}

func main() {}

func postgres(url string) *pgx.ConnConfig {
	c, err := pgx.ParseConfig(url)
	if err != nil {
		log.Fatal("DATABASE_URL: ", err)
	}
	c.DialFunc = guest.Dial
	c.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil } // the gateway resolves the name
	return c
}

func valkey(url string) *redis.Options {
	o, err := redis.ParseURL(url)
	if err != nil {
		log.Fatal("VALKEY_URL: ", err)
	}
	o.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := guest.Dial(ctx, network, address)
		if err == nil && o.TLSConfig != nil { // rediss://
			c = tls.Client(c, o.TLSConfig)
		}
		return c, err
	}
	return o
}

// list responds with all notes.
func list(w http.ResponseWriter, r *http.Request) {
	cache := redis.NewClient(counts)
	defer cache.Close()
	reads, err := cache.Incr(r.Context(), "reads").Result()
	if err != nil {
		fail(w, err)
		return
	}
	db, err := pgx.ConnectConfig(r.Context(), database)
	if err != nil {
		fail(w, err)
		return
	}
	defer db.Close(r.Context())
	rows, _ := db.Query(r.Context(), "select text from notes order by id")
	notes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		fail(w, err)
		return
	}
	fmt.Fprintf(w, "read %d times\n", reads)
	for _, n := range notes {
		fmt.Fprintln(w, n)
	}
}

// add stores the request body as a note.
func add(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	db, err := pgx.ConnectConfig(r.Context(), database)
	if err != nil {
		fail(w, err)
		return
	}
	defer db.Close(r.Context())
	if _, err := db.Exec(r.Context(), "insert into notes (text) values ($1)", string(text)); err != nil {
		fail(w, err)
		return
	}
	w.WriteHeader(http.StatusCreated)
}

func fail(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "the notes can't be reached", http.StatusServiceUnavailable)
}
