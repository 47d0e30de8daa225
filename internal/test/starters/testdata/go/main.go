package main

import (
	"database/sql"
	"fmt"
	"html"
	"log"
	"net/http"

	_ "github.com/mattn/go-sqlite3"
)

const page = `<!doctype html><h1>First edition</h1><form method="post"><input name="name"></form><output>%s</output>`

func main() {
	db, err := sql.Open("sqlite3", "./guests.db?_journal_mode=WAL")
	if err == nil {
		_, err = db.Exec("CREATE TABLE IF NOT EXISTS guests (id INTEGER PRIMARY KEY, name TEXT)")
	}
	if err != nil {
		log.Fatal(err)
	}

	http.HandleFunc("GET /guests", func(w http.ResponseWriter, r *http.Request) {
		var names sql.NullString
		if err := db.QueryRow("SELECT group_concat(name, ', ' ORDER BY id) FROM guests").Scan(&names); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprintf(w, page, html.EscapeString(names.String))
	})
	http.HandleFunc("POST /guests", func(w http.ResponseWriter, r *http.Request) {
		if _, err := db.Exec("INSERT INTO guests (name) VALUES (?)", r.FormValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		http.Redirect(w, r, "/guests", http.StatusSeeOther)
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
