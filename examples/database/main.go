// Command database stores notes in PostgreSQL and counts reads in Valkey (or Redis).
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
	postgresConfig = parsePostgresURL(os.Getenv("DATABASE_URL"))
	valkeyOptions  = parseValkeyURL(os.Getenv("VALKEY_URL"))
)

func init() {
	http.HandleFunc("GET /{$}", listNotes)
	http.HandleFunc("POST /{$}", addNote)
	guest.Serve(nil)
}

func main() {}

func parsePostgresURL(url string) *pgx.ConnConfig {
	c, err := pgx.ParseConfig(url)
	if err != nil {
		log.Fatal("DATABASE_URL: ", err)
	}
	c.DialFunc = guest.Dial
	c.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil } // the gateway resolves the name
	return c
}

func parseValkeyURL(url string) *redis.Options {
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

// listNotes responds with all notes.
func listNotes(w http.ResponseWriter, r *http.Request) {
	cache := redis.NewClient(valkeyOptions)
	defer cache.Close()
	reads, err := cache.Incr(r.Context(), "reads").Result()
	if err != nil {
		respondUnavailable(w, err)
		return
	}
	db, err := pgx.ConnectConfig(r.Context(), postgresConfig)
	if err != nil {
		respondUnavailable(w, err)
		return
	}
	defer db.Close(r.Context())
	rows, _ := db.Query(r.Context(), "select text from notes order by id")
	notes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		respondUnavailable(w, err)
		return
	}
	fmt.Fprintf(w, "read %d times\n", reads)
	for _, n := range notes {
		fmt.Fprintln(w, n)
	}
}

// addNote stores the request body as a note.
func addNote(w http.ResponseWriter, r *http.Request) {
	text, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	db, err := pgx.ConnectConfig(r.Context(), postgresConfig)
	if err != nil {
		respondUnavailable(w, err)
		return
	}
	defer db.Close(r.Context())
	if _, err := db.Exec(r.Context(), "insert into notes (text) values ($1)", string(text)); err != nil {
		respondUnavailable(w, err)
		return
	}
	w.WriteHeader(http.StatusCreated)
}

func respondUnavailable(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "the notes can't be reached", http.StatusServiceUnavailable)
}
